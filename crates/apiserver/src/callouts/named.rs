//! Servers that a kubeconfig file names: webhooks of flags. And who we are, by such a file, to the webhooks that objects name.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::HeaderValue;
use pki::kubeconfig::{Cluster, Kubeconfig, User};
use serde_json::Value;

use super::{CallError, Callouts, Destination, Identity, Peer, Remote, Trust};

/// Upstream: DefaultRetryBackoffWithInitialDelay in apiserver/pkg/util/webhook.
const ATTEMPTS: u32 = 5;
const FACTOR: f64 = 1.5;
const FIRST_WAIT: Duration = Duration::from_millis(500);

/// A server with who we are to it.
pub struct Named {
    remote: Arc<Remote>,
    path: String,
    authorization: Option<HeaderValue>,
}

/// What a file may have that would change what happens, and does not here.
const UNKNOWN: &[&str] = &["tls-server-name", "proxy-url", "exec", "auth-provider", "as"];

impl Named {
    /// Of the file's current context. Errors name the file.
    pub fn of_file(path: &Path, callouts: &Callouts) -> Result<Self, String> {
        let failed = |cause: &dyn std::fmt::Display| format!("{}: {cause}", path.display());
        let text = std::fs::read_to_string(path).map_err(|error| failed(&error))?;
        let config = Kubeconfig::from_yaml(&text).map_err(|error| failed(&error))?;
        let folder = path.parent().unwrap_or(Path::new(""));
        Self::of(&config, folder, callouts).map_err(|error| failed(&error))
    }

    fn of(config: &Kubeconfig, folder: &Path, callouts: &Callouts) -> Result<Self, String> {
        let context = config.contexts.iter().find(|context| context.name == config.current_context);
        let context =
            &context.ok_or_else(|| format!("there is no context {:?}, which current-context names", config.current_context))?.context;
        let cluster = config.clusters.iter().find(|cluster| cluster.name == context.cluster);
        let cluster = &cluster.ok_or_else(|| format!("there is no cluster {:?}", context.cluster))?.cluster;
        let user = config.users.iter().find(|user| user.name == context.user).map(|user| &user.user);
        let nobody = User::default();
        let user = match user {
            Some(user) => user,
            None if context.user.is_empty() => &nobody,
            None => return Err(format!("there is no user {:?}", context.user)),
        };
        if let Some(field) = UNKNOWN.iter().find(|field| cluster.rest.contains_key(**field) || user.rest.contains_key(**field)) {
            return Err(format!("{field} is not supported for webhooks"));
        }
        let (place, path, is_plain) = Destination::of_server(&cluster.server)?;
        let trust = if is_plain { Trust::Plain } else { trust(cluster, folder)? };
        let peer = Peer { place, trust, identity: identity(user, folder)? };
        let remote = callouts.remote(&peer).map_err(|error| error.0)?;
        Ok(Self { remote, path, authorization: authorization(user, folder)? })
    }

    /// Asks while a request waits: tries included, it takes no longer than `limit`.
    pub async fn ask(&self, body: Bytes, limit: Duration) -> Result<Bytes, CallError> {
        let asked = tokio::time::timeout(limit, self.post(body, limit, FIRST_WAIT)).await;
        asked.unwrap_or_else(|_| Err(CallError(format!("there is no response after {limit:?}"))))
    }

    /// Posts JSON and gives the JSON that is answered. What fails is tried again, first after `wait`. Each time it may take as long as `limit`.
    pub async fn post(&self, body: Bytes, limit: Duration, mut wait: Duration) -> Result<Bytes, CallError> {
        let mut attempt = 1;
        loop {
            match self.remote.post_as(&self.path, body.clone(), limit, self.authorization.as_ref()).await {
                Err(error) if attempt < ATTEMPTS => tracing::warn!(%error, attempt, "a webhook did not respond; retrying"),
                done => return done,
            }
            tokio::time::sleep(wait).await;
            wait = wait.mul_f64(FACTOR);
            attempt += 1;
        }
    }
}

/// The users of a file, named by the servers that they are for (apiserver/pkg/util/webhook/authentication.go).
#[derive(Clone, Default)]
pub struct Logins(Option<Arc<(Kubeconfig, PathBuf)>>);

impl Logins {
    pub fn of_file(path: &Path) -> Result<Self, String> {
        let failed = |cause: &dyn std::fmt::Display| format!("{}: {cause}", path.display());
        let text = std::fs::read_to_string(path).map_err(|error| failed(&error))?;
        let config = Kubeconfig::from_yaml(&text).map_err(|error| failed(&error))?;
        if let Some(field) = UNKNOWN.iter().find(|field| config.users.iter().any(|named| named.user.rest.contains_key(**field))) {
            return Err(failed(&format!("{field} is not supported for webhooks")));
        }
        Ok(Self(Some(Arc::new((config, path.parent().unwrap_or(Path::new("")).to_owned())))))
    }

    /// The certificate and the `Authorization` header for `host:port`.
    pub fn at(&self, server: &str) -> Result<(Option<Arc<Identity>>, Option<HeaderValue>), String> {
        let Some((config, folder)) = self.0.as_deref() else { return Ok((None, None)) };
        let user = |name: &str| config.users.iter().find(|named| named.name == name).map(|named| &named.user);
        let closest = |name: &str| user(name).or_else(|| name.match_indices('.').find_map(|(at, _)| user(&format!("*{}", &name[at..]))));
        let current = || user(&config.contexts.iter().find(|context| context.name == config.current_context)?.context.user);
        match closest(server).or_else(|| closest(server.strip_suffix(":443")?)).or_else(|| user("*")).or_else(current) {
            Some(user) => Ok((identity(user, folder)?, authorization(user, folder)?)),
            None => Ok((None, None)),
        }
    }
}

fn text<'v>(rest: &'v std::collections::BTreeMap<String, Value>, name: &str) -> Option<&'v str> {
    rest.get(name).and_then(Value::as_str).filter(|text| !text.is_empty())
}

/// What `name` holds in the file itself, or the file that it names, which is looked for beside this one.
fn content(data: Option<&str>, file: Option<&str>, name: &str, folder: &Path) -> Result<Option<String>, String> {
    if let Some(data) = data {
        let decoded = STANDARD.decode(data.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        return decoded.map(Some).ok_or_else(|| format!("{name}-data is not text in base64"));
    }
    file.map(|file| std::fs::read_to_string(folder.join(file)).map_err(|error| format!("{name}: {file}: {error}"))).transpose()
}

fn trust(cluster: &Cluster, folder: &Path) -> Result<Trust, String> {
    let name = "certificate-authority";
    let bundle = content(cluster.certificate_authority_data.as_deref(), text(&cluster.rest, name), name, folder)?;
    let trusts_all = cluster.rest.get("insecure-skip-tls-verify").and_then(Value::as_bool) == Some(true);
    Ok(if trusts_all { Trust::Anybody } else { Trust::of(bundle.as_ref().map(String::as_bytes)) })
}

fn identity(user: &User, folder: &Path) -> Result<Option<Arc<Identity>>, String> {
    let certificate =
        content(user.client_certificate_data.as_deref(), text(&user.rest, "client-certificate"), "client-certificate", folder)?;
    let key = content(user.client_key_data.as_deref(), text(&user.rest, "client-key"), "client-key", folder)?;
    match (certificate, key) {
        (Some(certificate), Some(key)) => Ok(Some(Arc::new(Identity { certificate, key }))),
        (None, None) => Ok(None),
        _ => Err("client-certificate and client-key must be set together".into()),
    }
}

fn authorization(user: &User, folder: &Path) -> Result<Option<HeaderValue>, String> {
    let token = match (user.token.as_deref(), text(&user.rest, "tokenFile")) {
        (Some(token), _) if !token.is_empty() => Some(token.to_owned()),
        (_, Some(file)) => Some(std::fs::read_to_string(folder.join(file)).map_err(|error| format!("tokenFile: {file}: {error}"))?),
        _ => None,
    };
    let value = match (token, text(&user.rest, "username")) {
        (Some(token), _) => format!("Bearer {}", token.trim()),
        (None, Some(name)) => {
            let password = text(&user.rest, "password").unwrap_or_default();
            format!("Basic {}", STANDARD.encode(format!("{name}:{password}")))
        }
        (None, None) => return Ok(None),
    };
    let mut value =
        HeaderValue::from_str(&value).map_err(|_| "the token or password has characters that are invalid in a header".to_owned())?;
    value.set_sensitive(true);
    Ok(Some(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_closest_name_gives_the_login() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let users = ["*", "*.svc", "*.team.svc", "a.team.svc", "a.team.svc:8443"]
            .map(|name| format!("- {{name: '{name}', user: {{token: '{name}'}}}}\n"));
        std::fs::write(&file, format!("apiVersion: v1\nkind: Config\nusers:\n{}", users.concat())).unwrap();
        let logins = Logins::of_file(file.path()).unwrap();
        for (server, expected) in [
            ("a.team.svc:8443", "a.team.svc:8443"),
            ("a.team.svc:443", "a.team.svc"),
            ("b.team.svc:443", "*.team.svc"),
            ("b.other.svc:443", "*.svc"),
            ("b.team.svc:8443", "*"),
        ] {
            assert_eq!(logins.at(server).unwrap().1.unwrap(), format!("Bearer {expected}"));
        }
        assert!(Logins::default().at("a:443").unwrap().1.is_none());
    }
}
