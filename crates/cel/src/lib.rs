//! The Common Expression Language as Kubernetes v1.36 speaks it: parsed, checked, and run over borrowed JSON within a budget. Must not know kinds,
//! requests or schemas: who embeds it declares variables with their types and gives their values.

#![forbid(unsafe_code)]

mod ast;
mod check;
mod cost;
mod env;
mod error;
mod eval;
mod functions;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
mod lexer;
mod parser;
pub mod pattern;
mod program;
pub mod schema_formats;
mod trail;
mod types;
mod value;

pub use env::{Env, Outcome, Program};
pub use error::{CompileError, Error, Fault};
pub use eval::Scope;
pub use functions::authorizer::{Authorizer, Decision, Question, resource_check, value as authorizer};
pub use functions::urls::is_url;
pub use parser::is_reserved;
pub use types::{Bounded, Field, Identity, ListType, MapType, ObjectType, Type};
pub use value::{DYN, Key, List, Map, Opaque, Text, Value};

#[cfg(test)]
mod tests;
