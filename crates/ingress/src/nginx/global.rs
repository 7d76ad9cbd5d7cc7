//! ingress-nginx's ConfigMap: settings and annotation defaults for the Ingresses of its classes. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use http::{HeaderMap, HeaderValue, StatusCode};
use ipnet::IpNet;

use super::guards;
use super::reader::{PREFIX, boolean, cidrs, contains, list};
use crate::references::{Data, Kind, Reference};

/// In kube-system, because a tenant might own a namespace called ingress-nginx.
pub const CONFIG_MAP: &str = "ingress-nginx-controller";

/// Keys that supply the default for the annotation of the same name.
const DEFAULTS: &str = "ssl-redirect force-ssl-redirect whitelist-source-range denylist-source-range proxy-body-size \
    proxy-connect-timeout proxy-read-timeout proxy-send-timeout proxy-next-upstream proxy-next-upstream-tries proxy-next-upstream-timeout \
    proxy-cookie-domain proxy-cookie-path proxy-redirect-from proxy-redirect-to limit-rate limit-rate-after";
/// Annotations that have a `global-` counterpart.
const AUTH: &str = "auth-url auth-method auth-signin auth-signin-redirect-param auth-response-headers auth-request-redirect \
    auth-cache-key auth-cache-duration auth-always-set-cookie";

#[derive(Debug, Default, PartialEq)]
pub struct Global {
    values: BTreeMap<String, String>,
    /// Load balancers whose `X-Forwarded-For` and `X-Forwarded-Proto` are trusted.
    proxies: Vec<IpNet>,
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
        if global.take("use-forwarded-headers", boolean) == Some(true) {
            global.values.entry("proxy-real-ip-cidr".into()).or_insert_with(|| "0.0.0.0/0".into());
            global.proxies = global.take("proxy-real-ip-cidr", cidrs).unwrap_or_default();
        }
        for (key, value) in &global.values {
            if has(DEFAULTS, key) || key.strip_prefix("global-").is_some_and(|name| has(AUTH, name)) {
                continue;
            }
            let is_guard = key.starts_with("block-") || guards::scope(&format!("{PREFIX}{key}"), value).is_some();
            if is_guard && key != "allow-snippet-annotations" {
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

    pub(super) fn auth(&self, annotation: &str) -> Option<&str> {
        self.values.get(&format!("global-{annotation}")).map(String::as_str)
    }

    /// The client's address, and whether it used TLS, according to a trusted load balancer.
    pub fn forwarded(&self, peer: IpAddr, headers: &HeaderMap) -> Option<(IpAddr, Option<bool>)> {
        if !contains(&self.proxies, peer) {
            return None;
        }
        let mut hops: Vec<&str> = headers.get_all("x-forwarded-for").iter().flat_map(|value| list(value.to_str().unwrap_or("?"))).collect();
        let mut client = peer;
        while let Some(Ok(hop)) = hops.pop().filter(|_| contains(&self.proxies, client)).map(str::parse::<IpAddr>) {
            client = hop.to_canonical();
        }
        Some((client, headers.get("x-forwarded-proto").map(|scheme| scheme == "https")))
    }
}

fn has(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known == word)
}
