//! The cluster's Kubernetes version. The file and the flag only choose it for a new cluster. From then on the recorded one takes precedence,
//! so that neither an edit nor a binary with another default changes it.

use api::release::Release;
use serde_json::json;

use super::{Sources, Values};

pub const VERSION_KEY: &str = "kubernetes-version";

impl Sources {
    /// Kept out of the file, in which earlier releases would reject the key.
    pub fn record_release(&mut self, release: Release) {
        self.inherited.set(VERSION_KEY, json!(release));
    }
}

impl Values {
    /// The version that these validated settings name.
    pub fn release(&self) -> Option<Release> {
        self.0.get(VERSION_KEY)?.as_str()?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sources(version: &str) -> Sources {
        Sources { text: format!("kubernetes-version: {version}"), ..Sources::default() }
    }

    #[test]
    fn needs_no_quotes() {
        for text in ["1.35", "'1.35'", "v1.35.2"] {
            assert_eq!(sources(text).file_values().unwrap().release(), Some(Release::of(35)), "{text}");
        }
        for text in ["1.30", "1.350", "latest"] {
            let error = sources(text).file_values().unwrap_err().to_string();
            assert!(error.contains(&format!("{text:?}; supported versions: 1.34")), "{error}");
        }
    }

    #[test]
    fn the_recorded_version_overrides_the_file() {
        assert_eq!(Sources::default().config().unwrap().kubernetes_version, Release::UNRECORDED);
        let mut sources = sources("1.34");
        sources.record_release(Release::of(35));
        assert_eq!(sources.config().unwrap().kubernetes_version, Release::of(35));
    }
}
