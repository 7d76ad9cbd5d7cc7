//! The seams of authentication, authorization and tokens: what the pipeline asks, not how it is answered.

mod abac;
mod allow_all;
mod authenticate;
mod authorize;
mod expression;
mod identity;
mod jwt;
mod legacy_token;
mod legacy_tracking;
mod node;
mod options;
pub mod rbac;
mod remembered;
mod reviews;
mod service_account;
mod signer;
mod webhook;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::StatusError;
use api::authentication::v1::TokenRequest;
use api::core::v1::ServiceAccount;
use api::features::Features;
use base::Boxed;
use bytes::Bytes;
use http::request::Parts;
use kinds::Object;
use prometheus_client::metrics::histogram::Histogram;
use rustls_pki_types::CertificateDer;

pub use identity::{ANONYMOUS, MASTERS, NODE_NAME, NODES, node_name, split_service_account};
pub use options::AuthOptions;
pub(crate) use remembered::Remembered;
pub use service_account::{DEFAULT_SECONDS as TOKEN_SECONDS, WARN_SECONDS as TOKEN_WARN_SECONDS};

use crate::callouts::Callouts;

/// Who asks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserInfo {
    pub name: String,
    pub uid: String,
    pub groups: Vec<String>,
    pub extra: BTreeMap<String, Vec<String>>,
}

impl UserInfo {
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|g| g == group)
    }
}

/// The chain that the peer showed in the TLS handshake, leaf first: a request extension, set by the listener. Not verified.
#[derive(Clone, Debug)]
pub struct PeerCertificates(pub Arc<[CertificateDer<'static>]>);

/// The peer's network address: a request extension, set by the listener.
#[derive(Clone, Copy, Debug)]
pub struct PeerAddress(pub std::net::SocketAddr);

/// What is asked (upstream: k8s.io/apiserver/pkg/authorization/authorizer).
#[derive(Clone, Copy, Debug)]
pub struct Attributes<'a> {
    pub user: &'a UserInfo,
    /// `get`, `list`, ... for resources; the lower-case HTTP method for other paths.
    pub verb: &'a str,
    pub is_resource: bool,
    pub group: &'a str,
    pub version: &'a str,
    pub resource: &'a str,
    /// Empty: the resource itself.
    pub subresource: &'a str,
    /// Empty: cluster scope or all namespaces.
    pub namespace: &'a str,
    pub name: &'a str,
    pub path: &'a str,
    /// As sent; empty where there is none.
    pub field_selector: &'a str,
    pub label_selector: &'a str,
}

impl<'a> Attributes<'a> {
    /// Of a path that names no resource.
    pub fn of_path(user: &'a UserInfo, verb: &'a str, path: &'a str) -> Self {
        Self {
            user,
            verb,
            is_resource: false,
            group: "",
            version: "",
            resource: "",
            subresource: "",
            namespace: "",
            name: "",
            path,
            field_selector: "",
            label_selector: "",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// With what allows it, where that is known.
    Allow(Option<Arc<str>>),
    /// No later authorizer is asked.
    Deny(String),
    NoOpinion(String),
}

impl Decision {
    pub const ALLOW: Self = Self::Allow(None);

    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::Allow(_))
    }

    pub fn reason(&self) -> &str {
        match self {
            Self::Allow(reason) => reason.as_deref().unwrap_or_default(),
            Self::Deny(reason) | Self::NoOpinion(reason) => reason,
        }
    }
}

pub trait Authenticator: Send + Sync {
    /// From a header, a certificate (`PeerCertificates`) or an in-process caller's extension (`client::InProcessUser`); 401 otherwise.
    /// Credentials that are no header of their own are taken out.
    fn authenticate<'a>(&'a self, parts: &'a mut Parts) -> Boxed<'a, Result<Arc<UserInfo>, StatusError>>;

    /// Whom the request acts as, if the user who asks wants to be somebody else and may.
    fn impersonate<'a>(&'a self, parts: &'a Parts, asked: &'a Attributes<'_>) -> Boxed<'a, Result<Option<Other>, StatusError>>;
}

/// Whom somebody acts as.
#[derive(Clone, Debug)]
pub struct Other {
    pub user: Arc<UserInfo>,
    /// The verb that let him do it for some requests only; empty for one that lets him always.
    pub by: &'static str,
}

pub trait Authorizer: Send + Sync {
    fn authorize<'a>(&'a self, attributes: &'a Attributes<'_>) -> Boxed<'a, Decision>;
}

/// The virtual kinds of authentication.k8s.io and authorization.k8s.io.
pub trait Reviews: Send + Sync {
    /// Fills the status of a TokenReview, SelfSubjectReview, SubjectAccessReview, SelfSubjectAccessReview, LocalSubjectAccessReview or
    /// SelfSubjectRulesReview. `namespace` is the request's, or empty.
    fn review<'a>(&'a self, user: &'a UserInfo, namespace: &'a str, object: &'a mut dyn Object) -> Boxed<'a, Result<(), StatusError>>;
}

/// Service-account tokens.
pub trait Tokens: Send + Sync {
    /// Answers `serviceaccounts/NAME/token`: checks the spec, signs, fills the status.
    fn issue<'a>(&'a self, account: &'a ServiceAccount, request: &'a mut TokenRequest) -> Boxed<'a, Result<(), StatusError>>;
    /// `/.well-known/openid-configuration`; `None` where no signing key is set.
    fn openid_configuration(&self) -> Option<Bytes>;
    /// `/openid/v1/jwks`.
    fn jwks(&self) -> Option<Bytes>;
}

/// 403 in upstream's words (apiserver/pkg/endpoints/handlers/responsewriters/errors.go).
pub fn forbidden(asked: &Attributes<'_>, reason: &str) -> StatusError {
    let tail = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    let user = &asked.user.name;
    if !asked.is_resource {
        let message = format!("forbidden: User {user:?} cannot {} path {:?}{tail}", asked.verb, asked.path);
        return StatusError::new(api::Reason::Forbidden, message).with_object("", "", "");
    }
    let sub = asked.subresource;
    let resource = if sub.is_empty() { asked.resource.to_owned() } else { format!("{}/{sub}", asked.resource) };
    let place = match asked.namespace {
        "" => "at the cluster scope".to_owned(),
        namespace => format!("in the namespace {namespace:?}"),
    };
    let cause = format!("User {user:?} cannot {} resource {resource:?} in API group {:?} {place}{tail}", asked.verb, asked.group);
    StatusError::forbidden(asked.group, asked.resource, asked.name, &cause)
}

/// All that the server asks of this module.
#[derive(Clone)]
pub struct Auth {
    pub authenticator: Arc<dyn Authenticator>,
    pub authorizer: Arc<dyn Authorizer>,
    pub reviews: Arc<dyn Reviews>,
    pub tokens: Arc<dyn Tokens>,
    /// Always there beside the flags' authorizers: default roles are made and escalation is checked whatever the mode. `None` in tests.
    pub rbac: Option<Arc<rbac::Rbac>>,
    /// What changes while the server runs; `None` in tests.
    living: Option<(Arc<jwt::Issuers>, Arc<authorize::Authorizers>, Arc<authenticate::Chain>)>,
    accounts: Option<Arc<service_account::ServiceAccounts>>,
    /// For how many seconds more the certificates of requests are good.
    pub certificates_left: Histogram,
}

/// Half an hour to a year.
fn certificates_left() -> Histogram {
    let hours = [0.5, 1.0, 2.0, 6.0, 12.0, 24.0, 48.0, 96.0, 168.0, 720.0, 2160.0, 4320.0, 8640.0];
    serve::histogram(std::iter::once(0.0).chain(hours.map(|hours| hours * 3600.0)))
}

impl Auth {
    /// Everybody is `system:admin` of `system:masters` unless an in-process caller says otherwise, and may do everything: for tests.
    pub fn allow_all() -> Self {
        let all = Arc::new(allow_all::AllowAll);
        Self {
            authenticator: all.clone(),
            authorizer: all.clone(),
            reviews: all.clone(),
            tokens: all,
            rbac: None,
            living: None,
            accounts: None,
            certificates_left: certificates_left(),
        }
    }

    /// What the flags ask for. `objects` reads service accounts, secrets, roles and bindings; `callouts` asks issuers and webhooks.
    pub(crate) fn new(
        options: &AuthOptions,
        features: &Features,
        objects: &crate::Objects,
        callouts: &Arc<Callouts>,
    ) -> Result<Self, AuthError> {
        let rbac = Arc::new(rbac::Rbac::new(objects.clone()));
        let configured = Arc::new(authorize::Authorizers::new(options, objects, &rbac, callouts)?);
        let modes = configured.modes();
        let authorizer: Arc<dyn Authorizer> = match options.node_isolation {
            Some(_) => Arc::new(crate::node_isolation::AgentAuthorizer { configured: configured.clone(), objects: objects.clone() }),
            None => configured.clone(),
        };
        let anonymous = options.anonymous_auth && !modes.always_allow;
        if options.anonymous_auth && !anonymous {
            tracing::warn!("anonymous requests are refused, as --authorization-mode=AlwaysAllow would let them do everything");
        }
        let accounts = Arc::new(service_account::ServiceAccounts::new(options, objects)?);
        let issuers = Arc::new(jwt::Issuers::new(options, callouts)?);
        let tokens = Arc::new(authenticate::Tokens::new(options, accounts.clone(), objects, issuers.clone(), callouts)?);
        let certificates_left = certificates_left();
        let chain = authenticate::Chain::new(options, tokens.clone(), authorizer.clone(), anonymous, features, &certificates_left)?;
        let chain = Arc::new(chain);
        Ok(Self {
            authenticator: chain.clone(),
            certificates_left,
            living: Some((issuers, configured, chain)),
            reviews: Arc::new(reviews::Reviewer { authorizer: authorizer.clone(), rbac: rbac.clone(), tokens, modes }),
            authorizer,
            tokens: accounts.clone(),
            accounts: Some(accounts),
            rbac: Some(rbac),
        })
    }

    /// Fetches the keys of issuers and follows configuration files from now on.
    pub fn start(&self, tasks: &base::Tasks) {
        if let Some((issuers, authorizers, chain)) = &self.living {
            chain.start(tasks);
            issuers.start(tasks);
            authorizers.start(tasks);
        }
    }

    /// `server` is the value of the label `apiserver_id_hash`.
    pub(crate) fn jwks_metrics(&self, server: &str) -> String {
        self.living.as_ref().map(|(issuers, ..)| issuers.jwks_metrics(server)).unwrap_or_default()
    }

    /// Must succeed before anybody is let in.
    pub async fn prepare(&self, tasks: &base::Tasks) -> Result<(), AuthError> {
        match &self.accounts {
            Some(accounts) => accounts.prepare(tasks).await,
            None => Ok(()),
        }
    }

    /// Runs once when the server is ready: default roles and bindings. `client` acts as `system:apiserver` of `system:masters`.
    pub async fn bootstrap(&self, client: &kube::Client, features: &Features, tasks: &base::Tasks) -> Result<(), AuthError> {
        if let Some(accounts) = self.accounts.clone() {
            let client = client.clone();
            tasks.spawn("apiserver-token-tracking", async move { accounts.used.keep(client).await });
        }
        match &self.rbac {
            Some(rbac) => rbac::bootstrap(client, rbac.objects(), features).await,
            None => Ok(()),
        }
    }
}

/// The flags name something that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct AuthError(pub String);
