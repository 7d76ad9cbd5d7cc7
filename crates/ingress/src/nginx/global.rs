//! ingress-nginx's ConfigMap: settings and annotation defaults for the Ingresses of its classes. Pure.

use std::collections::BTreeMap;

use http::{HeaderValue, StatusCode};

use super::reader::{PREFIX, boolean};
use super::real_ip::{RealIp, Unusable};
use super::{guards, snippet};
use crate::references::{Data, Kind, Reference};

/// In kube-system, because a tenant might own a namespace called ingress-nginx.
pub const CONFIG_MAP: &str = "ingress-nginx-controller";

/// Keys that supply the default for the annotation of the same name.
const DEFAULTS: &str = "ssl-redirect force-ssl-redirect whitelist-source-range denylist-source-range proxy-body-size \
    proxy-connect-timeout proxy-read-timeout proxy-send-timeout proxy-next-upstream proxy-next-upstream-tries proxy-next-upstream-timeout \
    proxy-cookie-domain proxy-cookie-path proxy-redirect-from proxy-redirect-to limit-rate limit-rate-after proxy-request-buffering";
/// Annotations that have a `global-` counterpart.
const AUTH: &str = "auth-url auth-method auth-signin auth-signin-redirect-param auth-response-headers auth-request-redirect \
    auth-cache-key auth-cache-duration auth-always-set-cookie";

#[derive(Debug, Default, PartialEq)]
pub struct Global {
    values: BTreeMap<String, String>,
    pub real_ip: Option<RealIp>,
    /// The setting that keeps source ranges from being enforced.
    pub unusable_real_ip: Option<&'static str>,
    pub uses_proxy_protocol: bool,
    pub allows_snippets: bool,
    pub allows_external_names: bool,
    pub hsts: Option<HeaderValue>,
    pub rate_status: Option<StatusCode>,
    pub connections_status: Option<StatusCode>,
    pub default_certificate: Option<Reference>,
    /// A key that restricts access and is not implemented.
    pub unenforced: Option<String>,
    pub warnings: Vec<String>,
}

impl Global {
    pub fn new(data: &Data) -> Self {
        let values = data.iter().map(|(key, value)| (key.clone(), String::from_utf8_lossy(value).trim().to_owned()));
        let mut global = Self { values: values.filter(|(_, value)| !value.is_empty()).collect(), ..Self::default() };
        global.hsts = global.take_hsts();
        let status = |text: &str| text.parse().ok().filter(|code: &StatusCode| (400..600).contains(&code.as_u16()));
        global.rate_status = global.take("limit-req-status-code", status);
        global.connections_status = global.take("limit-conn-status-code", status);
        let secret = |text: &str| text.split_once('/').map(|(namespace, name)| Reference::new(Kind::Secret, namespace, name));
        global.default_certificate = global.take("default-ssl-certificate", secret);
        let mut is = |key, default| global.values.remove(key).is_none_or(|text| boolean(&text) == Some(default));
        (global.allows_snippets, global.allows_external_names) =
            (is("allow-snippet-annotations", true), is("disable-svc-external-name", false));
        global.uses_proxy_protocol = global.values.get("use-proxy-protocol").and_then(|text| boolean(text)).unwrap_or(false);
        match RealIp::parse(|key| global.values.remove(key)) {
            Ok(real_ip) => global.real_ip = real_ip,
            Err(Unusable(key)) => {
                global.unusable_real_ip = Some(key);
                global.warnings.push(format!("{key} is invalid or unsupported, so requests to Ingresses with source ranges get 403"));
            }
        }
        for (key, value) in &global.values {
            if has(DEFAULTS, key) || snippet::is_supported(key, value) || key.strip_prefix("global-").is_some_and(|name| has(AUTH, name)) {
                continue;
            }
            let is_guard = key.starts_with("block-") || guards::scope(&format!("{PREFIX}{key}"), value).is_some();
            if is_guard {
                global.unenforced = Some(key.clone());
                global.warnings.push(format!("{key} cannot be enforced here, so all requests get 403"));
            } else {
                global.warnings.push(format!("{key} has no effect here"));
            }
        }
        global
    }

    fn take<T>(&mut self, key: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let text = self.values.remove(key)?;
        let value = parse(&text);
        self.warnings.extend(value.is_none().then(|| format!("{key}: the invalid value {text:?} is ignored")));
        value
    }

    fn take_hsts(&mut self) -> Option<HeaderValue> {
        let seconds: u64 = self.take("hsts-max-age", |text| text.parse().ok()).unwrap_or(31_536_000);
        let subdomains = if self.take("hsts-include-subdomains", boolean).unwrap_or(true) { "; includeSubDomains" } else { "" };
        let preload = if self.take("hsts-preload", boolean).unwrap_or(false) { "; preload" } else { "" };
        format!("max-age={seconds}{subdomains}{preload}").parse().ok().filter(|_| self.take("hsts", boolean).unwrap_or(true))
    }

    pub(super) fn default_for(&self, annotation: &str) -> Option<&str> {
        self.values.get(annotation).filter(|_| has(DEFAULTS, annotation)).map(String::as_str)
    }

    pub(super) fn snippet(&self, key: &str) -> Option<&str> {
        self.values.get(key).filter(|_| self.unenforced.is_none()).map(String::as_str)
    }

    pub(super) fn auth(&self, annotation: &str) -> Option<&str> {
        self.values.get(&format!("global-{annotation}")).map(String::as_str)
    }
}

fn has(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known == word)
}
