//! `--config`: which settings of `oxikube up` apply to a disposable cluster.

use anyhow::Result;
use node_state::config::{self, Scope, Shape, Sources, Values};
use serde_json::Value;

use crate::error::Error;
use crate::spec::Spec;

/// These identify one node, or need the host.
const MANAGED: &str = "node-name node-ip node-external-ip service container-runtime-endpoint watchdog-device";
const SIMULATED: &str = "service-cidr pod-network-cidr service-dns-domain apiserver-cert-extra-sans kube-apiserver-arg \
    kube-controller-manager-arg kube-scheduler-arg KubeSchedulerConfiguration node-label node-taint disable v wait kubernetes-version";

pub fn is_in(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|known| known == name)
}

/// Merges the drop-ins of the file into its text, which is what a cluster keeps. Returns warnings about k3s' keys.
pub fn resolve_config(spec: &mut Spec) -> Result<Vec<String>> {
    let (Some(path), Some(text)) = (&spec.config, &mut spec.config_text) else { return Ok(Vec::new()) };
    let mut sources = Sources { text: text.clone(), path: Some(path.clone()), ..Sources::default() };
    sources.read_drop_ins(path)?;
    *text = to_yaml(&sources.values()?)?;
    Ok(sources.warnings()?)
}

pub fn load(spec: &Spec) -> Result<Values> {
    let in_file = || spec.config.as_deref().map(pki::files::read_required);
    let text = spec.config_text.clone().map(Ok).or_else(in_file).transpose()?.unwrap_or_default();
    let mut values = Sources { text, path: spec.config.clone(), ..Sources::default() }.values()?;
    if let Some(release) = spec.kubernetes_version {
        values.set(config::VERSION_KEY, release.to_string().into());
    }
    let is_real = spec.kind.is_real();
    match values.0.keys().find(|key| !applies(key, is_real)) {
        Some(key) => Err(Error::Setting { key: key.clone(), kind: if is_real { "real" } else { "simulated" } }.into()),
        None => Ok(values),
    }
}

fn applies(name: &str, is_real: bool) -> bool {
    match is_real {
        true => !is_in(MANAGED, name) && config::key(name).is_none_or(|key| key.scope != Scope::Join && key.shape != Shape::Path),
        false => is_in(SIMULATED, name),
    }
}

/// The text of a configuration file. Unlike `Sources::change`, this keeps join credentials.
pub fn to_yaml(values: &Values) -> Result<String> {
    let (settings, kinds): (serde_json::Map<_, _>, _) = values.0.clone().into_iter().partition(|(name, _)| config::key(name).is_some());
    let documents = std::iter::once(Value::Object(settings)).chain(kinds.into_values());
    let texts: Result<Vec<String>, String> = documents.map(|document| yaml::text(&document)).collect();
    Ok(texts.map_err(anyhow::Error::msg)?.join("---\n"))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn listed_keys_exist() {
        assert!(MANAGED.split_whitespace().chain(SIMULATED.split_whitespace()).all(|name| config::scope(name).is_some()));
    }

    #[test]
    fn settings_and_kinds_survive_a_round_trip() {
        let parse = |text: &str| Sources { text: text.into(), ..Sources::default() }.values().unwrap();
        let values = parse(
            "token: a.b\nnode-label: [a=b]\n---\napiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nmaxPods: 9\n",
        );
        assert_eq!(parse(&to_yaml(&values).unwrap()), values);
    }
}
