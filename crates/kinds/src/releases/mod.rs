//! What one release has of the table of kinds: its rows, their fields and storage versions, and what a move to another release loses.

mod columns;
mod field_set;
mod json;
mod retired;
mod row;
mod special;
#[cfg(test)]
mod tests;

use std::fmt;

use api::features::Features;
use api::release::Release;
use parking_lot::Mutex;
use serde_json::Value;

pub use self::row::ReleaseRow;
use crate::schema::Schema;
use crate::{KindInfo, Row, facts};

/// The rows that the release has and its gates allow. `--runtime-config` chooses among them.
pub fn rows(features: &Features) -> Vec<&'static dyn Row> {
    // Built-in rows live for ever, so each configuration is built once, however often a server restarts in this process.
    static BUILT: Mutex<Vec<(Features, &[ReleaseRow])>> = Mutex::new(Vec::new());
    let mut built = BUILT.lock();
    let known = built.iter().find(|(other, _)| other == features).map(|(_, rows)| *rows);
    let rows = known.unwrap_or_else(|| {
        let available = crate::rows().iter().copied().filter(|row| is_available(*row, features));
        built.push_mut((features.clone(), ReleaseRow::all(available, features).leak())).1
    });
    rows.iter().map(|row| row as &dyn Row).collect()
}

/// Whether the release has this version of the kind, whatever its gates.
pub fn has(release: Release, info: &KindInfo) -> bool {
    facts::type_of(info.schema).is_some_and(|facts| facts.availability.is_in(release))
}

fn is_available(row: &dyn Row, features: &Features) -> bool {
    has(features.release(), row.info()) && facts::type_of(row.type_name()).is_some_and(|facts| facts.availability.is_enabled(features))
}

/// Whether the version is served without `--runtime-config`.
pub fn is_stable(info: &KindInfo) -> bool {
    !info.version.contains("alpha") && !info.version.contains("beta")
}

/// The group, version and resource of each API that `from` can serve and `to` cannot.
pub fn removed(from: &Features, to: &Features) -> Vec<&'static KindInfo> {
    crate::rows().iter().filter(|row| is_available(**row, from) && !is_available(**row, to)).map(|row| row.info()).collect()
}

/// What a release cannot keep of a stored object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The object stays in the datastore, but has no effect and cannot be read.
    Kind,
    /// The paths of the fields that the next write would remove.
    Fields(Vec<String>),
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kind => f.write_str("its kind would not be served"),
            Self::Fields(paths) => write!(f, "it would lose {}", paths.join(", ")),
        }
    }
}

/// `object` is in any version of a built-in kind. A disabled field is no loss: an object that has it keeps it.
/// A stable kind that the target has only as alpha or beta is one, because those versions are off by default.
pub fn loss(object: &Value, target: &Features) -> Option<Loss> {
    let api_version = object["apiVersion"].as_str()?;
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let own = crate::find_kind(group, version, object["kind"].as_str()?)?;
    let others = versions_of(own).filter(|other| is_stable(other.info()) || !is_stable(own.info()));
    let Some(served) = std::iter::once(own).chain(others).find(|row| is_available(*row, target)) else { return Some(Loss::Kind) };
    let mut object = if served.info() == own.info() { object.clone() } else { served.from_stored(own.to_stored(object.clone())) };
    let paths = json::unknown_paths(&mut object, Schema::in_release(served.info().schema, target.release())?);
    (!paths.is_empty()).then_some(Loss::Fields(paths))
}

fn versions_of(row: &dyn Row) -> impl Iterator<Item = &'static dyn Row> {
    crate::rows().iter().copied().filter(|other| other.type_name() == row.type_name())
}
