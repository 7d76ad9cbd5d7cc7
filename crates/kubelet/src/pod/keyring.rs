//! Which logins a registry is offered for an image (behaviour of pkg/credentialprovider, keyring.go and config.go).

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use api::core::v1::Secret;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use serde::Deserialize;

use crate::image_access::Grant;

const DOCKER: &str = "docker.io";
const DOCKER_INDEX: &str = "index.docker.io";

#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub username: String,
    pub password: String,
    /// Where the credentials come from.
    pub source: Grant,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({})", self.username)
    }
}

/// One registry's entry in a docker configuration.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    username: String,
    password: String,
    /// `username:password` in base64; where it is there, it counts.
    auth: String,
}

type Entries = BTreeMap<String, Entry>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct DockerConfig {
    auths: Entries,
}

/// Logins by the registry, or part of one, that they are for: `quay.io`, `quay.io/team`, `*.example.com:5000`.
#[derive(Debug, Default)]
pub struct Keyring(BTreeMap<String, Vec<Login>>);

impl Keyring {
    /// Adds what a secret of type kubernetes.io/dockerconfigjson or kubernetes.io/dockercfg holds. Other secrets hold nothing for a registry.
    pub fn add(&mut self, secret: &Secret) -> Result<(), String> {
        let data =
            |key: &str| secret.data.as_ref().and_then(|data| data.get(key)).map(|bytes| bytes.0.as_slice()).filter(|b| !b.is_empty());
        let entries = match secret.type_.as_deref() {
            Some("kubernetes.io/dockerconfigjson") => {
                data(".dockerconfigjson").map(|bytes| serde_json::from_slice::<DockerConfig>(bytes).map(|config| config.auths))
            }
            Some("kubernetes.io/dockercfg") => data(".dockercfg").map(serde_json::from_slice::<Entries>),
            _ => None,
        };
        entries.map_or(Ok(()), |entries| self.add_entries(entries, &Grant::Secret(secret.metadata.uid.clone().unwrap_or_default())))
    }

    /// The first valid `config.json` in these directories. Blocks.
    pub fn from_directories(directories: &[PathBuf]) -> Self {
        for path in directories.iter().map(|directory| directory.join("config.json")) {
            let mut keyring = Self::default();
            let added = match std::fs::read(&path) {
                Ok(bytes) => keyring.add_entries(serde_json::from_slice::<DockerConfig>(&bytes).map(|config| config.auths), &Grant::Node),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                Err(error) => Err(error.to_string()),
            };
            match added {
                Ok(()) => return keyring,
                Err(cause) => tracing::warn!(file = %path.display(), cause, "ignoring a registry credentials file"),
            }
        }
        Self::default()
    }

    fn add_entries(&mut self, entries: serde_json::Result<Entries>, source: &Grant) -> Result<(), String> {
        // The parser's own message quotes values, which may be passwords.
        let entries =
            entries.map_err(|error| format!("it is not a docker configuration (line {}, column {})", error.line(), error.column()))?;
        // Docker leaves an empty entry where a credential helper holds the password.
        let is_empty = |entry: &Entry| entry.auth.is_empty() && entry.username.is_empty() && entry.password.is_empty();
        for (place, entry) in entries.into_iter().filter(|(_, entry)| !is_empty(entry)) {
            self.put(&place, login(entry, source.clone()).map_err(|cause| format!("its entry for {place}: {cause}"))?);
        }
        Ok(())
    }

    /// Adds a login for a registry, or part of one.
    pub fn put(&mut self, place: &str, login: Login) {
        self.0.entry(normal_place(place)).or_default().push(login);
    }

    /// The logins to try for an image, the most specific first.
    pub fn logins(&self, image: &str) -> Vec<Login> {
        let repository = repository(image);
        // Backwards, so that quay.io/team comes before quay.io.
        let found = self.0.iter().rev().filter(|(place, _)| covers(place, &repository));
        let found: Vec<Login> = found.flat_map(|(_, logins)| logins.iter().cloned()).collect();
        if found.is_empty() && repository.starts_with("docker.io/") {
            return self.0.get(DOCKER_INDEX).cloned().unwrap_or_default();
        }
        found
    }
}

fn login(entry: Entry, source: Grant) -> Result<Login, &'static str> {
    if entry.auth.is_empty() {
        return Ok(Login { username: entry.username, password: entry.password, source });
    }
    let text = entry.auth.trim();
    let decoded = if text.ends_with('=') { STANDARD.decode(text) } else { STANDARD_NO_PAD.decode(text) };
    let pair = decoded.ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let pair = pair.as_deref().and_then(|pair| pair.split_once(':'));
    let (username, password) = pair.ok_or("unable to parse auth field, must be formatted as base64(username:password)")?;
    Ok(Login { username: username.to_owned(), password: password.to_owned(), source })
}

/// Without the scheme, and without the version that docker writes behind a host.
fn normal_place(place: &str) -> String {
    let place = place.strip_prefix("https://").or_else(|| place.strip_prefix("http://")).unwrap_or(place);
    let (host, path) = place.split_at(place.find('/').unwrap_or(place.len()));
    let path = if path.starts_with("/v1/") || path.starts_with("/v2/") { &path[3..] } else { path };
    if path == "/" { host.to_owned() } else { format!("{host}{path}") }
}

/// An image's name as written, without tag and digest.
pub fn untagged(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or_default();
    let last = name.rfind('/').map_or(0, |at| at + 1);
    name[last..].find(':').map_or(name, |colon| &name[..last + colon])
}

/// An image's full name without tag and digest: `busybox:1` is `docker.io/library/busybox`.
pub fn repository(image: &str) -> String {
    let name = untagged(image);
    let is_host = |part: &str| part.contains(['.', ':']) || part == "localhost" || part.chars().any(char::is_uppercase);
    match name.split_once('/') {
        Some((DOCKER | DOCKER_INDEX, rest)) if rest.contains('/') => format!("{DOCKER}/{rest}"),
        Some((DOCKER | DOCKER_INDEX, rest)) => format!("{DOCKER}/library/{rest}"),
        Some((host, _)) if is_host(host) => name.to_owned(),
        Some(_) => format!("{DOCKER}/{name}"),
        None => format!("{DOCKER}/library/{name}"),
    }
}

/// Whether a login for `place` is one for the repository: same port, each part of the host's name alike, and the path begins so.
pub fn covers(place: &str, repository: &str) -> bool {
    let split = |text: &str| -> (String, String, String) {
        let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        let (host, port) = host.rsplit_once(':').unwrap_or((host, ""));
        (host.to_owned(), port.to_owned(), path.to_owned())
    };
    let ((wanted, wanted_port, wanted_path), (host, port, path)) = (split(place), split(repository));
    let same_length = wanted.split('.').count() == host.split('.').count();
    wanted_port == port
        && same_length
        && path.starts_with(&wanted_path)
        && wanted.split('.').zip(host.split('.')).all(|(w, part)| like(w, part))
}

/// A `*` stands for any characters.
fn like(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(text) = text.strip_prefix(start) else { return false };
    (0..=text.len()).filter(|at| text.is_char_boundary(*at)).any(|at| like(rest, &text[at..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn secret(type_: &str, key: &str, value: Value) -> Secret {
        let data = STANDARD.encode(value.to_string());
        serde_json::from_value(json!({"type": type_, "data": {key: data}})).unwrap()
    }

    fn keyring(auths: Value) -> Keyring {
        let mut keyring = Keyring::default();
        keyring.add(&secret("kubernetes.io/dockerconfigjson", ".dockerconfigjson", json!({"auths": auths}))).unwrap();
        keyring
    }

    #[test]
    fn the_most_specific_login_comes_first() {
        let user = |name: &str| json!({"username": name, "password": "p"});
        let check = |places: &[&str], image: &str, wanted: &[&str]| {
            let auths: serde_json::Map<String, Value> = places.iter().map(|place| ((*place).to_owned(), user(place))).collect();
            let got: Vec<String> = keyring(Value::Object(auths)).logins(image).into_iter().map(|login| login.username).collect();
            assert_eq!(got, wanted, "{image} with {places:?}");
        };
        let docker = "https://index.docker.io/v1/";
        check(&[docker], "busybox", &[docker]);
        check(&[docker], "docker.io/library/busybox:1", &[docker]);
        check(&[docker], "team/app@sha256:0", &[docker]);
        check(&[docker], "index.docker.io/team/app", &[docker]);
        check(&[docker], "quay.io/team/app", &[]);
        check(&["docker.io"], "busybox", &["docker.io"]);
        check(&["docker.io/team", docker], "team/app", &["docker.io/team"]);
        check(&["quay.io", "quay.io/team", "quay.io/other"], "quay.io/team/app:2", &["quay.io/team", "quay.io"]);
        check(&["r.example:5000"], "r.example:5000/app:1", &["r.example:5000"]);
        check(&["r.example"], "r.example:5000/app", &[]);
        check(&["*.example", "*.*.example", "r*.example"], "reg.example/app", &["r*.example", "*.example"]);
        check(&["http://r.example/v2/"], "r.example/app", &["http://r.example/v2/"]);
        check(&["localhost:5000"], "localhost:5000/a/b", &["localhost:5000"]);
    }

    #[test]
    fn both_kinds_of_secret_and_of_entry() {
        let mut keyring = Keyring::default();
        keyring.add(&secret("kubernetes.io/dockercfg", ".dockercfg", json!({"r.example": {"auth": "dTpw"}}))).unwrap();
        let second = json!({"auths": {"r.example": {"username": "x", "password": "y"}}});
        keyring.add(&secret("kubernetes.io/dockerconfigjson", ".dockerconfigjson", second)).unwrap();
        let login = |username: &str, password: &str| Login {
            username: username.into(),
            password: password.into(),
            source: Grant::Secret(String::new()),
        };
        assert_eq!(keyring.logins("r.example/a"), [login("u", "p"), login("x", "y")]);
        keyring.add(&secret("Opaque", ".dockercfg", json!({"q.example": {"auth": "dTpw"}}))).unwrap();
        assert!(keyring.logins("q.example/a").is_empty());
        let bad = secret("kubernetes.io/dockercfg", ".dockercfg", json!({"r.example": {"auth": "dXA"}}));
        assert!(keyring.add(&bad).unwrap_err().contains("must be formatted as base64(username:password)"));
        assert!(keyring.add(&secret("kubernetes.io/dockercfg", ".dockercfg", json!("x"))).is_err());
    }

    #[test]
    fn errors_quote_no_credentials() {
        for config in [json!({"r.example": "hunter2"}), json!({"r.example": {"auth": "hunter2"}})] {
            let error = Keyring::default().add(&secret("kubernetes.io/dockercfg", ".dockercfg", config)).unwrap_err();
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
