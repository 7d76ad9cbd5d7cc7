//! Checks changed encryption settings against the stored objects and against the other control planes, before they are used.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use apiserver::Stored;
use node_state::Installation;
use node_state::config::Sources;
use node_state::installation::encryption::provider_config;
use serde_json::Value;
use store::{Kv, KvError};

use crate::components;

/// Fails if the settings of `node` cannot decrypt an object in `kv`. Objects under a KMS plugin are checked when the API server starts.
pub async fn can_read(node: &Installation, kv: &dyn Kv) -> Result<()> {
    if !components::apiserver(node)?.require_decryptable {
        return Ok(());
    }
    let mut sampled = BTreeSet::new();
    crate::stored_objects::for_each(node, kv, |inspector, object| {
        // One unencrypted object stands for its siblings: they all need the identity provider.
        let parent = &object.key[..object.key.iter().rposition(|byte| *byte == b'/').unwrap_or_default()];
        if (object.value.starts_with(b"k8s:enc:") || sampled.insert(parent.to_vec()))
            && let Stored::Undecodable(cause) = inspector.inspect(&object.key, &object.value)
            && cause.contains("encrypted")
        {
            bail!("the new encryption settings cannot read the stored object {}: {cause}", object.key.escape_ascii());
        }
        Ok(())
    })
    .await
}

/// [`can_read`] through the running daemon. If that does not serve its datastore, the API server's own check at startup remains.
pub async fn can_read_running(node: &Installation) -> Result<()> {
    let tasks = base::Tasks::new();
    let _stop = tasks.token().drop_guard();
    let kv = crate::etcd_config::connect_local(&node.layout, &tasks)?;
    can_read(node, &kv).await.or_else(|error| if error.is::<KvError>() { Ok(()) } else { Err(error) })
}

/// Whether `next` encrypts with a key that control planes which still run with `previous` do not have.
pub fn writes_with_new_key(next: &Sources, previous: &Sources) -> Result<bool> {
    let text = |sources: &Sources| anyhow::Ok(provider_config(&sources.config()?).map(|path| sources.file(path)).transpose()?);
    let (Some(next), Some(previous)) = (text(next)?, text(previous)?) else { return Ok(false) };
    let known = keys(&yaml::value(&previous)?).concat();
    Ok(keys(&yaml::value(&next)?).iter().filter_map(|keys| keys.first()).any(|key| !known.contains(key)))
}

/// For each rule, its providers and their keys in order.
fn keys(configuration: &Value) -> Vec<Vec<(String, Value)>> {
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let of_rule = |rule: Value| {
        let mut keys = Vec::new();
        for (name, provider) in items(&rule["providers"]).iter().filter_map(Value::as_object).flatten() {
            let own = provider.get("keys").map_or_else(|| vec![provider["name"].clone()], items);
            keys.extend(own.into_iter().map(|key| (name.clone(), key)));
        }
        keys
    };
    items(&configuration["resources"]).into_iter().map(of_rule).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_must_be_distributed_before_it_encrypts() {
        let with = |keys: &str| Sources {
            text: "kube-apiserver-arg: encryption-provider-config=/e".into(),
            files: [("/e".into(), format!("resources: [{{providers: [{{aesgcm: {{keys: [{keys}]}}}}, {{identity: {{}}}}]}}]"))].into(),
            ..Sources::default()
        };
        for (previous, next, expected) in
            [("a", "a, b", false), ("a, b", "b, a", false), ("b, a", "b", false), ("a", "b, a", true), ("a", "b", true)]
        {
            assert_eq!(writes_with_new_key(&with(next), &with(previous)).unwrap(), expected, "{previous} -> {next}");
        }
    }
}
