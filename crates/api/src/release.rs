//! The Kubernetes releases that this binary can serve.

use std::fmt;
use std::str::FromStr;

/// The minor number and `gitVersion` of each file in `gates/releases`. The numbers are consecutive.
const RELEASES: &[(u8, &str)] = include!(concat!(env!("OUT_DIR"), "/releases.rs"));

/// A minor release, such as 1.36.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Release(u8);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unsupported Kubernetes version {:?}; supported versions: {}", .0, Release::all().map(String::from).collect::<Vec<_>>().join(", "))]
pub struct UnknownRelease(pub String);

impl Release {
    /// For new clusters: the newest release that has passed upstream's conformance suite.
    pub const DEFAULT: Self = Self::of(36);
    /// For clusters that oxikube 0.3.0 or older created, which record no version. It never changes.
    pub const UNRECORDED: Self = Self::of(36);
    pub const OLDEST: Self = Self(RELEASES[0].0);
    pub const NEWEST: Self = Self(RELEASES[RELEASES.len() - 1].0);

    /// Release 1.`minor`, for constants and tests. Panics if it is not served; parse users' input instead.
    pub const fn of(minor: u8) -> Self {
        assert!(Self::OLDEST.0 <= minor && minor <= Self::NEWEST.0, "not a served release");
        Self(minor)
    }

    /// Oldest first.
    pub fn all() -> impl DoubleEndedIterator<Item = Self> + Clone {
        RELEASES.iter().map(|(minor, _)| Self(*minor))
    }

    /// Parses `--emulated-version`: `1.35` or `kube=1.35`.
    pub fn emulated(text: &str) -> Result<Self, UnknownRelease> {
        text.strip_prefix("kube=").unwrap_or(text).parse()
    }

    pub const fn minor(self) -> u8 {
        self.0
    }

    /// `v1.36.0`
    pub const fn git_version(self) -> &'static str {
        RELEASES[self.index()].1
    }

    /// The position in [`Self::all`].
    pub const fn index(self) -> usize {
        (self.0 - Self::OLDEST.0) as usize
    }

    pub const fn includes(self, change: Change) -> bool {
        self.0 >= change.0.0
    }
}

/// A change in behaviour that upstream made without a feature gate. Each crate names its changes as constants in `changes.rs`,
/// so that no other code compares version numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change(Release);

impl Change {
    pub const fn since(minor: u8) -> Self {
        Self(Release::of(minor))
    }
}

impl Default for Release {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1.{}", self.0)
    }
}

/// Accepts `1.36`, `v1.36.2` and `v1.36.1-rc.0`. Patch releases share one API.
impl FromStr for Release {
    type Err = UnknownRelease;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = text.strip_prefix('v').unwrap_or(text);
        let is_patch = |rest: &str| rest.split(['-', '+']).next().is_some_and(|patch| patch.parse::<u32>().is_ok());
        let matches = |rest: &str| rest.is_empty() || rest.strip_prefix('.').is_some_and(is_patch);
        Self::all()
            .find(|release| number.strip_prefix(&release.to_string()).is_some_and(matches))
            .ok_or_else(|| UnknownRelease(text.into()))
    }
}

impl TryFrom<String> for Release {
    type Error = UnknownRelease;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Release> for String {
    fn from(release: Release) -> Self {
        release.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_usual_spellings() {
        for text in ["1.35", "v1.35", "v1.35.12", "1.35.1-rc.0", "v1.35.1+k3s1", "kube=1.35"] {
            assert_eq!(Release::emulated(text).map(Release::git_version), Ok("v1.35.0"), "{text}");
        }
        for text in ["", "1.33", "1.350", "1.35.", "2.35", "1.35.x", "wardle=1.35"] {
            assert!(Release::emulated(text).unwrap_err().to_string().contains("supported versions: 1.34, 1.35, 1.36, 1.37"), "{text}");
        }
        assert!(Release::all().enumerate().all(|(index, release)| release.index() == index));
    }
}
