//! The proxy variables of containerd's environment.

use std::collections::BTreeMap;
use std::process::Command;

use super::ConfigError;

/// An empty value means none.
#[derive(Clone, Default)]
pub struct Proxy {
    pub http: String,
    pub https: String,
    /// Hosts, domains and CIDRs that are reached directly.
    pub bypass: Vec<String>,
}

impl Proxy {
    /// Each configuration key with its variable.
    pub const VARIABLES: [(&str, &str); 3] = [("http-proxy", "HTTP_PROXY"), ("https-proxy", "HTTPS_PROXY"), ("no-proxy", "NO_PROXY")];

    /// A variable of this process: with k3s' prefix, in upper case or in lower case.
    pub fn inherited(variable: &str) -> Option<String> {
        let names = [format!("CONTAINERD_{variable}"), variable.to_owned(), variable.to_lowercase()];
        names.iter().find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
    }

    pub(super) fn environment(&self) -> Result<BTreeMap<String, String>, ConfigError> {
        let mut environment = BTreeMap::new();
        for ((key, variable), url) in Self::VARIABLES.into_iter().zip([&self.http, &self.https]).filter(|(_, url)| !url.is_empty()) {
            // Go ignores a proxy that it cannot parse, and connects directly.
            url.trim_end_matches('/').parse::<http::Uri>().ok().filter(|uri| uri.host().is_some()).ok_or(ConfigError::Proxy(key))?;
            environment.insert(variable.to_owned(), url.clone());
        }
        if !environment.is_empty() {
            environment.insert("NO_PROXY".to_owned(), self.bypass.join(","));
        }
        Ok(environment)
    }
}

/// Replaces the variables that `command` would inherit.
pub fn apply(command: &mut Command, environment: &BTreeMap<String, String>) {
    for (_, variable) in Proxy::VARIABLES {
        command.env_remove(variable).env_remove(variable.to_lowercase());
    }
    command.envs(environment);
}
