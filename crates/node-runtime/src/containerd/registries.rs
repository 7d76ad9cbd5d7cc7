//! Translates `<config-dir>/registries.yaml`, in k3s' format, to containerd's `hosts.toml` files and registry credentials.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use http::Uri;
use http::uri::Authority;
use node_state::layout::Layout;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::config::{ConfigError, read_toml};
use super::rewrite::{self, Target};

const ANY: &str = "*";
/// Docker Hub's name in image references, and the host that serves it.
const DOCKER_HUB: (&str, &str) = ("docker.io", "registry-1.docker.io");

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Registries {
    mirrors: BTreeMap<String, Mirror>,
    configs: BTreeMap<String, Registry>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Mirror {
    endpoint: Vec<Endpoint>,
    rewrite: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Registry {
    auth: Option<Auth>,
    tls: Option<Tls>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
struct Auth {
    username: String,
    password: String,
    auth: String,
    #[serde(rename(serialize = "identitytoken"))]
    identity_token: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Tls {
    ca_file: String,
    cert_file: String,
    key_file: String,
    insecure_skip_verify: Option<bool>,
}

#[derive(PartialEq, Deserialize)]
#[serde(try_from = "String")]
struct Endpoint {
    scheme: String,
    host: String,
    /// The root of the registry API.
    path: String,
}

#[derive(Debug, thiserror::Error)]
enum Invalid {
    #[error("expected an http or https URL, without credentials or a query")]
    Endpoint,
    #[error("{0:?} is not a registry name: expected HOST, HOST:PORT or \"*\"")]
    Name(String),
    #[error("mirrors.{0}.rewrite has the invalid regular expression {1:?}")]
    Rewrite(String, String),
    #[error("unknown keys: {}", .0.join(", "))]
    UnknownKeys(Vec<String>),
    #[error("configs.\"*\".auth would send the credentials to every registry; name the host")]
    WildcardAuth,
    #[error("configs.{0}.tls: cert_file and key_file must be set together")]
    HalfKeyPair(String),
    #[error("configs.{0}.tls: {1}: {2}")]
    TlsFile(String, String, std::io::Error),
}

impl TryFrom<String> for Endpoint {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Self, Invalid> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("", &text));
        let uri: Uri = format!("https://{rest}").parse().map_err(|_| Invalid::Endpoint)?;
        let authority =
            uri.authority().filter(|authority| is_host(authority.as_str()) && uri.query().is_none()).ok_or(Invalid::Endpoint)?;
        let name = authority.host().trim_matches(['[', ']']);
        let is_local = name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let scheme = match scheme {
            "http" | "https" => scheme,
            "" if is_local && authority.port_u16().is_some_and(|port| port != 443) => "http",
            "" => "https",
            _ => return Err(Invalid::Endpoint),
        };
        let path = Some(uri.path().trim_end_matches('/')).filter(|path| !path.is_empty()).unwrap_or("/v2");
        Ok(Self { scheme: scheme.into(), host: serving_host(authority.as_str()).into(), path: path.into() })
    }
}

impl Endpoint {
    fn url(&self) -> String {
        format!("{}://{}{}", self.scheme, self.host, self.path)
    }
}

/// Also guarantees that the name is safe as a directory name.
fn is_host(name: &str) -> bool {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:[]".contains(c)) && !name.starts_with(['.', ':', '_']);
    is_plain && name.parse().is_ok_and(|authority: Authority| authority.host() == name || authority.port_u16().is_some())
}

fn serving_host(name: &str) -> &str {
    if name == DOCKER_HUB.0 { DOCKER_HUB.1 } else { name }
}

pub fn file(layout: &Layout) -> PathBuf {
    layout.config.join("registries.yaml")
}

/// The operator's own files in containerd's format.
pub fn certs_directory(layout: &Layout) -> PathBuf {
    layout.config.join("certs.d")
}

/// The certificates and keys that `registries.yaml` names. A node that is restored without them does not start.
pub fn tls_files(layout: &Layout) -> Vec<PathBuf> {
    let all = Registries::read(layout).unwrap_or_default().configs.into_values().filter_map(|registry| registry.tls);
    all.flat_map(|tls| [tls.ca_file, tls.cert_file, tls.key_file]).filter(|path| !path.is_empty()).map(PathBuf::from).collect()
}

pub fn has_rewrites(layout: &Layout) -> bool {
    Registries::read(layout).unwrap_or_default().mirrors.values().any(|mirror| !mirror.rewrite.is_empty())
}

impl Registries {
    pub fn read(layout: &Layout) -> Result<Self, ConfigError> {
        // containerd only logs a hosts.toml that it cannot parse, and then bypasses the mirror.
        let own = std::fs::read_dir(certs_directory(layout)).into_iter().flatten().flatten().map(|entry| entry.path().join("hosts.toml"));
        own.filter(|path| path.exists()).try_for_each(|path| read_toml(&path).map(drop))?;
        let path = file(layout);
        let Some(text) = node_state::config::read_text(&path)? else { return Ok(Self::default()) };
        let unknown = unknown_keys(&[], &yaml::value(&text).unwrap_or_default());
        if !unknown.is_empty() {
            return Err(ConfigError::file(&path, Invalid::UnknownKeys(unknown)));
        }
        let mut registries: Self = yaml::read(&text)
            .map_err(|message| ConfigError::file(&path, without_values(&message) + &node_state::config::syntax_hint(&text)))?;
        registries.validate(&layout.config).map_err(|cause| ConfigError::file(&path, cause))?;
        Ok(registries)
    }

    /// Also resolves relative paths against `directory`.
    fn validate(&mut self, directory: &Path) -> Result<(), Invalid> {
        if let Some(name) = self.mirrors.keys().chain(self.configs.keys()).find(|name| *name != ANY && !is_host(name)) {
            return Err(Invalid::Name(name.clone()));
        }
        for (name, mirror) in &self.mirrors {
            if let Some(pattern) = mirror.rewrite.keys().find(|pattern| regex::Regex::new(pattern).is_err()) {
                return Err(Invalid::Rewrite(name.clone(), pattern.clone()));
            }
        }
        if self.configs.get(ANY).is_some_and(|registry| registry.auth.is_some()) {
            return Err(Invalid::WildcardAuth);
        }
        for (name, tls) in self.configs.iter_mut().filter_map(|(name, registry)| Some((name, registry.tls.as_mut()?))) {
            if tls.cert_file.is_empty() != tls.key_file.is_empty() {
                return Err(Invalid::HalfKeyPair(name.clone()));
            }
            for path in [&mut tls.ca_file, &mut tls.cert_file, &mut tls.key_file].into_iter().filter(|path| !path.is_empty()) {
                *path = directory.join(&*path).display().to_string();
                std::fs::File::open(&*path).map_err(|error| Invalid::TlsFile(name.clone(), path.clone(), error))?;
            }
        }
        Ok(())
    }

    /// The CRI plugin's `registry.configs`. Unlike credentials from the kubelet, each goes only to its own host and not to its mirrors.
    pub fn credentials(&self) -> Option<Value> {
        let entries = self.configs.iter().filter_map(|(name, registry)| Some((serving_host(name), registry.auth.as_ref()?)));
        let configs: serde_json::Map<_, _> = entries.map(|(host, auth)| (host.to_owned(), json!({ "auth": auth }))).collect();
        (!configs.is_empty()).then(|| configs.into())
    }

    /// The contents of `hosts.toml` by directory name.
    pub fn hosts(&self, layout: &Layout) -> Result<BTreeMap<String, String>, toml::ser::Error> {
        let directory = |name: &str| if name == ANY { "_default".to_owned() } else { name.to_owned() };
        // Without a file of its own, docker.io would send the credentials of its serving host with the TLS settings of `_default`.
        let hub = self.configs.contains_key(DOCKER_HUB.1).then_some(DOCKER_HUB.0);
        let names = self.mirrors.keys().chain(self.configs.keys()).map(String::as_str);
        let names = names.chain(hub).chain(self.configs.contains_key(DOCKER_HUB.0).then_some(DOCKER_HUB.1));
        names.map(|name| Ok((directory(name), self.hosts_file(name, layout)?))).collect()
    }

    pub fn rewrites(&self) -> Vec<Target> {
        let mirrors = self.mirrors.values().filter(|mirror| !mirror.rewrite.is_empty());
        mirrors
            .flat_map(|mirror| mirror.endpoint.iter().map(|endpoint| Target { url: endpoint.url(), rules: mirror.rewrite.clone() }))
            .collect()
    }

    pub fn warnings(&self) -> Vec<String> {
        let idle = self.mirrors.iter().filter(|(_, mirror)| mirror.endpoint.is_empty() && !mirror.rewrite.is_empty());
        idle.map(|(name, _)| format!("registries.yaml: mirrors.{name}.rewrite has no effect without an endpoint")).collect()
    }

    fn hosts_file(&self, name: &str, layout: &Layout) -> Result<String, toml::ser::Error> {
        let mut server = self.tls(name);
        if name != ANY && self.configs.get(name).is_some_and(|registry| registry.tls.is_some()) {
            // Without this, containerd uses plain HTTP for localhost.
            server["server"] = json!(format!("https://{}", serving_host(name)));
        }
        // containerd 1.x rejects a file without the table `host`.
        let mut text = toml::to_string(&server)? + "[host]\n";
        let Some(Mirror { endpoint: endpoints, rewrite: rules }) = self.mirrors.get(name).or_else(|| self.mirrors.get(ANY)) else {
            return Ok(text);
        };
        // Written one by one, because containerd tries them in the order of the file.
        for (_, endpoint) in endpoints.iter().enumerate().filter(|(position, endpoint)| !endpoints[..*position].contains(endpoint)) {
            let mut url = endpoint.url();
            let mut table = if endpoint.scheme == "https" { self.tls(&endpoint.host) } else { json!({}) };
            // containerd follows a redirect with the TLS settings of the host that sent it.
            if let Some(index) = self.rewrites().iter().position(|target| target.url == url && target.rules == *rules) {
                url = format!("https://{}/{index}/v2", rewrite::ADDRESS);
                let own = json!(rewrite::ca_file(layout).to_string_lossy());
                table["ca"] = table.get("ca").cloned().into_iter().chain([own]).collect();
            }
            table["capabilities"] = json!(["pull", "resolve"]);
            table["override_path"] = json!(true);
            text += &toml::to_string(&json!({ "host": { url: table } }))?;
        }
        Ok(text)
    }

    fn tls(&self, host: &str) -> Value {
        let of = |host| self.configs.iter().filter(move |(name, _)| serving_host(name) == host);
        let tls_of = |host| of(host).find_map(|(_, registry)| registry.tls.as_ref());
        let (mut table, host) = (json!({}), serving_host(host));
        let Some(tls) = tls_of(host).or_else(|| tls_of(ANY)) else { return table };
        if !tls.ca_file.is_empty() {
            table["ca"] = json!(tls.ca_file);
        }
        if !tls.cert_file.is_empty() {
            table["client"] = json!([[tls.cert_file, tls.key_file]]);
        }
        // A registry with its own entry, and so perhaps with credentials, is verified unless that entry says otherwise.
        if tls.insecure_skip_verify == Some(true) && (tls_of(host).is_some() || of(host).next().is_none()) {
            table["skip_verify"] = json!(true);
        }
        table
    }
}

/// All of them, where deserializing would stop at the first.
fn unknown_keys(path: &[&str], value: &Value) -> Vec<String> {
    let known = match path {
        [] => Some("mirrors configs"),
        [_] => None,
        ["mirrors", _] => Some("endpoint rewrite"),
        [_, _] => Some("auth tls"),
        [_, _, "auth"] => Some("username password auth identity_token"),
        [_, _, "tls"] => Some("ca_file cert_file key_file insecure_skip_verify"),
        _ => return Vec::new(),
    };
    let check = |(key, child): (&String, &Value)| {
        let path = [path, &[key.as_str()]].concat();
        match known.filter(|known| !known.split(' ').any(|name| name == key)) {
            Some(known) => vec![format!("{} (expected {})", path.join("."), known.replace(' ', " or "))],
            None => unknown_keys(&path, child),
        }
    };
    value.as_object().into_iter().flatten().flat_map(check).collect()
}

/// Parsers quote the offending lines and values, which may be passwords.
fn without_values(message: &str) -> String {
    let line = message.lines().next().unwrap_or_default();
    match (line.split_once("invalid type: "), line.rsplit_once(", expected ")) {
        (Some((place, _)), Some((_, expected))) => format!("{place}expected {expected}"),
        _ => line.to_owned(),
    }
}
