//! What an expression may name, and the way from its text to a program.

use crate::check::Checker;
use crate::cost::Size;
use crate::error::{CompileError, Error, Fault};
use crate::eval::{Run, Scope};
use crate::parser;
use crate::program::Node;
use crate::types::{Bounded, Type};
use crate::value::Value;

/// Characters that an expression may have, as upstream limits it.
const LONGEST: usize = 100_000;

/// Declared variables, in the order in which a `Scope` is asked for them.
#[derive(Clone, Debug, Default)]
pub struct Env {
    variables: Vec<(String, Bounded)>,
    constructed: Vec<(String, Type)>,
    hidden: Vec<&'static str>,
}

/// A compiled expression. Any number of threads may run it.
pub struct Program {
    node: Node,
    ty: Type,
    size: Size,
    cost: u64,
    variables: Vec<usize>,
}

/// What a run gave, and what it cost.
pub struct Outcome<'a> {
    pub value: Result<Value<'a>, Error>,
    pub cost: u64,
}

impl Env {
    /// A name may have dots: `variables.x` is a variable of its own.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, value: impl Into<Bounded>) -> Self {
        self.declare(name, value);
        self
    }

    /// Treats these functions as undeclared.
    #[must_use]
    pub fn without(mut self, functions: &[&'static str]) -> Self {
        self.hidden.extend(functions);
        self
    }

    pub(crate) fn hides(&self, function: &str) -> bool {
        self.hidden.contains(&function)
    }

    pub fn declare(&mut self, name: impl Into<String>, value: impl Into<Bounded>) {
        self.variables.push((name.into(), value.into()));
    }

    /// Lets expressions make objects: `Name{field: value}`, and `Name.any.path{...}` too.
    pub fn constructs(&mut self, name: impl Into<String>, ty: Type) {
        self.constructed.push((name.into(), ty));
    }

    pub(crate) fn constructed(&self, name: &str) -> Option<Type> {
        let (base, ty) = self
            .constructed
            .iter()
            .find(|(base, _)| name == base || name.strip_prefix(base.as_str()).is_some_and(|rest| rest.starts_with('.')))?;
        Some(if name == base { ty.clone() } else { Type::object(name, []) })
    }

    pub(crate) fn find(&self, name: &str) -> Option<(usize, &Bounded)> {
        let index = self.variables.iter().rposition(|(own, _)| own == name)?;
        Some((index, &self.variables[index].1))
    }

    pub(crate) fn first(&self) -> Option<&Bounded> {
        self.variables.first().map(|(_, value)| value)
    }

    /// Whether there are variables below that name.
    pub(crate) fn has_below(&self, prefix: &str) -> bool {
        self.variables.iter().any(|(name, _)| name.strip_prefix(prefix).is_some_and(|rest| rest.starts_with('.')))
    }

    pub fn compile(&self, source: &str) -> Result<Program, CompileError> {
        let fail = |faults| CompileError::new(source, faults);
        if source.chars().take(LONGEST + 1).count() > LONGEST {
            let size = source.chars().count();
            let message = format!("expression code point size exceeds limit: size: {size}, limit {LONGEST}");
            return Err(CompileError::new("", vec![Fault::new(0, message)]));
        }
        let expr = parser::parse(source).map_err(|fault| fail(vec![fault]))?;
        let mut checker = Checker { env: self, locals: Vec::new(), mixed: false, faults: Vec::new() };
        let typed = checker.expr(&expr);
        if !checker.faults.is_empty() {
            return Err(fail(checker.faults));
        }
        let mut variables = Vec::new();
        typed.node.variables(&mut variables);
        Ok(Program { node: typed.node, ty: typed.ty, size: typed.size, cost: typed.cost, variables })
    }
}

impl Program {
    /// The type of its value.
    pub fn ty(&self) -> &Type {
        &self.ty
    }

    /// The most that a run can cost, if values are as large as their types allow.
    pub fn estimate(&self) -> u64 {
        self.cost
    }

    /// Its value as a variable of other expressions.
    pub fn result(&self) -> Bounded {
        Bounded { ty: self.ty.clone(), max: self.size.max }
    }

    /// Whether it reads the variable of that place.
    pub fn reads(&self, variable: usize) -> bool {
        self.variables.contains(&variable)
    }

    pub fn run<'a>(&'a self, scope: &dyn Scope<'a>, limit: u64) -> Outcome<'a> {
        let mut run = Run { scope, locals: Vec::new(), cost: 0, limit };
        let value = run.eval(&self.node);
        Outcome { value, cost: run.cost }
    }
}
