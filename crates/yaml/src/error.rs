//! Errors in YAML input. They never quote a value, which may be a secret.

use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("{0}")]
    Token(String),
    #[error("{0}")]
    Grammar(String),
    #[error("key {0:?} already set in map")]
    DuplicateKey(String),
    #[error("invalid map key: must be a string, number or boolean")]
    InvalidKey,
    #[error("map merge requires map or sequence of maps as the value")]
    InvalidMerge,
    #[error("unknown or recursive anchor referenced")]
    UnknownAnchor,
    #[error("document contains excessive aliasing")]
    ExcessiveAliasing,
    #[error("exceeded max depth of {}", crate::compose::MAX_DEPTH)]
    TooDeep,
    #[error("cannot decode the value as a !!{0}")]
    WrongTag(String),
    #[error("JSON cannot represent infinity or NaN")]
    NotFinite,
    #[error("expected one document, found multiple")]
    MultipleDocuments,
}

impl Problem {
    pub(crate) fn at(self, line: usize) -> Error {
        Error { line, problem: self }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Error {
    /// Counted from 1.
    pub line: usize,
    pub problem: Problem,
}

impl Error {
    pub(crate) fn is_syntax(&self) -> bool {
        matches!(self.problem, Problem::Token(_) | Problem::Grammar(_))
    }
}

impl fmt::Display for Error {
    /// Upstream omits line 1, and reports a grammar error on the line before the unexpected token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.problem, self.line) {
            (problem, 0 | 1) => write!(f, "yaml: {problem}"),
            (Problem::Grammar(problem), line) => write!(f, "yaml: line {}: {problem}", line - 1),
            (problem, line) => write!(f, "yaml: line {line}: {problem}"),
        }
    }
}
