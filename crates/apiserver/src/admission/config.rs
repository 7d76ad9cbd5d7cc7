//! `--admission-control-config-file`: what plugins are told that no flag says (apiserver/pkg/admission/config.go).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use api::features::Features;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::manifests::{self, Manifests};
use super::{
    AdmissionError, AdmissionOptions, event_rate_limit, image_policy, node_selector, pod_security, resource_quota, toleration_restriction,
};
use crate::callouts::Logins;
use crate::options::file;

const FLAG: &str = "--admission-control-config-file";

#[derive(Default)]
pub struct Configuration {
    pub pod_security: pod_security::Configuration,
    pub event_rate_limit: event_rate_limit::Configuration,
    /// By namespace.
    pub node_selectors: BTreeMap<String, String>,
    pub tolerations: toleration_restriction::Configuration,
    pub quota: resource_quota::Configuration,
    pub images: Option<image_policy::Configuration>,
    /// Who we are to webhooks.
    pub mutating: Logins,
    pub validating: Logins,
    pub manifests: manifests::ByPlugin,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    plugins: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    /// Of the file that holds its configuration, from the folder of this one.
    #[serde(default)]
    path: String,
    configuration: Option<Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeSelectors {
    #[serde(rename = "podNodeSelectorPluginConfig")]
    selectors: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Images {
    #[serde(rename = "imagePolicy")]
    policy: image_policy::Configuration,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoFields {}

fn versioned<T: DeserializeOwned>(value: Value, kind: &str, group: &str, versions: &[&str]) -> Result<T, String> {
    let versions: Vec<String> = versions.iter().map(|version| format!("{group}/{version}")).collect();
    file::of_kind(value, kind, &versions.iter().map(String::as_str).collect::<Vec<_>>())
}

fn logins(value: Value) -> Result<Logins, String> {
    let kind = if value["kind"] == "WebhookAdmission" { "WebhookAdmission" } else { "WebhookAdmissionConfiguration" };
    let said: Value = versioned(value, kind, "apiserver.config.k8s.io", &["v1", "v1alpha1"])?;
    if let Some(other) = said.as_object().and_then(|all| all.keys().find(|name| *name != "kubeConfigFile")) {
        return Err(format!("{other} is not supported"));
    }
    said["kubeConfigFile"].as_str().filter(|path| !path.is_empty()).map_or(Ok(Logins::default()), |path| Logins::of_file(Path::new(path)))
}

impl Configuration {
    pub fn load(options: &AdmissionOptions, features: &Features) -> Result<Self, AdmissionError> {
        let Some(path) = &options.admission_control_config_file else { return Ok(Self::default()) };
        Self::read(path, features).map_err(AdmissionError)
    }

    fn read(path: &Path, features: &Features) -> Result<Self, String> {
        let versions = ["apiserver.config.k8s.io/v1", "apiserver.k8s.io/v1alpha1"];
        let document: Document = file::load(FLAG, path, "AdmissionConfiguration", &versions)?;
        let mut configuration = Self::default();
        let mut seen: Vec<String> = Vec::new();
        for entry in document.plugins {
            let wrong = |error: String| format!("{FLAG}: {}: {}: {error}", path.display(), entry.name);
            if seen.contains(&entry.name) {
                return Err(wrong("it is configured twice".into()));
            }
            seen.push(entry.name.clone());
            let mut value = if entry.path.is_empty() {
                entry.configuration.unwrap_or_default()
            } else {
                let own = path.parent().unwrap_or(Path::new("")).join(&entry.path);
                yaml::value(&file::read(FLAG, &own)?).map_err(|error| wrong(error.to_string()))?
            };
            // An entry that says nothing is how defaults are asked for.
            if !value.is_null() {
                configuration.take_manifests(&entry.name, &mut value, features).map_err(wrong)?;
                configuration.take(&entry.name, value).map_err(wrong)?;
            }
        }
        Ok(configuration)
    }

    pub fn manifests_of(&self, plugin: &str) -> Arc<Manifests> {
        self.manifests.get(plugin).cloned().unwrap_or_default()
    }

    /// Removes `staticManifestsDir` from the configuration of a plugin that supports it, and loads the directory.
    fn take_manifests(&mut self, plugin: &str, value: &mut Value, features: &Features) -> Result<(), String> {
        let kinds: &[&str] = match plugin {
            "MutatingAdmissionWebhook" => &["MutatingWebhookConfiguration"],
            "ValidatingAdmissionWebhook" => &["ValidatingWebhookConfiguration"],
            "MutatingAdmissionPolicy" => &["MutatingAdmissionPolicy", "MutatingAdmissionPolicyBinding"],
            "ValidatingAdmissionPolicy" => &["ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"],
            _ => return Ok(()),
        };
        let directory = value.as_object_mut().and_then(|fields| fields.remove("staticManifestsDir")).unwrap_or_default();
        let directory: Option<String> = serde_json::from_value(directory).map_err(|error| format!("staticManifestsDir: {error}"))?;
        if let Some(directory) = directory.filter(|directory| !directory.is_empty()) {
            let manifests = Manifests::load(directory.into(), kinds, features).map_err(|error| error.to_string())?;
            self.manifests.insert(plugin.into(), Arc::new(manifests));
        }
        Ok(())
    }

    fn take(&mut self, name: &str, value: Value) -> Result<(), String> {
        match name {
            "PodSecurity" => {
                let versions = ["v1", "v1beta1", "v1alpha1"];
                self.pod_security = versioned(value, "PodSecurityConfiguration", "pod-security.admission.config.k8s.io", &versions)?;
                self.pod_security.check()
            }
            "EventRateLimit" => {
                self.event_rate_limit = versioned(value, "Configuration", "eventratelimit.admission.k8s.io", &["v1alpha1"])?;
                self.event_rate_limit.check()
            }
            "PodTolerationRestriction" => {
                self.tolerations = versioned(value, "Configuration", "podtolerationrestriction.admission.k8s.io", &["v1alpha1"])?;
                Ok(())
            }
            "PodNodeSelector" => {
                let said: NodeSelectors = serde_json::from_value(value).map_err(|error| error.to_string())?;
                said.selectors.values().try_for_each(|text| node_selector::parse(text).map(drop))?;
                self.node_selectors = said.selectors;
                Ok(())
            }
            "ImagePolicyWebhook" => {
                let said: Images = serde_json::from_value(value).map_err(|error| error.to_string())?;
                said.policy.check()?;
                self.images = Some(said.policy);
                Ok(())
            }
            "ResourceQuota" => {
                // The first group is upstream's older name of the second.
                let versions = ["resourcequota.admission.k8s.io/v1", "apiserver.config.k8s.io/v1"];
                self.quota = file::of_kind(value, "ResourceQuotaConfiguration", &versions)?;
                Ok(())
            }
            "MutatingAdmissionWebhook" => logins(value).map(|logins| self.mutating = logins),
            "ValidatingAdmissionWebhook" => logins(value).map(|logins| self.validating = logins),
            "MutatingAdmissionPolicy" | "ValidatingAdmissionPolicy" => {
                versioned::<NoFields>(value, &format!("{name}Configuration"), "apiserver.config.k8s.io", &["v1"]).map(drop)
            }
            // Believing that its rules hold would be worse than not starting.
            _ => Err("this plugin takes no configuration here".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_checked() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("admission.yaml");
        std::fs::write(folder.path().join("selectors.yaml"), "podNodeSelectorPluginConfig: {clusterDefaultNodeSelector: a=b}\n").unwrap();
        let check = |plugins: &str, expected: Result<(), &str>| {
            let text = format!("apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\nplugins: [{plugins}]\n");
            std::fs::write(&path, text).unwrap();
            match (Configuration::read(&path, &Features::default()), expected) {
                (Ok(_), Ok(())) => {}
                (Err(error), Err(cause)) => assert!(error.contains(cause) && error.starts_with(FLAG), "{plugins}: {error}"),
                (seen, _) => panic!("{plugins}: {:?}", seen.err()),
            }
        };
        let security = |rest: &str| {
            let head = "apiVersion: pod-security.admission.config.k8s.io/v1, kind: PodSecurityConfiguration";
            format!("{{name: PodSecurity, configuration: {{{head}, {rest}}}}}")
        };
        check("", Ok(()));
        check("{name: PodSecurity}", Ok(()));
        check(&security("defaults: {enforce: baseline, enforce-version: v1.30}, exemptions: {namespaces: [kube-system]}"), Ok(()));
        check(&security("defaults: {enforce: lax}"), Err("PodSecurity: defaults.enforce: Invalid value: \"lax\""));
        check(&security("defaults: {force: baseline}"), Err("defaults.force: Forbidden: unknown field"));
        check("{name: PodNodeSelector, path: selectors.yaml}", Ok(()));
        check("{name: PodNodeSelector, path: none.yaml}", Err("none.yaml"));
        check("{name: LimitRanger, configuration: {a: 1}}", Err("takes no configuration here"));
        let webhooks = |rest: &str| {
            let head = "apiVersion: apiserver.config.k8s.io/v1, kind: WebhookAdmissionConfiguration";
            format!("{{name: ValidatingAdmissionWebhook, configuration: {{{head}, {rest}}}}}")
        };
        std::fs::write(folder.path().join("users"), "users: [{name: '*', user: {token: a}}]").unwrap();
        check(&webhooks(&format!("kubeConfigFile: {}/users", folder.path().display())), Ok(()));
        check(&webhooks("kubeConfigFile: /none.yaml"), Err("/none.yaml"));
        check(&webhooks("staticManifestsDir: /a"), Err("requires the ManifestBasedAdmissionControlConfig feature gate"));
        check("{name: PodSecurity}, {name: PodSecurity}", Err("configured twice"));
    }
}
