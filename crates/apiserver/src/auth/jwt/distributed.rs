//! Groups that a token only points to (OpenID Connect Core, 5.6.2): another server tells them by a token of its own. As in upstream this is for the
//! one claim that groups come from, where the token itself does not have it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::clock;
use hashbrown::HashMap;
use http::HeaderValue;
use parking_lot::Mutex;
use pki::jws;
use serde::Deserialize;
use serde_json::Value;

use super::keys::{Keys, Reach};

const LIMIT: Duration = Duration::from_secs(30);
/// There are few who tell groups: an endless number of them is a mistake.
const MOST_ISSUERS: usize = 32;

/// A member of `_claim_sources`. One with a `JWT` instead is an aggregated claim, which upstream does not read either.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Source {
    endpoint: String,
    access_token: String,
}

pub struct Distributed {
    pub claim: String,
    pub reach: Reach,
    pub audiences: Vec<String>,
    pub methods: Vec<String>,
    /// By issuer.
    pub keys: Mutex<HashMap<String, Arc<Keys>>>,
}

/// Where the claim is to be had. `None`: here, or nowhere.
fn source(claims: &Value, claim: &str) -> Result<Option<Source>, String> {
    let Some(names) = claims.get("_claim_names").filter(|_| claims.get(claim).is_none()) else { return Ok(None) };
    let names = BTreeMap::<String, String>::deserialize(names).map_err(|error| format!("_claim_names: {error}"))?;
    let sources = claims.get("_claim_sources").ok_or("there are _claim_names without _claim_sources")?;
    let mut sources = BTreeMap::<String, Source>::deserialize(sources).map_err(|error| format!("_claim_sources: {error}"))?;
    let Some(name) = names.get(claim) else { return Ok(None) };
    let source = sources.remove(name).ok_or_else(|| format!("_claim_names has the source {name:?}, and _claim_sources does not"))?;
    Ok(Some(source).filter(|source| !source.endpoint.is_empty()))
}

impl Distributed {
    /// Puts the claim among the others, if it is elsewhere.
    pub async fn expand(&self, claims: &mut Value, tasks: &base::Tasks) -> Result<(), String> {
        let Some(source) = source(claims, &self.claim)? else { return Ok(()) };
        let failed = |cause: String| format!("the claim {:?} of {}: {cause}", self.claim, source.endpoint);
        claims[&self.claim] = self.ask(&source, tasks).await.map_err(failed)?;
        Ok(())
    }

    async fn ask(&self, source: &Source, tasks: &base::Tasks) -> Result<Value, String> {
        let authorization = (!source.access_token.is_empty())
            .then(|| HeaderValue::from_str(&format!("Bearer {}", source.access_token)))
            .transpose()
            .map_err(|_| "the access token has characters that are invalid in a header".to_owned())?;
        let answer = self.reach.get(&source.endpoint, authorization, LIMIT).await?;
        let token = std::str::from_utf8(&answer).map_err(|_| "the response is not a token")?.trim();
        let issuer = super::issuer_of(&jws::peek_claims(token).ok_or("the response is not a token")?).to_owned();
        let verified = self.keys_of(&issuer, tasks)?.verify(token, &self.methods).await?;
        let mut told: Value = serde_json::from_slice(&verified).map_err(|error| error.to_string())?;
        super::check(&told, &self.audiences, clock::now().as_second() as f64)?;
        told.get_mut(&self.claim).map(Value::take).ok_or_else(|| "the response does not have it".into())
    }

    /// Fetched from now on.
    fn keys_of(&self, issuer: &str, tasks: &base::Tasks) -> Result<Arc<Keys>, String> {
        let mut known = self.keys.lock();
        if let Some(keys) = known.get(issuer) {
            return Ok(keys.clone());
        }
        if known.len() >= MOST_ISSUERS {
            return Err(format!("{issuer} is one issuer too many"));
        }
        let keys = Arc::new(Keys::new(issuer, None, self.reach.clone()));
        known.insert(issuer.to_owned(), keys.clone());
        let followed = keys.clone();
        tasks.spawn("apiserver-issuer-keys", async move { followed.follow().await });
        Ok(keys)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_say_where_others_are() {
        let check = |claims: Value, expected: Result<&str, &str>| match (source(&claims, "groups"), expected) {
            (Ok(found), Ok(endpoint)) => assert_eq!(found.unwrap_or_default().endpoint, endpoint, "{claims}"),
            (Err(cause), Err(expected)) => assert!(cause.contains(expected), "{claims}: {cause}"),
            (found, _) => panic!("{claims}: {:?}", found.map(|source| source.unwrap_or_default().endpoint)),
        };
        let names = json!({"groups": "a"});
        check(json!({}), Ok(""));
        check(json!({"groups": [], "_claim_names": names, "_claim_sources": {"a": {"endpoint": "https://x"}}}), Ok(""));
        check(json!({"_claim_names": names, "_claim_sources": {"a": {"endpoint": "https://x"}}}), Ok("https://x"));
        check(json!({"_claim_names": names, "_claim_sources": {"a": {"JWT": "x.y.z"}}}), Ok(""));
        check(json!({"_claim_names": {"other": "a"}, "_claim_sources": {}}), Ok(""));
        check(json!({"_claim_names": names}), Err("without _claim_sources"));
        check(json!({"_claim_names": names, "_claim_sources": {}}), Err("has the source \"a\""));
        check(json!({"_claim_names": 5, "_claim_sources": {}}), Err("_claim_names: "));
        check(json!({"_claim_names": names, "_claim_sources": {"a": 5}}), Err("_claim_sources: "));
    }
}
