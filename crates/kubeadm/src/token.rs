//! Bootstrap tokens: `id.secret` and the Secrets that make a cluster know them (staging/src/k8s.io/cluster-bootstrap/token).

pub mod command;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Result, ensure};
use api::core::v1::Secret;
use client::{Api, Client};
use codec::Codec;
use kube::api::PostParams;
use rand::Rng;
use serde_json::json;

use crate::config::types::BootstrapToken;

/// The group of tokens that nodes join with.
pub const JOINERS: &str = "system:bootstrappers:kubeadm:default-node-token";
/// What the Secrets are, and how they are called.
pub const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
const SECRET_PREFIX: &str = "bootstrap-token-";
const GROUP_PREFIX: &str = "system:bootstrappers:";
const ID_LENGTH: usize = 6;
const SECRET_LENGTH: usize = 16;
const USAGES: [&str; 2] = ["signing", "authentication"];

/// The id is public, the secret is not.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    pub id: String,
    pub secret: String,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.id, self.secret)
    }
}

/// A text that is no token; the text stays out of the message, because it may be one with a typing error.
#[derive(Clone, Copy, Debug)]
pub struct NoToken;

impl fmt::Display for NoToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a token is 6 letters or digits, a dot and 16 letters or digits, such as abcdef.0123456789abcdef")
    }
}

impl std::error::Error for NoToken {}

fn is_plain(part: &str, length: usize) -> bool {
    part.len() == length && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
}

pub fn is_id(text: &str) -> bool {
    is_plain(text, ID_LENGTH)
}

impl FromStr for Token {
    type Err = NoToken;

    fn from_str(text: &str) -> Result<Self, NoToken> {
        match text.trim().split_once('.') {
            Some((id, secret)) if is_id(id) && is_plain(secret, SECRET_LENGTH) => Ok(Self { id: id.into(), secret: secret.into() }),
            _ => Err(NoToken),
        }
    }
}

impl Token {
    pub fn random() -> Self {
        const LETTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";
        let mut random = rand::rng();
        let mut text = |length: usize| (0..length).map(|_| char::from(LETTERS[random.random_range(0..LETTERS.len())])).collect();
        Self { id: text(ID_LENGTH), secret: text(SECRET_LENGTH) }
    }
}

/// `sha256:` and the hash of the authority's public key: what `--discovery-token-ca-cert-hash` takes.
pub fn hash_of_authority(pem: &str) -> Result<String> {
    let authority = pki::Certificate::from_pem(pem).context("the cluster's CA")?;
    Ok(format!("sha256:{}", hex::encode(<sha2::Sha256 as sha2::Digest>::digest(&authority.public_der))))
}

pub fn check_usages(usages: &[String]) -> Result<(), String> {
    match usages.iter().find(|usage| !USAGES.contains(&usage.as_str())) {
        Some(other) => Err(format!("invalid bootstrap token usage string: {other}, valid usages are: signing, authentication")),
        None => Ok(()),
    }
}

pub fn check_groups(groups: &[String], usages: &[String]) -> Result<(), String> {
    if !groups.is_empty() && !usages.iter().any(|usage| usage == "authentication") {
        return Err("token groups cannot be specified unless --usages includes \"authentication\"".into());
    }
    let fits = |group: &String| {
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == ':' || c == '-';
        group
            .strip_prefix(GROUP_PREFIX)
            .is_some_and(|rest| rest.chars().all(plain) && rest.len() <= 256 && !rest.is_empty() && !rest.ends_with([':', '-']))
    };
    match groups.iter().find(|group| !fits(group)) {
        Some(other) => {
            Err(format!("bootstrap group {other:?} is invalid (must match \\Asystem:bootstrappers:[a-z0-9:-]{{0,255}}[a-z0-9]\\z)"))
        }
        None => Ok(()),
    }
}

pub fn secret_name(id: &str) -> String {
    format!("{SECRET_PREFIX}{id}")
}

/// Makes the cluster know the token, or know it as it is told now.
pub async fn register(client: &Client, token: &BootstrapToken) -> Result<()> {
    store(client, token, true).await
}

async fn store(client: &Client, token: &BootstrapToken, replaces: bool) -> Result<()> {
    let secret = to_secret(token, base::clock::now())?;
    let name = secret.metadata.name.clone().unwrap_or_default();
    let secrets = Api::<Secret>::namespaced(client.clone(), "kube-system");
    match secrets.create(&PostParams::default(), &secret).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => {
            ensure!(replaces, "a token with id {:?} already exists", token.token.parse::<Token>()?.id);
            secrets.replace(&name, &PostParams::default(), &secret).await.with_context(|| format!("replacing the Secret {name}"))?;
        }
        made => drop(made.context("creating a bootstrap token")?),
    }
    Ok(())
}

fn to_secret(token: &BootstrapToken, now: jiff::Timestamp) -> Result<Secret> {
    let known: Token = token.token.parse()?;
    let mut data = json!({ "token-id": known.id, "token-secret": known.secret });
    if !token.description.is_empty() {
        data["description"] = json!(token.description);
    }
    if !token.groups.is_empty() {
        data["auth-extra-groups"] = json!(token.groups.join(","));
    }
    for usage in &token.usages {
        data[format!("usage-bootstrap-{usage}")] = json!("true");
    }
    let end = match (&token.expires, token.ttl) {
        (Some(time), _) => Some(time.parse::<jiff::Timestamp>().with_context(|| format!("expires {time:?}"))?),
        // Zero is for ever.
        (None, Some(ttl)) if !ttl.0.is_zero() => Some(now.checked_add(ttl.0).context("the token's ttl is too long")?),
        _ => None,
    };
    if let Some(end) = end {
        data["expiration"] = json!(end.strftime("%Y-%m-%dT%H:%M:%SZ").to_string());
    }
    let metadata = json!({ "name": secret_name(&known.id), "namespace": "kube-system" });
    Ok(Secret::decode_value(&json!({ "metadata": metadata, "type": SECRET_TYPE, "stringData": data }))?)
}

/// The token that a Secret holds; `expires` is set, not `ttl`.
pub fn from_secret(secret: &Secret) -> Result<BootstrapToken> {
    let name = secret.metadata.name.as_deref().unwrap_or_default();
    let data: BTreeMap<&str, String> =
        secret.data.iter().flatten().map(|(key, value)| (key.as_str(), String::from_utf8_lossy(&value.0).into_owned())).collect();
    let word = |key: &str| data.get(key).cloned().unwrap_or_default();
    let token = Token { id: word("token-id"), secret: word("token-secret") };
    ensure!(token.to_string().parse::<Token>().is_ok(), "the Secret {name:?} holds no bootstrap token");
    ensure!(name == secret_name(&token.id), "bootstrap token name is not of the form '{SECRET_PREFIX}(token-id)', actual: {name:?}");
    let mut usages: Vec<String> = data
        .iter()
        .filter_map(|(key, value)| key.strip_prefix("usage-bootstrap-").filter(|_| value == "true"))
        .map(str::to_owned)
        .collect();
    usages.sort();
    Ok(BootstrapToken {
        token: token.to_string(),
        description: word("description"),
        ttl: None,
        expires: data.get("expiration").cloned(),
        usages,
        groups: word("auth-extra-groups").split(',').filter(|group| !group.is_empty()).map(str::to_owned).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::types::Span;

    #[test]
    fn tokens_are_read_as_they_are_written() {
        let token = Token::random();
        assert!(token.to_string().parse::<Token>().unwrap() == token);
        for wrong in ["", "abcdef", "abcdef.0123456789abcde", "ABCDEF.0123456789abcdef", "abcdef.0123456789abcdef0"] {
            assert!(wrong.parse::<Token>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_secret_holds_all_of_a_token() {
        let now = "2030-01-01T00:00:00Z".parse().unwrap();
        let mut token = BootstrapToken { token: "abcdef.0123456789abcdef".into(), description: "mine".into(), ..BootstrapToken::default() };
        token.fill();
        token.ttl = Some(Span::seconds(60));
        let mut secret = to_secret(&token, now).unwrap();
        assert_eq!(secret.metadata.name.as_deref(), Some("bootstrap-token-abcdef"));
        // As the server keeps it.
        let texts = secret.string_data.take().unwrap();
        secret.data = Some(texts.into_iter().map(|(key, text)| (key, api::ByteString(text.into_bytes()))).collect());
        let again = from_secret(&secret).unwrap();
        assert_eq!((again.token, again.description, again.groups), (token.token, token.description, token.groups));
        assert_eq!((again.expires.as_deref(), again.usages.len()), (Some("2030-01-01T00:01:00Z"), 2));
        secret.metadata.name = Some("bootstrap-token-other0".into());
        assert!(from_secret(&secret).is_err());
    }

    #[test]
    fn usages_and_groups() {
        let list = |words: &str| words.split(' ').map(str::to_owned).collect::<Vec<_>>();
        assert!(check_usages(&list("signing authentication")).is_ok());
        assert!(check_usages(&list("sign")).unwrap_err().contains("sign,"));
        assert!(check_groups(&list("system:bootstrappers:x"), &list("authentication")).is_ok());
        assert!(check_groups(&list("system:bootstrappers:x"), &list("signing")).is_err());
        assert!(check_groups(&list("admins"), &list("authentication")).unwrap_err().contains("\"admins\""));
    }

    #[tokio::test]
    async fn a_new_token_takes_the_place_of_none() {
        let answers = tower::service_fn(|request: http::Request<kube::client::Body>| {
            assert_eq!(request.method(), "POST");
            let answer = json!({ "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "AlreadyExists", "code": 409 });
            std::future::ready(http::Response::builder().status(409).body(kube::client::Body::from(answer.to_string().into_bytes())))
        });
        let token = BootstrapToken { token: "abcdef.0123456789abcdef".into(), ..BootstrapToken::default() };
        let error = store(&Client::new(answers, "default"), &token, false).await.unwrap_err();
        assert_eq!(error.to_string(), "a token with id \"abcdef\" already exists");
    }
}
