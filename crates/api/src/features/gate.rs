//! The table of feature gates: upstream's stage and default in each release, and oxikube's support.

use std::fmt;

use crate::release::Release;

include!(concat!(env!("OUT_DIR"), "/gates.rs"));

struct Row {
    gate: Gate,
    name: &'static str,
    support: Support,
    /// By `Release::index`.
    specs: &'static [Option<Spec>],
}

/// A gate in one release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spec {
    /// `alpha`, `beta`, `ga` or `deprecated`.
    pub stage: &'static str,
    pub default: bool,
    pub is_locked: bool,
    pub needs: &'static [Gate],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    Implemented,
    /// The feature is implemented, but the behaviour without it is not.
    AlwaysOn,
    /// It concerns Windows, or internals of upstream that a client cannot observe.
    NotApplicable,
    Unsupported,
}

impl Gate {
    /// In the order of their names.
    pub fn all() -> impl Iterator<Item = Self> {
        ROWS.iter().map(|row| row.gate)
    }

    pub fn named(name: &str) -> Option<Self> {
        ROWS.binary_search_by_key(&name, |row| row.name).ok().map(|index| ROWS[index].gate)
    }

    pub fn name(self) -> &'static str {
        ROWS[self as usize].name
    }

    pub fn support(self) -> Support {
        ROWS[self as usize].support
    }

    /// `None` before the gate's first release and after its last.
    pub fn spec(self, release: Release) -> Option<Spec> {
        ROWS[self as usize].specs[release.index()]
    }

    pub fn is_removed_in(self, release: Release) -> bool {
        self.spec(release).is_none() && self.last_spec(release).is_some()
    }

    pub(super) fn default_in(self, release: Release) -> bool {
        self.last_spec(release).is_some_and(|spec| spec.default)
    }

    fn last_spec(self, release: Release) -> Option<Spec> {
        ROWS[self as usize].specs[..=release.index()].iter().rev().find_map(|spec| *spec)
    }

    /// Why setting the gate to `value` does not take effect.
    pub(super) fn warning(self, value: bool) -> Option<String> {
        let problem = match (self.support(), value) {
            (Support::Unsupported, true) => "is not supported: its API fields, if any, are stored but have no effect",
            (Support::AlwaysOn, false) => "cannot be disabled in oxikube",
            (Support::NotApplicable, _) => "does not apply to oxikube",
            _ => return None,
        };
        Some(format!("feature gate {self} {problem}"))
    }
}

impl fmt::Display for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
