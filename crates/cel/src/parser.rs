//! From tokens to expressions: operators by precedence, and the macros. Must not go deeper than `LIMIT`, whatever it reads.

use crate::ast::{Entry, Expr, Fold, FoldKind, Item, Kind};
use crate::error::Fault;
use crate::lexer::{Token, tokens};
use crate::value::Value;

/// How many levels an expression may have, as upstream limits it.
const LIMIT: u32 = 250;
/// How deep brackets may be nested: each level takes several frames of the stack, of which a server's threads have little.
const NESTED: u32 = 100;

/// Whether the language keeps a word for itself, so that nothing can be named so.
pub fn is_reserved(word: &str) -> bool {
    matches!(word, "true" | "false" | "null" | "in") || RESERVED.contains(&word)
}

/// The reserved words that have no meaning yet; the lexer knows the others.
const RESERVED: &[&str] = &[
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

struct Parser {
    tokens: Vec<(Token, usize)>,
    next: usize,
    depth: u32,
}

pub fn parse(text: &str) -> Result<Expr, Fault> {
    let mut parser = Parser { tokens: tokens(text)?, next: 0, depth: 0 };
    let expr = parser.expr()?;
    match parser.peek() {
        Token::End => Ok(expr),
        _ => Err(parser.unexpected("<EOF>")),
    }
}

impl Parser {
    fn peek(&self) -> &Token {
        self.tokens.get(self.next).map_or(&Token::End, |(token, _)| token)
    }

    fn at(&self) -> usize {
        self.tokens.get(self.next).or(self.tokens.last()).map_or(0, |(_, at)| *at)
    }

    fn is(&self, sign: &str) -> bool {
        matches!(self.peek(), Token::Sign(found) if *found == sign)
    }

    /// Steps over the sign if it is there, and says where it was.
    fn take(&mut self, sign: &str) -> Option<usize> {
        let at = self.at();
        self.is(sign).then(|| {
            self.next += 1;
            at
        })
    }

    fn expect(&mut self, sign: &str) -> Result<usize, Fault> {
        self.take(sign).ok_or_else(|| self.unexpected(&format!("'{sign}'")))
    }

    fn unexpected(&self, wanted: &str) -> Fault {
        let found = match self.peek() {
            Token::Name(name) => name.clone(),
            Token::Int(number) => number.to_string(),
            Token::Uint(number) => format!("{number}u"),
            Token::Double(number) => number.to_string(),
            Token::String(text) => format!("{text:?}"),
            Token::Bytes(_) => "b\"...\"".into(),
            Token::Sign(sign) => (*sign).to_owned(),
            Token::End => "<EOF>".into(),
        };
        Fault::new(self.at(), format!("Syntax error: mismatched input '{found}' expecting {wanted}"))
    }

    fn node(&self, at: usize, kind: Kind) -> Result<Expr, Fault> {
        let expr = Expr::new(at, kind);
        if expr.depth > LIMIT { Err(too_deep(at, LIMIT)) } else { Ok(expr) }
    }

    fn expr(&mut self) -> Result<Expr, Fault> {
        self.depth += 1;
        if self.depth > NESTED {
            return Err(too_deep(self.at(), NESTED));
        }
        let condition = self.binary(0)?;
        let expr = match self.take("?") {
            None => condition,
            Some(at) => {
                let yes = self.binary(0)?;
                self.expect(":")?;
                let no = self.expr()?;
                self.node(at, call("_?_:_", vec![condition, yes, no]))?
            }
        };
        self.depth -= 1;
        Ok(expr)
    }

    /// Operators that bind at least as tight as `level`. One function for all levels: nesting costs few frames of the stack.
    fn binary(&mut self, level: u8) -> Result<Expr, Fault> {
        let mut left = self.unary()?;
        while let Some((own, name)) = self.operator().filter(|(own, _)| *own >= level) {
            let at = self.at();
            self.next += 1;
            let right = self.binary(own + 1)?;
            left = match (name, left.kind) {
                // Long chains stay flat.
                ("_||_", Kind::Any(parts)) => longer(left.at, left.depth, parts, right, Kind::Any),
                ("_&&_", Kind::All(parts)) => longer(left.at, left.depth, parts, right, Kind::All),
                ("_||_", kind) => self.node(at, Kind::Any(vec![Expr { kind, ..left }, right]))?,
                ("_&&_", kind) => self.node(at, Kind::All(vec![Expr { kind, ..left }, right]))?,
                (_, kind) => self.node(at, call(name, vec![Expr { kind, ..left }, right]))?,
            };
        }
        Ok(left)
    }

    /// The operator that comes next: how tight it binds, and its function.
    fn operator(&self) -> Option<(u8, &'static str)> {
        Some(match self.peek() {
            Token::Name(name) if name == "in" => (2, "@in"),
            Token::Sign(sign) => match *sign {
                "||" => (0, "_||_"),
                "&&" => (1, "_&&_"),
                "==" => (2, "_==_"),
                "!=" => (2, "_!=_"),
                "<=" => (2, "_<=_"),
                ">=" => (2, "_>=_"),
                "<" => (2, "_<_"),
                ">" => (2, "_>_"),
                "+" => (3, "_+_"),
                "-" => (3, "_-_"),
                "*" => (4, "_*_"),
                "/" => (4, "_/_"),
                "%" => (4, "_%_"),
                _ => return None,
            },
            _ => return None,
        })
    }

    fn unary(&mut self) -> Result<Expr, Fault> {
        if self.is("!") || self.is("-") {
            return self.signed();
        }
        let inner = self.primary()?;
        self.member(inner)
    }

    fn signed(&mut self) -> Result<Expr, Fault> {
        let at = self.at();
        let sign = if self.is("!") { "!" } else { "-" };
        let mut count = 0;
        while self.take(sign).is_some() {
            count += 1;
        }
        // A number has its sign: the smallest one has no positive twin.
        let literal = match self.peek() {
            Token::Int(number) if sign == "-" => {
                Some(Value::Int(0i64.checked_sub_unsigned(*number).ok_or_else(|| Fault::new(at, "invalid int literal"))?))
            }
            Token::Double(number) if sign == "-" => Some(Value::Double(-number)),
            _ => None,
        };
        let inner = match literal {
            Some(literal) => {
                self.next += 1;
                count -= 1;
                self.node(at, Kind::Literal(literal))?
            }
            None => self.primary()?,
        };
        let inner = self.member(inner)?;
        // Pairs undo each other.
        match count % 2 {
            0 => Ok(inner),
            _ => self.node(at, call(if sign == "!" { "!_" } else { "-_" }, vec![inner])),
        }
    }

    /// What follows a value: fields, calls, indexes.
    fn member(&mut self, mut of: Expr) -> Result<Expr, Fault> {
        loop {
            if let Some(at) = self.take(".") {
                let optional = self.take("?").is_some();
                let name = self.name()?;
                of = match self.take("(") {
                    Some(open) if !optional => {
                        let args = self.list(")")?;
                        self.method(open, of, name, args)?
                    }
                    Some(open) => return Err(Fault::new(open, "Syntax error: a call cannot be optional")),
                    None => self.node(at, Kind::Select { of: Box::new(of), field: name, optional })?,
                };
            } else if let Some(at) = self.take("[") {
                let optional = self.take("?").is_some();
                let index = self.expr()?;
                self.expect("]")?;
                of = self.node(at, call(if optional { "_[?_]" } else { "_[_]" }, vec![of, index]))?;
            } else if self.is("{") && dotted(&of).is_some() {
                of = self.fields(of)?;
            } else {
                return Ok(of);
            }
        }
    }

    fn name(&mut self) -> Result<String, Fault> {
        match self.peek().clone() {
            Token::Name(name) if !matches!(name.as_str(), "true" | "false" | "null" | "in") => {
                self.next += 1;
                Ok(name)
            }
            _ => Err(self.unexpected("IDENTIFIER")),
        }
    }

    fn list(&mut self, end: &str) -> Result<Vec<Expr>, Fault> {
        let mut items = Vec::new();
        while self.take(end).is_none() {
            items.push(self.expr()?);
            if !self.is(end) {
                self.expect(",")?;
            }
        }
        Ok(items)
    }

    fn primary(&mut self) -> Result<Expr, Fault> {
        let at = self.at();
        let token = self.peek().clone();
        self.next += 1;
        let literal = match token {
            Token::Int(number) => Value::Int(i64::try_from(number).map_err(|_| Fault::new(at, "invalid int literal"))?),
            Token::Uint(number) => Value::Uint(number),
            Token::Double(number) => Value::Double(number),
            Token::String(text) => Value::made(text),
            Token::Bytes(bytes) => Value::Bytes(bytes),
            Token::Name(name) => return self.named(at, name),
            Token::Sign("(") => {
                let inner = self.expr()?;
                self.expect(")")?;
                return Ok(inner);
            }
            Token::Sign("[") => return self.items(at),
            Token::Sign("{") => return self.entries(at),
            // A name from the root: there are no others here.
            Token::Sign(".") => {
                let name = self.name()?;
                return self.named(at, name);
            }
            Token::Sign(_) | Token::End => {
                self.next -= 1;
                return Err(self.unexpected(
                    "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}",
                ));
            }
        };
        self.node(at, Kind::Literal(literal))
    }

    fn named(&mut self, at: usize, name: String) -> Result<Expr, Fault> {
        let literal = match name.as_str() {
            "true" => Some(Value::Bool(true)),
            "false" => Some(Value::Bool(false)),
            "null" => Some(Value::Null),
            _ => None,
        };
        if let Some(literal) = literal {
            return self.node(at, Kind::Literal(literal));
        }
        if name == "in" {
            self.next -= 1;
            return Err(self.unexpected("IDENTIFIER"));
        }
        if RESERVED.contains(&name.as_str()) {
            return Err(Fault::new(at, format!("reserved identifier: {name}")));
        }
        let Some(open) = self.take("(") else { return self.node(at, Kind::Name(name)) };
        let mut args = self.list(")")?;
        if name == "has" && args.len() == 1 {
            return match args.remove(0).kind {
                Kind::Select { of, field, optional: false } => self.node(open, Kind::Has { of, field }),
                _ => Err(Fault::new(open, "invalid argument to has() macro")),
            };
        }
        self.node(open, Kind::Call { name, target: None, args })
    }

    fn items(&mut self, at: usize) -> Result<Expr, Fault> {
        let mut items = Vec::new();
        while self.take("]").is_none() {
            let optional = self.take("?").is_some();
            items.push(Item { value: self.expr()?, optional });
            if !self.is("]") {
                self.expect(",")?;
            }
        }
        self.node(at, Kind::List(items))
    }

    fn entries(&mut self, at: usize) -> Result<Expr, Fault> {
        let mut entries = Vec::new();
        while self.take("}").is_none() {
            let optional = self.take("?").is_some();
            let key = self.expr()?;
            self.expect(":")?;
            entries.push(Entry { key, value: self.expr()?, optional });
            if !self.is("}") {
                self.expect(",")?;
            }
        }
        self.node(at, Kind::Map(entries))
    }

    /// `Object.spec{replicas: 1}`.
    fn fields(&mut self, of: Expr) -> Result<Expr, Fault> {
        let name = dotted(&of).unwrap_or_default();
        let at = self.expect("{")?;
        let mut fields = Vec::new();
        while self.take("}").is_none() {
            let optional = self.take("?").is_some();
            let field = self.name()?;
            self.expect(":")?;
            fields.push((field, Item { value: self.expr()?, optional }));
            if !self.is("}") {
                self.expect(",")?;
            }
        }
        self.node(at, Kind::Struct { name, fields })
    }

    /// A method, or one of the macros that look like one.
    fn method(&self, at: usize, mut of: Expr, name: String, mut args: Vec<Expr>) -> Result<Expr, Fault> {
        use FoldKind::{All, Bind, Entries, Exists, ExistsOne, Filter, List, Map, OptFlatMap, OptMap, Sort};
        // How many names a macro binds, and whether a filter stands before its body.
        let (kind, names, filtered) = match (name.as_str(), args.len()) {
            ("all", 2) => (All, 1, false),
            ("all", 3) => (All, 2, false),
            ("exists", 2) => (Exists, 1, false),
            ("exists", 3) => (Exists, 2, false),
            ("exists_one" | "existsOne", 2) => (ExistsOne, 1, false),
            ("exists_one" | "existsOne", 3) => (ExistsOne, 2, false),
            ("filter", 2) => (Filter, 1, false),
            ("map", 2) => (List, 1, false),
            ("map", 3) => (List, 1, true),
            ("transformList", 3) => (List, 2, false),
            ("transformList", 4) => (List, 2, true),
            ("transformMap", 3) => (Map, 2, false),
            ("transformMap", 4) => (Map, 2, true),
            ("transformMapEntry", 3) => (Entries, 2, false),
            ("transformMapEntry", 4) => (Entries, 2, true),
            ("sortBy", 2) => (Sort, 1, false),
            ("optMap", 2) => (OptMap, 1, false),
            ("optFlatMap", 2) => (OptFlatMap, 1, false),
            ("bind", 3) if matches!(&of.kind, Kind::Name(name) if name == "cel") => {
                of = args.remove(1);
                (Bind, 1, false)
            }
            _ => return self.node(at, Kind::Call { name, target: Some(Box::new(of)), args }),
        };
        let mut bound = Vec::new();
        for arg in args.drain(..names) {
            match arg.kind {
                Kind::Name(name) if !bound.contains(&name) => bound.push(name),
                Kind::Name(_) => return Err(Fault::new(arg.at, "the two variables of a macro need different names")),
                _ => return Err(Fault::new(arg.at, "argument must be a simple name")),
            }
        }
        let filter = filtered.then(|| args.remove(0));
        // As many as the table above says.
        let Some(body) = args.pop() else { return Err(Fault::new(at, "a macro needs an expression")) };
        self.node(at, Kind::Fold(Box::new(Fold { kind, range: of, names: bound, filter, body })))
    }
}

fn longer(at: usize, depth: u32, mut parts: Vec<Expr>, next: Expr, kind: fn(Vec<Expr>) -> Kind) -> Expr {
    let depth = depth.max(next.depth + 1);
    parts.push(next);
    Expr { at, depth, kind: kind(parts) }
}

fn call(name: &str, args: Vec<Expr>) -> Kind {
    Kind::Call { name: name.to_owned(), target: None, args }
}

fn too_deep(at: usize, limit: u32) -> Fault {
    Fault::new(at, format!("expression recursion limit exceeded: {limit}. Write parts of it as expressions of their own"))
}

/// `a.b.c`, if that is all it is.
pub fn dotted(expr: &Expr) -> Option<String> {
    match &expr.kind {
        Kind::Name(name) => Some(name.clone()),
        Kind::Select { of, field, optional: false } => Some(format!("{}.{field}", dotted(of)?)),
        _ => None,
    }
}
