//! Who asks the kubelet and whether they may: client certificates and TokenReview, SubjectAccessReview (pkg/kubelet/server/auth.go).

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::authentication::v1::{TokenReview, TokenReviewSpec};
use api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use api::features::{Features, Gate as FeatureGate};
use client::{Api, Client};
use http::{HeaderMap, Method};
use kube::api::PostParams;
use parking_lot::{Mutex, RwLock};
use pki::verify::ClientRoots;
use rustls_pki_types::CertificateDer;
use tokio::time::Instant;

use crate::objects::api_text;
use crate::options::{KubeletConfiguration, Mode, Settings};

/// Entries kept at most; a full cache is emptied.
const MAX_CACHED: usize = 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct User {
    pub name: String,
    pub uid: String,
    pub groups: Vec<String>,
    /// Authorizers may restrict a user by these, such as a token's scopes or node.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl From<pki::Certificate> for User {
    fn from(certificate: pki::Certificate) -> Self {
        let extra = [("authentication.kubernetes.io/credential-id".to_owned(), vec![certificate.credential_id()])].into();
        let mut groups = certificate.organizations;
        groups.push("system:authenticated".into());
        Self { name: certificate.common_name, uid: certificate.uid.unwrap_or_default(), groups, extra }
    }
}

/// An answer instead of the one that was asked for.
#[derive(Debug, PartialEq, Eq)]
pub enum Refusal {
    Unauthorized,
    Forbidden(String),
    Failed(String),
}

/// Who, verb, subresource.
type Question = (User, String, String);

pub struct Gate {
    client: Client,
    node: String,
    ca_file: Option<PathBuf>,
    roots: RwLock<Option<ClientRoots>>,
    features: Features,
    webhook_tokens: bool,
    webhook_access: bool,
    anonymous: bool,
    token_ttl: Duration,
    allowed_ttl: Duration,
    denied_ttl: Duration,
    tokens: Mutex<HashMap<String, (Instant, User)>>,
    verdicts: Mutex<HashMap<Question, (Instant, bool)>>,
}

impl Gate {
    pub fn new(client: Client, settings: &Settings) -> Result<Self, String> {
        let KubeletConfiguration { authentication, authorization, .. } = &settings.config;
        let ca_file = authentication.x509.client_ca_file.clone();
        let roots = RwLock::new(ca_file.as_deref().map(read_roots).transpose()?);
        Ok(Self {
            client,
            node: settings.node_name.clone(),
            ca_file,
            roots,
            features: settings.features.clone(),
            webhook_tokens: authentication.webhook.enabled,
            webhook_access: authorization.mode == Mode::Webhook,
            anonymous: authentication.anonymous.enabled,
            token_ttl: authentication.webhook.cache_ttl,
            allowed_ttl: authorization.webhook.allowed_ttl,
            denied_ttl: authorization.webhook.denied_ttl,
            tokens: Mutex::default(),
            verdicts: Mutex::default(),
        })
    }

    /// Reads the client CA file again. Certificates are verified on each request, so this also affects open connections. Blocks.
    pub fn reload(&self) {
        match self.ca_file.as_deref().map(read_roots).transpose() {
            Ok(roots) => *self.roots.write() = roots,
            Err(error) => tracing::warn!(error, "cannot reload the client CA file; keeping the previous one"),
        }
    }

    /// Lets the request through or says why not.
    /// Returns the name of the authorized user.
    pub async fn check(&self, chain: &[CertificateDer<'_>], headers: &HeaderMap, method: &Method, path: &str) -> Result<String, Refusal> {
        let user = self.authenticate(chain, headers).await?;
        if !self.webhook_access {
            return Ok(user.name);
        }
        let streams_need_create = !crate::changes::is_turned_off(&self.features, FeatureGate::AuthorizePodWebsocketUpgradeCreatePermission);
        let verb = if streams_need_create && is_stream(path) { "create" } else { verb(method) };
        let subresources = subresources(path, self.features.has(FeatureGate::KubeletFineGrainedAuthz));
        for subresource in subresources {
            if self.allowed(&user, verb, subresource).await? {
                return Ok(user.name);
            }
        }
        let last = subresources.last().copied().unwrap_or("proxy");
        Err(Refusal::Forbidden(format!("Forbidden (user={}, verb={verb}, resource=nodes, subresource(s)=[{last}])", user.name)))
    }

    async fn authenticate(&self, chain: &[CertificateDer<'_>], headers: &HeaderMap) -> Result<User, Refusal> {
        let verified = self.roots.read().as_ref().filter(|_| !chain.is_empty()).map(|roots| roots.verify(chain, base::clock::now()));
        let is_untrusted = matches!(verified, Some(Err(_)));
        match verified {
            Some(Ok(certificate)) if !certificate.common_name.is_empty() => return Ok(User::from(certificate)),
            Some(Err(error)) => tracing::debug!(%error, "a client certificate is not trusted"),
            _ => {}
        }
        let bearer = headers.get(http::header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let token = bearer.and_then(|text| text.split_once(' ')).filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        if let (true, Some((_, token))) = (self.webhook_tokens, token) {
            return self.review_token(token.trim()).await;
        }
        match self.anonymous && token.is_none() && !is_untrusted {
            true => Ok(User { name: "system:anonymous".into(), groups: vec!["system:unauthenticated".into()], ..User::default() }),
            false => Err(Refusal::Unauthorized),
        }
    }

    async fn review_token(&self, token: &str) -> Result<User, Refusal> {
        if let Some((at, user)) = self.tokens.lock().get(token)
            && at.elapsed() < self.token_ttl
        {
            return Ok(user.clone());
        }
        let spec = TokenReviewSpec { token: token.to_owned(), ..TokenReviewSpec::default() };
        let review = TokenReview { spec, ..TokenReview::default() };
        let answer = Api::<TokenReview>::all(self.client.clone()).create(&PostParams::default(), &review).await;
        let answer = answer.map_err(|error| Refusal::Failed(format!("the token cannot be reviewed: {}", api_text(&error))))?;
        let status = answer.status.unwrap_or_default();
        let found = status.user.filter(|_| status.authenticated == Some(true)).ok_or(Refusal::Unauthorized)?;
        let user = User {
            name: found.username.unwrap_or_default(),
            uid: found.uid.unwrap_or_default(),
            groups: found.groups.unwrap_or_default(),
            extra: found.extra.unwrap_or_default(),
        };
        let mut tokens = self.tokens.lock();
        if tokens.len() >= MAX_CACHED {
            tokens.clear();
        }
        tokens.insert(token.to_owned(), (base::clock::monotonic(), user.clone()));
        Ok(user)
    }

    async fn allowed(&self, user: &User, verb: &str, subresource: &str) -> Result<bool, Refusal> {
        let key = (user.clone(), verb.to_owned(), subresource.to_owned());
        if let Some((at, allowed)) = self.verdicts.lock().get(&key)
            && at.elapsed() < if *allowed { self.allowed_ttl } else { self.denied_ttl }
        {
            return Ok(*allowed);
        }
        let review = SubjectAccessReview {
            spec: SubjectAccessReviewSpec {
                user: Some(user.name.clone()),
                uid: Some(user.uid.clone()).filter(|uid| !uid.is_empty()),
                groups: Some(user.groups.clone()),
                extra: Some(user.extra.clone()).filter(|extra| !extra.is_empty()),
                resource_attributes: Some(ResourceAttributes {
                    verb: Some(verb.to_owned()),
                    group: Some(String::new()),
                    version: Some("v1".into()),
                    resource: Some("nodes".into()),
                    subresource: Some(subresource.to_owned()),
                    name: Some(self.node.clone()),
                    ..ResourceAttributes::default()
                }),
                ..SubjectAccessReviewSpec::default()
            },
            ..SubjectAccessReview::default()
        };
        let answer = Api::<SubjectAccessReview>::all(self.client.clone()).create(&PostParams::default(), &review).await;
        let answer = answer.map_err(|error| Refusal::Failed(format!("access cannot be reviewed: {}", api_text(&error))))?;
        let allowed = answer.status.is_some_and(|status| status.allowed);
        let mut verdicts = self.verdicts.lock();
        if verdicts.len() >= MAX_CACHED {
            verdicts.clear();
        }
        verdicts.insert(key, (base::clock::monotonic(), allowed));
        Ok(allowed)
    }
}

fn read_roots(path: &Path) -> Result<ClientRoots, String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("--client-ca-file {}: {error}", path.display()))?;
    ClientRoots::from_pem(&text).map_err(|error| format!("--client-ca-file {}: {error}", path.display()))
}

/// These are GETs over WebSocket. Unlike upstream, we do not let `get` on `nodes/proxy` run commands through them.
fn is_stream(path: &str) -> bool {
    super::routes::segments(path).first().is_some_and(|route| matches!(route.as_str(), "exec" | "attach" | "portForward"))
}

fn verb(method: &Method) -> &'static str {
    match *method {
        Method::POST => "create",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "get",
    }
}

/// The subresources of `nodes` that open a path; one is enough (KEP-2862, fine-grained kubelet authorization).
fn subresources(path: &str, is_fine_grained: bool) -> &'static [&'static str] {
    let below = |root: &str| path == root || path.strip_prefix(root).is_some_and(|rest| rest.starts_with('/'));
    if below("/stats") {
        &["stats"]
    } else if below("/metrics") {
        &["metrics"]
    } else if below("/logs") {
        &["log"]
    } else if below("/checkpoint") {
        &["checkpoint"]
    } else if below("/statusz") {
        &["statusz"]
    } else if below("/flagz") {
        &["configz"]
    } else if !is_fine_grained {
        &["proxy"]
    } else if below("/pods") || below("/runningpods") {
        &["pods", "proxy"]
    } else if below("/healthz") {
        &["healthz", "proxy"]
    } else if below("/configz") {
        &["configz", "proxy"]
    } else {
        &["proxy"]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_path_asks_for() {
        let check = |path: &str, expected: &[&str]| assert_eq!(subresources(path, true), expected, "{path}");
        check("/stats/summary", &["stats"]);
        check("/metrics/cadvisor", &["metrics"]);
        check("/metricsx", &["proxy"]);
        check("/pods", &["pods", "proxy"]);
        check("/exec/default/p/c", &["proxy"]);
        check("/", &["proxy"]);
        check("/flagz", &["configz"]);
        assert_eq!(["/pods", "/statusz"].map(|path| subresources(path, false)), [["proxy"], ["statusz"]]);
    }

    #[test]
    fn streams_are_recognized_as_they_are_routed() {
        assert_eq!(
            ["/exec/n/p/c", "//attach/n/p/c", "/%70ortForward/n/p", "/containerLogs/exec/p/c"].map(is_stream),
            [true, true, true, false]
        );
    }

    #[tokio::test]
    async fn the_client_ca_file_is_reloaded() {
        let (now, file) = (base::clock::now(), tempfile::NamedTempFile::new().unwrap());
        let [old, new] = ["old", "new"].map(|name| pki::Authority::create(name, now).unwrap());
        std::fs::write(&file, &old.certificate_pem).unwrap();
        let config = serde_json::json!({"authentication": {"x509": {"clientCAFile": file.path()}, "anonymous": {"enabled": true}}});
        let settings = crate::Options { given: crate::Given::of(&config).unwrap(), ..Default::default() }.resolve().unwrap();
        let gate = Gate::new(client::script::Script::new([]).client(), &settings).unwrap();
        let user = async |ca: &pki::Authority| {
            let (pem, _) = ca.issue(&pki::Leaf::client("jo", None), now).unwrap();
            gate.authenticate(&[pki::Certificate::from_pem(&pem).unwrap().der], &HeaderMap::new()).await
        };
        assert!(user(&old).await.unwrap().extra.contains_key("authentication.kubernetes.io/credential-id"));
        assert_eq!(user(&new).await, Err(Refusal::Unauthorized));
        for content in [new.certificate_pem.as_str(), ""] {
            std::fs::write(&file, content).unwrap();
            gate.reload();
            assert_eq!((user(&old).await, user(&new).await.unwrap().name), (Err(Refusal::Unauthorized), "jo".into()));
        }
    }
}
