//! The table of kinds: one row per resource with its pure hooks, schemas, patches, codecs, table printing. Must not do I/O.

#![forbid(unsafe_code)]

pub mod apply;
mod changes;
pub mod check;
pub mod custom;
pub mod defaults;
pub mod expressions;
pub mod facts;
#[cfg(any(test, feature = "fuzz"))]
#[doc(hidden)]
pub mod fuzz;
pub mod go_json;
mod interned;
pub mod kind;
pub mod omit;
pub mod openapi;
pub mod parts;
pub mod patch;
pub mod printing;
pub mod proto;
pub mod read;
pub mod releases;
pub mod row;
mod row_version;
pub mod rows;
mod scalars;
pub mod schema;
pub mod selecting;
#[cfg(test)]
mod spec;
pub mod stamps;
pub mod validation;
pub mod warnings;
pub mod written;

pub use kind::{Column, Kind, KindInfo, NameRule, Scope, Subresource};
pub use row::{DecodeError, Object, Row, RowRef, ScalePaths};
pub use rows::{find, find_kind, rows};
