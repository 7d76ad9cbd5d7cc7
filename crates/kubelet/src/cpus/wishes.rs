//! The options of the static CPU policy.

use api::features::{Features, Gate};

use crate::changes::{STRICT_CPU_RESERVATION_IS_STABLE, UNCORE_CACHE_ALIGNMENT_IS_STABLE};
use crate::options::CpuPolicy;

const ACROSS_NUMA: &str = "distribute-cpus-across-numa";
const BY_CACHE: &str = "prefer-align-cpus-by-uncorecache";

/// `cpuManagerPolicyOptions`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wishes {
    /// No two containers on one core.
    pub full_cores: bool,
    /// What is reserved is for the system alone, not for pods that share CPUs.
    pub strict: bool,
    /// A container that needs several NUMA nodes gets an equal share of each.
    pub across_numa: bool,
    /// A container uses as few level 3 caches as possible.
    pub by_cache: bool,
}

impl Wishes {
    pub fn read<'a>(
        policy: CpuPolicy,
        options: impl Iterator<Item = (&'a String, &'a String)>,
        features: &Features,
    ) -> Result<Self, String> {
        let mut wishes = Self::default();
        for (name, text) in options {
            let wrong = |why: &str| format!("cpuManagerPolicyOptions (--cpu-manager-policy-options) {name:?}: {why}");
            if policy == CpuPolicy::None {
                return Err(wrong("the policy none has no options"));
            }
            let wanted = api::features::boolean(text).ok_or_else(|| wrong(&format!("bad value {text:?}: it must be true or false")))?;
            let (wish, is_stable) = match name.as_str() {
                _ if !wanted => continue,
                "full-pcpus-only" => (&mut wishes.full_cores, true),
                "strict-cpu-reservation" => (&mut wishes.strict, features.includes(STRICT_CPU_RESERVATION_IS_STABLE)),
                BY_CACHE => (&mut wishes.by_cache, features.includes(UNCORE_CACHE_ALIGNMENT_IS_STABLE)),
                ACROSS_NUMA => (&mut wishes.across_numa, false),
                _ => return Err(wrong("unsupported cpumanager option: it is unknown or alpha")),
            };
            if !is_stable && !features.has(Gate::CPUManagerPolicyBetaOptions) {
                return Err(format!("CPU Manager Policy Beta-level Options not enabled, but option {name:?} provided"));
            }
            *wish = true;
        }
        if wishes.by_cache && wishes.across_numa {
            return Err(format!("static policy options {BY_CACHE} and {ACROSS_NUMA} can not be used at the same time"));
        }
        Ok(wishes)
    }
}

#[cfg(test)]
mod tests {
    use api::release::Release;

    use super::*;

    #[test]
    fn options_follow_their_stage() {
        for (minor, has_beta, given, error) in [
            (34, false, "full-pcpus-only=true", ""),
            (34, false, "strict-cpu-reservation=true", "Beta-level"),
            (35, false, "strict-cpu-reservation=true", ""),
            (35, false, "prefer-align-cpus-by-uncorecache=true", "Beta-level"),
            (36, false, "prefer-align-cpus-by-uncorecache=true", ""),
            (36, false, "distribute-cpus-across-numa=true", "Beta-level"),
            (36, true, "distribute-cpus-across-numa=true", ""),
            (36, true, "distribute-cpus-across-numa=true prefer-align-cpus-by-uncorecache=true", "same time"),
            (36, true, "align-by-socket=true", "unsupported"),
            (36, true, "full-pcpus-only=yes", "bad value"),
        ] {
            let features = Features::of(Release::of(minor)).with(Gate::CPUManagerPolicyBetaOptions, has_beta);
            let pairs = given.split(' ').filter_map(|pair| pair.split_once('=')).map(|(name, text)| (name.to_owned(), text.to_owned()));
            let options: std::collections::BTreeMap<_, _> = pairs.collect();
            match Wishes::read(CpuPolicy::Static, options.iter(), &features) {
                Ok(wishes) => assert!(error.is_empty() && wishes != Wishes::default(), "{given}"),
                Err(found) => assert!(!error.is_empty() && found.contains(error), "{found}"),
            }
            assert!(Wishes::read(CpuPolicy::None, options.iter(), &features).is_err());
        }
    }
}
