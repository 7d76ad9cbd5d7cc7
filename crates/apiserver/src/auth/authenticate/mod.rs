//! Who a request comes from: in-process callers, the front proxy, client certificates, bearer tokens, nobody; then impersonation.
//! The order is upstream's (pkg/kubeapiserver/authenticator/config.go).

mod bootstrap_token;
mod certificate;
mod front_proxy;
mod impersonation;
mod token_file;
mod webhook;
mod websocket_token;

use std::sync::Arc;

use api::StatusError;
use api::features::{Features, Gate};
use base::Boxed;
use base::clock;
use hashbrown::HashMap;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use http::request::Parts;
use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;

use super::identity::{ANONYMOUS, UNAUTHENTICATED, mark_authenticated, service_account_groups, split_service_account};
use super::jwt::Issuers;
use super::service_account::ServiceAccounts;
use super::{Attributes, AuthError, AuthOptions, Authenticator, Authorizer, Other, PeerCertificates, UserInfo};
use crate::Objects;
use crate::callouts::Callouts;
use bootstrap_token::BootstrapTokens;
use certificate::Certificates;
use front_proxy::FrontProxy;
use token_file::TokenFile;
use webhook::TokenWebhook;

/// How long a token that was found good is believed without looking again (upstream: 10 s in config.go).
const TOKEN_CACHE_MS: i64 = 10_000;
const TOKEN_CACHE_SIZE: usize = 4096;

type NameAndGroups = (String, Vec<String>);

/// Everything that makes users of requests.
pub struct Chain {
    front_proxy: Option<Arc<FrontProxy>>,
    certificates: Option<Arc<Certificates>>,
    tokens: Arc<Tokens>,
    anonymous: Option<Arc<UserInfo>>,
    authorizer: Arc<dyn Authorizer>,
    /// Whether rights to act as others for some requests only count.
    narrowly: bool,
    in_process: Mutex<HashMap<NameAndGroups, Arc<UserInfo>>>,
}

impl Chain {
    pub fn new(
        options: &AuthOptions,
        tokens: Arc<Tokens>,
        authorizer: Arc<dyn Authorizer>,
        anonymous: bool,
        features: &Features,
        certificates_left: &Histogram,
    ) -> Result<Self, AuthError> {
        let nobody = UserInfo { name: ANONYMOUS.into(), groups: vec![UNAUTHENTICATED.into()], ..UserInfo::default() };
        let reads_uid = features.has(Gate::AllowParsingUserUIDFromCertAuth);
        let certificates =
            options.client_ca_file.as_deref().map(|file| Certificates::new(file, certificates_left.clone(), reads_uid)).transpose()?;
        Ok(Self {
            front_proxy: FrontProxy::new(options)?.map(Arc::new),
            certificates: certificates.map(Arc::new),
            tokens,
            anonymous: anonymous.then(|| Arc::new(nobody)),
            authorizer,
            narrowly: features.has(Gate::ConstrainedImpersonation),
            in_process: Mutex::default(),
        })
    }

    pub fn start(&self, tasks: &base::Tasks) {
        if let Some(certificates) = &self.certificates {
            certificates.start(tasks);
        }
        if let Some(proxy) = &self.front_proxy {
            proxy.start(tasks);
        }
    }

    async fn identify(&self, parts: &mut Parts) -> Result<Arc<UserInfo>, StatusError> {
        if let Some(user) = parts.extensions.get::<client::InProcessUser>() {
            return Ok(self.in_process_user(user));
        }
        let mut is_refused = false;
        if let Some(peer) = parts.extensions.get::<PeerCertificates>()
            && !peer.0.is_empty()
        {
            if let Some(user) = self.front_proxy.as_ref().and_then(|proxy| proxy.user(peer, &parts.headers)) {
                return Ok(Arc::new(user));
            }
            if let Some(user) = self.certificates.as_ref().and_then(|certificates| certificates.user(peer)) {
                return Ok(user);
            }
            is_refused = self.certificates.is_some();
        }
        if let Some(token) = bearer_token(&parts.headers) {
            return self.tokens.user(token).await.ok_or_else(StatusError::unauthorized);
        }
        if let Some(token) = websocket_token::take(&mut parts.headers)? {
            return self.tokens.user(&token).await.ok_or_else(StatusError::unauthorized);
        }
        // An expired or foreign certificate makes nobody anonymous: clients fetch new credentials on 401 only.
        if is_refused {
            return Err(StatusError::unauthorized());
        }
        // The configuration file knows better than the flag, but nobody without a name gets what AlwaysAllow gives.
        let is_admitted = self.tokens.issuers.admits_anonymous(parts.uri.path()).unwrap_or(true);
        self.anonymous.clone().filter(|_| is_admitted).ok_or_else(StatusError::unauthorized)
    }

    fn in_process_user(&self, user: &client::InProcessUser) -> Arc<UserInfo> {
        let key = (user.name.clone(), user.groups.clone());
        let mut known = self.in_process.lock();
        if known.len() > TOKEN_CACHE_SIZE {
            known.clear();
        }
        known
            .entry(key)
            .or_insert_with(|| {
                let mut info = UserInfo { name: user.name.clone(), groups: user.groups.clone(), ..UserInfo::default() };
                if let Some((namespace, _)) = split_service_account(&user.name).filter(|_| user.groups.is_empty()) {
                    info.groups = service_account_groups(namespace);
                }
                mark_authenticated(&mut info);
                Arc::new(info)
            })
            .clone()
    }
}

impl Authenticator for Chain {
    fn authenticate<'a>(&'a self, parts: &'a mut Parts) -> Boxed<'a, Result<Arc<UserInfo>, StatusError>> {
        Box::pin(async move {
            let user = self.identify(parts).await;
            if let Some(proxy) = &self.front_proxy {
                proxy.remove_headers(&mut parts.headers);
            }
            user
        })
    }

    fn impersonate<'a>(&'a self, parts: &'a Parts, asked: &'a Attributes<'_>) -> Boxed<'a, Result<Option<Other>, StatusError>> {
        Box::pin(async move {
            let Some(wanted) = impersonation::wanted(&parts.headers)? else { return Ok(None) };
            let (user, by) = wanted.apply(asked, self.authorizer.as_ref(), self.narrowly).await?;
            Ok(Some(Other { user: Arc::new(user), by }))
        })
    }
}

/// The token of an `Authorization: Bearer` header; the scheme in any case.
fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(AUTHORIZATION)?.to_str().ok()?.trim();
    let (scheme, token) = value.split_once(' ')?;
    let token = token.trim();
    (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then_some(token)
}

struct Cached {
    user: Arc<UserInfo>,
    until_ms: i64,
}

/// Everything that knows bearer tokens.
pub struct Tokens {
    file: Option<TokenFile>,
    pub accounts: Arc<ServiceAccounts>,
    bootstrap: Option<BootstrapTokens>,
    issuers: Arc<Issuers>,
    webhook: Option<TokenWebhook>,
    known: Mutex<HashMap<String, Cached>>,
}

impl Tokens {
    pub fn new(
        options: &AuthOptions,
        accounts: Arc<ServiceAccounts>,
        objects: &Objects,
        issuers: Arc<Issuers>,
        callouts: &Callouts,
    ) -> Result<Self, AuthError> {
        Ok(Self {
            file: options.token_auth_file.as_deref().map(TokenFile::read).transpose()?,
            accounts,
            bootstrap: options.enable_bootstrap_token_auth.then(|| BootstrapTokens::new(objects.clone())),
            issuers,
            webhook: TokenWebhook::new(options, callouts)?,
            known: Mutex::default(),
        })
    }

    /// The user of a token that is meant for this API; in `system:authenticated`.
    pub async fn user(&self, token: &str) -> Option<Arc<UserInfo>> {
        let now = clock::unix_ms();
        if let Some(cached) = self.known.lock().get(token)
            && now < cached.until_ms
        {
            return Some(cached.user.clone());
        }
        let (user, _) = self.review(token, &[]).await?;
        let mut known = self.known.lock();
        if known.len() >= TOKEN_CACHE_SIZE {
            known.retain(|_, cached| now < cached.until_ms);
            if known.len() >= TOKEN_CACHE_SIZE {
                known.clear();
            }
        }
        let user = Arc::new(user);
        known.insert(token.to_owned(), Cached { user: user.clone(), until_ms: now + TOKEN_CACHE_MS });
        Some(user)
    }

    /// The user of a token and the audiences, of those asked for (none: the API's own), that it is good for.
    pub async fn review(&self, token: &str, audiences: &[String]) -> Option<(UserInfo, Vec<String>)> {
        self.accounts.look_for_key_of(token).await;
        let ours: &[String] = if audiences.is_empty() { self.accounts.audiences() } else { audiences };
        // Tokens without audiences of their own are for the API only.
        let plain = || ours.iter().filter(|a| self.accounts.audiences().contains(a)).cloned().collect::<Vec<_>>();
        let (mut user, good_for) = if let Some(user) = self.file.as_ref().and_then(|file| file.user(token)) {
            (user, plain())
        } else if let Some(found) = self.accounts.verify(token, ours) {
            found
        } else if let Some(user) = self.bootstrap.as_ref().and_then(|bootstrap| bootstrap.user(token)) {
            (user, plain())
        } else if let Some(user) = self.issuers.user(token).await {
            (user, plain())
        } else {
            let (user, found) = self.webhook.as_ref()?.user(token, ours).await?;
            // A server that does not know audiences speaks of the API's own.
            let good_for = if found.is_empty() { plain() } else { ours.iter().filter(|a| found.contains(a)).cloned().collect() };
            (user, good_for)
        };
        if good_for.is_empty() && !ours.is_empty() {
            return None;
        }
        mark_authenticated(&mut user);
        Some((user, good_for))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bearer_tokens_are_found() {
        let check = |value: &str, expected: Option<&str>| {
            let mut headers = HeaderMap::new();
            headers.insert(AUTHORIZATION, value.parse().unwrap());
            assert_eq!(bearer_token(&headers), expected, "{value}");
        };
        check("Bearer abc", Some("abc"));
        check("bearer   abc ", Some("abc"));
        check("Basic abc", None);
        check("Bearer ", None);
        check("Bearer", None);
    }
}
