//! Tokens that others issue: OpenID Connect by flags, and issuers of an AuthenticationConfiguration
//! (apiserver/plugin/pkg/authenticator/token/oidc). The server starts whether an issuer answers or not.

mod config;
mod distributed;
mod keys;
mod mapping;

use std::path::Path;
use std::sync::Arc;

use api::FieldErrors;
use base::clock;
use base::scrape::{Family, Kind, labels};
use parking_lot::{Mutex, RwLock};
use serde_json::Value;

use self::config::{Authenticator, ClaimRule, Configuration, Mappings, Property};
use self::distributed::Distributed;
use self::keys::Keys;
use self::mapping::Mapping;
use super::options::OidcOptions;
use super::{AuthError, AuthOptions, UserInfo};
use crate::callouts::{Callouts, Trust};
use crate::egress::Network;
use crate::metrics::hash_label;
use crate::options::file::{self, Living};

const FLAG: &str = "--authentication-config";
const VERSIONS: &[&str] = &["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1", "apiserver.config.k8s.io/v1alpha1"];
const METHODS: &[&str] = &["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512"];
/// So far clocks may differ (go-oidc).
const LEEWAY_SECONDS: f64 = 300.0;

struct Issuer {
    url: String,
    audiences: Vec<String>,
    methods: Vec<String>,
    keys: Arc<Keys>,
    mapping: Mapping,
    /// `None`: groups come from no claim.
    distributed: Option<Distributed>,
}

/// What one text says.
#[derive(Default)]
struct Said {
    issuers: Vec<Issuer>,
    anonymous: Option<config::Anonymous>,
}

/// All issuers. They may change while the server runs.
pub struct Issuers {
    said: RwLock<Arc<Said>>,
    file: Option<Living>,
    /// Issuers of this server's own tokens.
    own: Vec<String>,
    callouts: Arc<Callouts>,
    /// Those who fetch keys: of all, and of what is said now.
    tasks: Mutex<Option<(base::Tasks, base::Tasks)>>,
}

impl Issuers {
    pub fn new(options: &AuthOptions, callouts: &Arc<Callouts>) -> Result<Self, AuthError> {
        let own = options.service_account_issuer.clone();
        let path = options.authentication_config.as_deref().filter(|path| !path.as_os_str().is_empty());
        let by_flags = options.oidc.authenticator().map_err(AuthError)?;
        let (said, file) = match (path, by_flags) {
            (Some(_), Some(_)) => return Err(AuthError(format!("{FLAG} and --oidc-issuer-url are mutually exclusive"))),
            (Some(path), None) => {
                let file = Living::read(FLAG, path).map_err(AuthError)?;
                (Said::parse(&file.text, &own, callouts).map_err(|error| AuthError(file.wrong(&error)))?, Some(file))
            }
            (None, Some((authenticator, methods))) => {
                let configuration = Configuration { jwt: vec![authenticator], anonymous: None };
                let said =
                    Said::of(&configuration, &methods, &own, callouts).map_err(|error| AuthError(format!("--oidc-issuer-url: {error}")))?;
                (said, None)
            }
            (None, None) => (Said::default(), None),
        };
        Ok(Self { said: RwLock::new(Arc::new(said)), file, own, callouts: callouts.clone(), tasks: Mutex::default() })
    }

    /// Fetches keys, and takes changes of the file, from now on.
    pub fn start(self: &Arc<Self>, tasks: &base::Tasks) {
        *self.tasks.lock() = Some((tasks.clone(), tasks.child()));
        self.fetch();
        if let Some(mut file) = self.file.clone() {
            let issuers = self.clone();
            tasks.spawn("apiserver-authentication-config", async move {
                loop {
                    file.changed().await;
                    file.told(issuers.change(&file.text));
                }
            });
        }
    }

    fn change(&self, text: &str) -> Result<(), String> {
        *self.said.write() = Arc::new(Said::parse(text, &self.own, &self.callouts)?);
        if let Some((all, own)) = self.tasks.lock().as_mut() {
            own.stop();
            *own = all.child();
        }
        self.fetch();
        Ok(())
    }

    fn fetch(&self) {
        let Some((_, tasks)) = self.tasks.lock().clone() else { return };
        for issuer in &self.said.read().issuers {
            let keys = issuer.keys.clone();
            tasks.spawn("apiserver-issuer-keys", async move { keys.follow().await });
        }
    }

    /// The user of a token; `None`: it is nobody's here, or it is not good, which the log says.
    pub async fn user(&self, token: &str) -> Option<UserInfo> {
        let said = self.said.read().clone();
        if said.issuers.is_empty() {
            return None;
        }
        let claims = pki::jws::peek_claims(token)?;
        let issuer = said.issuers.iter().find(|issuer| issuer_of(&claims) == issuer.url)?;
        // What is said now has tasks of its own.
        let tasks = self.tasks.lock().as_ref().map(|(_, own)| own.clone())?;
        match issuer.user(token, &tasks).await {
            Ok(user) => Some(user),
            Err(cause) => {
                tracing::warn!(issuer = issuer.url, cause, "a token is refused");
                None
            }
        }
    }

    pub fn jwks_metrics(&self, server: &str) -> String {
        let family =
            |name, help| Family::new(&format!("apiserver_authentication_jwt_authenticator_jwks_fetch_last_{name}"), Kind::GAUGE, help);
        let mut times = family("timestamp_seconds", "Time of the last fetch of an issuer's keys, by result");
        let mut sets = family("key_set_info", "Hash of the key set that was fetched last");
        for issuer in &self.said.read().issuers {
            let (hash, fetches) = (hash_label(issuer.url.as_bytes()), issuer.keys.fetches());
            let with = |name: &str, value: &str| labels(&[("apiserver_id_hash", server), ("jwt_issuer_hash", &hash), (name, value)]);
            fetches.times.iter().for_each(|(result, time)| times.add(&with("result", result), time.as_second() as f64));
            fetches.hash.iter().for_each(|hash| sets.add(&with("hash", hash), 1.0));
        }
        let mut text = String::new();
        times.write(&mut text);
        sets.write(&mut text);
        text
    }

    /// Whether a request to this path needs no name; `None`: the file does not say.
    pub fn admits_anonymous(&self, path: &str) -> Option<bool> {
        let said = self.said.read();
        let anonymous = said.anonymous.as_ref()?;
        let is_named = anonymous.conditions.is_empty() || anonymous.conditions.iter().any(|condition| condition.path == path);
        Some(anonymous.enabled && is_named)
    }
}

impl Said {
    fn parse(text: &str, own: &[String], callouts: &Arc<Callouts>) -> Result<Self, String> {
        let configuration = file::parse(text, "AuthenticationConfiguration", VERSIONS)?;
        let methods: Vec<String> = METHODS.iter().map(|method| (*method).to_owned()).collect();
        Self::of(&configuration, &methods, own, callouts)
    }

    fn of(configuration: &Configuration, methods: &[String], own: &[String], callouts: &Arc<Callouts>) -> Result<Self, String> {
        let mut errors = FieldErrors::default();
        configuration.check(own, &mut errors);
        let mut issuers = Vec::new();
        for (index, authenticator) in configuration.jwt.iter().enumerate() {
            let Some(mapping) = authenticator.mapping(&api::Path::new("jwt").index(index), &mut errors) else { continue };
            let config::Issuer { url, discovery_url, certificate_authority, audiences, egress_selector_type, .. } = &authenticator.issuer;
            let trust = Trust::of(Some(certificate_authority.as_bytes()).filter(|pem| !pem.is_empty()));
            let network = match egress_selector_type.as_str() {
                "cluster" => Network::Cluster,
                "controlplane" => Network::ControlPlane,
                _ => Network::Direct,
            };
            let reach = keys::Reach(callouts.issuer_client(&trust, network));
            let distributed = mapping.groups_claim().map(|claim| Distributed {
                claim: claim.to_owned(),
                reach: reach.clone(),
                audiences: audiences.clone(),
                methods: methods.to_vec(),
                keys: Mutex::default(),
            });
            issuers.push(Issuer {
                url: url.clone(),
                audiences: audiences.clone(),
                methods: methods.to_vec(),
                keys: Arc::new(Keys::new(url, Some(discovery_url.as_str()).filter(|url| !url.is_empty()), reach)),
                mapping,
                distributed,
            });
        }
        if !errors.is_empty() {
            return Err(errors.0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "));
        }
        Ok(Self { issuers, anonymous: configuration.anonymous.clone() })
    }
}

impl Issuer {
    async fn user(&self, token: &str, tasks: &base::Tasks) -> Result<UserInfo, String> {
        let claims = self.keys.verify(token, &self.methods).await?;
        let mut claims: Value = serde_json::from_slice(&claims).map_err(|error| error.to_string())?;
        check(&claims, &self.audiences, clock::now().as_second() as f64)?;
        if let Some(distributed) = &self.distributed {
            distributed.expand(&mut claims, tasks).await?;
        }
        self.mapping.user(&claims)
    }
}

/// Google omits the scheme in some tokens. No other issuer may.
fn issuer_of(claims: &Value) -> &str {
    match claims["iss"].as_str().unwrap_or_default() {
        "accounts.google.com" => "https://accounts.google.com",
        issuer => issuer,
    }
}

/// Some issuers quote their timestamps, and Go's decoder accepts that.
fn timestamp(claim: &Value) -> Option<f64> {
    claim.as_f64().or_else(|| serde_json::from_str(claim.as_str()?).ok())
}

/// Time and audience.
fn check(claims: &Value, audiences: &[String], now: f64) -> Result<(), String> {
    if timestamp(&claims["exp"]).is_none_or(|end| now >= end) {
        return Err("it has expired".into());
    }
    if !claims["nbf"].is_null() && timestamp(&claims["nbf"]).is_none_or(|start| now + LEEWAY_SECONDS < start) {
        return Err("it is not valid yet: is the clock right?".into());
    }
    let is_ours = |value: &Value| value.as_str().is_some_and(|audience| audiences.iter().any(|ours| ours == audience));
    let is_for_us = claims["aud"].as_array().map_or_else(|| is_ours(&claims["aud"]), |list| list.iter().any(is_ours));
    if is_for_us { Ok(()) } else { Err(format!("it is for {}, expected one of {audiences:?}", claims["aud"])) }
}

impl OidcOptions {
    /// What the flags say, as the file would say it, with the methods that tokens may be signed by.
    fn authenticator(&self) -> Result<Option<(Authenticator, Vec<String>)>, String> {
        let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        let (url, client) = match (given(&self.oidc_issuer_url), given(&self.oidc_client_id)) {
            (None, None) => return Ok(None),
            (Some(url), Some(client)) => (url, client),
            _ => return Err("--oidc-issuer-url and --oidc-client-id must be specified together when any oidc flags are set".into()),
        };
        if let Some(unknown) = self.oidc_signing_algs.iter().find(|method| !METHODS.contains(&method.as_str())) {
            return Err(format!("--oidc-signing-algs={unknown} is not supported: use some of {}", METHODS.join(", ")));
        }
        let certificate_authority = match &self.oidc_ca_file {
            Some(path) if !path.as_os_str().is_empty() => file::read("--oidc-ca-file", Path::new(path))?,
            _ => String::new(),
        };
        let claim = self.oidc_username_claim.clone();
        let prefix = match given(&self.oidc_username_prefix).as_deref() {
            Some("-") => String::new(),
            Some(prefix) => prefix.to_owned(),
            // Others than emails are only known to the issuer.
            None if claim == "email" => String::new(),
            None => format!("{url}#"),
        };
        let groups = given(&self.oidc_groups_claim).map_or_else(Property::default, |claim| {
            let prefix = Some(self.oidc_groups_prefix.clone().unwrap_or_default());
            Property { claim, prefix, expression: String::new() }
        });
        let rule = |pair: &String| {
            let (claim, value) = pair.split_once('=').ok_or_else(|| format!("--oidc-required-claim={pair}: key=value is needed"))?;
            Ok::<_, String>(ClaimRule { claim: claim.into(), required_value: value.into(), ..ClaimRule::default() })
        };
        let username = Property { claim, prefix: Some(prefix), expression: String::new() };
        let authenticator = Authenticator {
            issuer: config::Issuer { url, audiences: vec![client], certificate_authority, ..config::Issuer::default() },
            claim_validation_rules: self.oidc_required_claim.iter().map(rule).collect::<Result<_, _>>()?,
            claim_mappings: Mappings { username, groups, ..Mappings::default() },
            user_validation_rules: Vec::new(),
        };
        Ok(Some((authenticator, self.oidc_signing_algs.clone())))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn time_and_audience_are_checked() {
        let seen = |claims: Value| super::check(&claims, &["a".into(), "b".into()], 1000.0).err().unwrap_or_default();
        let check = |claims: Value, expected: &str| {
            assert!(seen(claims.clone()).starts_with(expected) && seen(claims.clone()).is_empty() == expected.is_empty(), "{claims}")
        };
        check(json!({"exp": 1001, "aud": "a"}), "");
        check(json!({"exp": 1001.5, "aud": ["x", "b"], "nbf": 1200}), "");
        check(json!({"exp": 1000, "aud": "a"}), "it has expired");
        check(json!({"exp": "1001", "aud": "a", "nbf": "900"}), "");
        check(json!({"exp": "inf", "aud": "a"}), "it has expired");
        check(json!({"exp": 2000, "aud": "a", "nbf": "1301"}), "it is not valid yet");
        check(json!({"exp": 2000, "aud": "a", "nbf": "soon"}), "it is not valid yet");
        check(json!({"aud": "a"}), "it has expired");
        check(json!({"exp": 2000, "aud": "a", "nbf": 1301}), "it is not valid yet");
        check(json!({"exp": 2000, "aud": ["x"]}), "it is for [\"x\"]");
        check(json!({"exp": 2000}), "it is for null");
    }

    #[test]
    fn flags_say_the_same_as_a_file() {
        let options = |change: &dyn Fn(&mut OidcOptions)| {
            let mut options = OidcOptions {
                oidc_issuer_url: Some("https://i".into()),
                oidc_client_id: Some("k".into()),
                oidc_username_claim: "sub".into(),
                oidc_signing_algs: vec!["RS256".into()],
                ..OidcOptions::default()
            };
            change(&mut options);
            options.authenticator()
        };
        let prefix = |change: &dyn Fn(&mut OidcOptions)| options(change).unwrap().unwrap().0.claim_mappings.username.prefix.unwrap();
        assert_eq!(prefix(&|_| {}), "https://i#");
        assert_eq!(prefix(&|o| o.oidc_username_prefix = Some("-".into())), "");
        assert_eq!(prefix(&|o| o.oidc_username_prefix = Some("p:".into())), "p:");
        assert_eq!(prefix(&|o| o.oidc_username_claim = "email".into()), "");
        assert!(options(&|o| o.oidc_client_id = None).unwrap_err().contains("must be specified together"));
        assert!(options(&|o| o.oidc_signing_algs = vec!["HS256".into()]).unwrap_err().contains("is not supported"));
        assert!(options(&|o| o.oidc_required_claim = vec!["a".into()]).unwrap_err().contains("key=value"));
        assert!(OidcOptions::default().authenticator().unwrap().is_none());
    }
}
