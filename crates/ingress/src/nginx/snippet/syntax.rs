//! Splits nginx configuration text into directives and blocks. Pure.

use std::iter::Peekable;
use std::str::Chars;

use super::Unsupported;

// These bound the work that a tenant's snippet causes per request.
const MAX_BYTES: usize = 64 << 10;
const MAX_DIRECTIVES: usize = 256;
/// An `if` in a `location`.
const MAX_DEPTH: usize = 2;

#[derive(Debug, PartialEq)]
pub struct Directive {
    /// The name and the arguments.
    pub words: Vec<String>,
    pub block: Option<Vec<Directive>>,
}

pub fn parse(text: &str) -> Result<Vec<Directive>, Unsupported> {
    if text.len() > MAX_BYTES {
        return Err(Unsupported::TooLarge);
    }
    Parser { input: text.chars().peekable(), count: 0 }.block(0)
}

struct Parser<'a> {
    input: Peekable<Chars<'a>>,
    count: usize,
}

impl Parser<'_> {
    fn block(&mut self, depth: usize) -> Result<Vec<Directive>, Unsupported> {
        let (mut directives, mut words) = (Vec::new(), Vec::new());
        while depth <= MAX_DEPTH && self.count <= MAX_DIRECTIVES {
            if self.input.peek().is_some_and(|next| !next.is_ascii_whitespace() && !"#;{}".contains(*next)) {
                words.push(self.word()?);
                continue;
            }
            match self.input.next() {
                Some('#') => _ = self.input.find(|next| *next == '\n'),
                Some(end @ (';' | '{')) if !words.is_empty() => {
                    self.count += 1;
                    let block = (end == '{').then(|| self.block(depth + 1)).transpose()?;
                    directives.push(Directive { words: std::mem::take(&mut words), block });
                }
                end @ (None | Some('}')) if words.is_empty() && end.is_some() == (depth > 0) => return Ok(directives),
                Some(space) if space.is_ascii_whitespace() => {}
                Some(other) => return Err(Unsupported::Unexpected(other)),
                None => return Err(Unsupported::Incomplete),
            }
        }
        Err(Unsupported::TooLarge)
    }

    fn word(&mut self) -> Result<String, Unsupported> {
        let (quote, mut word) = (self.input.next_if(|first| matches!(first, '"' | '\'')), String::new());
        loop {
            let next = *self.input.peek().ok_or(Unsupported::Incomplete)?;
            if quote.is_none() && (next.is_ascii_whitespace() || next == ';' || (next == '{' && !word.ends_with('$'))) {
                return Ok(word);
            }
            if self.input.next() == quote {
                return Ok(word);
            }
            match self.input.next_if(|_| next == '\\') {
                None => word.push(next),
                Some(literal @ ('"' | '\'' | '\\')) => word.push(literal),
                Some('n') => word.push('\n'),
                Some('r') => word.push('\r'),
                Some('t') => word.push('\t'),
                Some(other) => word.extend([next, other]),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn any_text_is_parsed_without_a_panic_and_survives_quoting() {
        let pieces: Vec<&str> = "if |location |return |rewrite |set |$uri |$|(|)|{|}|;|;| | |\n|#|\"|'|\\|~ |=|403|é".split('|').collect();
        let mut random = StdRng::seed_from_u64(1);
        for length in (0..5000).map(|case| case % 12) {
            let text: String = (0..length).map(|_| *pieces.choose(&mut random).unwrap()).collect();
            super::super::is_supported("server-snippet", &text);
            let quoted = format!("name '{}';", text.replace('\\', "\\\\").replace('\'', "\\'"));
            assert_eq!(parse(&quoted).unwrap(), [Directive { words: vec!["name".into(), text], block: None }]);
        }
    }
}
