//! `imagePullCredentialsVerificationPolicy`: which cached images any pod may use.

use crate::pod::images::with_default_tag;
use crate::pod::keyring::untagged;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verification {
    Never,
    ExceptPreloaded,
    /// Repositories as pods write them, or prefixes that end in `/*`.
    ExceptAllowlisted(Vec<String>),
    Always,
}

#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    #[error(
        "imagePullCredentialsVerificationPolicy {0:?} is not one of NeverVerify, NeverVerifyPreloadedImages, NeverVerifyAllowlistedImages, AlwaysVerify"
    )]
    Unknown(String),
    #[error("preloadedImagesVerificationAllowlist: {0:?} must be an image name without tag or digest, or a prefix that ends in /*")]
    Pattern(String),
}

impl Verification {
    pub fn new(policy: &str, allowlist: &[String]) -> Result<Self, PolicyError> {
        let policy = match policy {
            "NeverVerify" => Self::Never,
            "" | "NeverVerifyPreloadedImages" => Self::ExceptPreloaded,
            "AlwaysVerify" => Self::Always,
            "NeverVerifyAllowlistedImages" => {
                return match allowlist.iter().find(|pattern| !is_pattern(pattern)) {
                    Some(pattern) => Err(PolicyError::Pattern(pattern.clone())),
                    None => Ok(Self::ExceptAllowlisted(allowlist.to_vec())),
                };
            }
            other => return Err(PolicyError::Unknown(other.to_owned())),
        };
        if !allowlist.is_empty() {
            tracing::warn!("preloadedImagesVerificationAllowlist has no effect without the policy NeverVerifyAllowlistedImages");
        }
        Ok(policy)
    }

    /// Whether the image is exempt by name, however it got to the node.
    pub(super) fn exempts(&self, image: &str) -> bool {
        let name = untagged(image);
        match self {
            Self::Never => true,
            Self::ExceptPreloaded | Self::Always => false,
            Self::ExceptAllowlisted(patterns) => {
                patterns.iter().any(|pattern| pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix)))
            }
        }
    }
}

fn is_pattern(pattern: &str) -> bool {
    let example = pattern.strip_suffix("/*").map_or_else(|| pattern.to_owned(), |prefix| format!("{prefix}/image"));
    with_default_tag(&example).is_some() && untagged(&example) == example
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allowlist_matches_repositories_and_prefixes() {
        let allow = |patterns: [&str; 2]| Verification::new("NeverVerifyAllowlistedImages", &patterns.map(str::to_owned));
        let policy = allow(["alpine", "r.example:5000/*"]).unwrap();
        let images = ["alpine:3", "r.example:5000/a/b@sha256:0", "alpine/other:1", "r.example:50001/a:1"];
        assert_eq!(images.map(|image| policy.exempts(image)), [true, true, false, false]);
        for pattern in ["*", "/*", "a*", "a/*/b", "a:1", " a", ""] {
            assert!(allow(["alpine", pattern]).is_err(), "{pattern}");
        }
        let exempts = |policy| Verification::new(policy, &[]).ok().map(|policy| policy.exempts("a:1"));
        assert_eq!(["NeverVerify", "AlwaysVerify", "Never"].map(exempts), [Some(true), Some(false), None]);
    }
}
