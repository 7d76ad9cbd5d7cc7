//! What a pod wants of a volume's SELinux label, and what two pods cannot both have. Pure.

use api::core::v1::{Container, SELinuxOptions};
use client::known::KnownPod;

/// How a pod uses a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Use {
    /// Its containers want different labels.
    Several,
    /// Empty parts are the node's defaults. `recursive`: each file is labelled, as ever.
    As { label: [String; 4], recursive: bool },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    property: &'static str,
    own: String,
    other: String,
}

fn label_of(options: &SELinuxOptions) -> [String; 4] {
    [&options.user, &options.role, &options.type_, &options.level].map(|part| part.clone().unwrap_or_default())
}

/// `labelled`: the volume can be mounted with a label.
pub fn use_of(pod: &KnownPod, volume: &str, labelled: bool) -> Use {
    let Some(spec) = &pod.spec else { return Use::As { label: Default::default(), recursive: true } };
    let own = |container: &Container| container.security_context.as_ref().and_then(|context| context.se_linux_options.clone());
    let of_pod = spec.security_context.as_ref().and_then(|context| context.se_linux_options.clone());
    let mounts = |container: &&Container| container.volume_mounts.iter().flatten().any(|mount| mount.name == volume);
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers).filter(mounts);
    let mut labels: Vec<_> =
        containers.filter_map(|container| own(container).or(of_pod.clone())).map(|options| label_of(&options)).collect();
    labels.dedup();
    if labels.len() > 1 {
        return Use::Several;
    }
    let policy = spec.security_context.as_ref().and_then(|context| context.se_linux_change_policy.as_deref());
    let recursive = !labelled || policy == Some("Recursive") || labels.is_empty();
    Use::As { label: if recursive { Default::default() } else { labels.remove(0) }, recursive }
}

pub fn between(one: &Use, other: &Use) -> Vec<Conflict> {
    let (Use::As { label, recursive }, Use::As { label: others, recursive: theirs }) = (one, other) else { return Vec::new() };
    let mut found = Vec::new();
    let policy = |recursive: bool| if recursive { "Recursive" } else { "MountOption" }.to_owned();
    if recursive != theirs {
        found.push(Conflict { property: "SELinuxChangePolicy", own: policy(*recursive), other: policy(*theirs) });
    }
    // The node fills in what is missing.
    if label.iter().zip(others).any(|(one, other)| one != other && !one.is_empty() && !other.is_empty()) {
        found.push(Conflict { property: "SELinuxLabel", own: label.join(":"), other: others.join(":") });
    }
    found
}

impl Conflict {
    pub fn turned(self) -> Self {
        Self { own: self.other, other: self.own, ..self }
    }

    pub fn reason(&self) -> &'static str {
        if self.property == "SELinuxLabel" { "SELinuxLabelConflict" } else { "SELinuxChangePolicyConflict" }
    }

    /// Pods that share a claim are in the same namespace, so the other one may be named.
    pub fn message(&self, other: &str) -> String {
        let Self { property, own, other: theirs } = self;
        format!(
            "{property} {own:?} conflicts with pod {other} that uses the same volume as this pod with {property} {theirs:?}. If both pods land on the same \
             node, only one of them may access the volume."
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(levels: &[Option<&str>], context: Value) -> KnownPod {
        let options = |level: &str| json!({"seLinuxOptions": {"level": level}});
        let container = |(at, level): (usize, &Option<&str>)| {
            json!({"name": at.to_string(), "securityContext": level.map(options),
            "volumeMounts": [{"name": "data", "mountPath": "/data"}]})
        };
        let containers: Vec<Value> = levels.iter().enumerate().map(container).collect();
        serde_json::from_value(json!({"spec": {"securityContext": context, "containers": containers}})).unwrap()
    }

    #[test]
    fn pods_that_cannot_share() {
        let check = |one: KnownPod, other: KnownPod, labelled: bool, wanted: &[&str]| {
            let found = between(&use_of(&one, "data", labelled), &use_of(&other, "data", labelled));
            assert_eq!(found.iter().map(Conflict::reason).collect::<Vec<_>>(), wanted);
        };
        let with = |level: &str| pod(&[Some(level)], json!({}));
        check(with("s0:c1"), with("s0:c2"), true, &["SELinuxLabelConflict"]);
        check(with("s0:c1"), with("s0:c2"), false, &[]);
        check(with("s0:c1"), with("s0:c1"), true, &[]);
        check(with("s0:c1"), pod(&[None], json!({"seLinuxOptions": {"type": "t"}})), true, &[]);
        let recursive = json!({"seLinuxOptions": {"level": "s0:c2"}, "seLinuxChangePolicy": "Recursive"});
        check(with("s0:c1"), pod(&[None], recursive), true, &["SELinuxChangePolicyConflict"]);
        assert_eq!(use_of(&pod(&[Some("a"), Some("b")], json!({})), "data", true), Use::Several);
    }

    #[test]
    fn words_of_upstream() {
        let conflict = Conflict { property: "SELinuxLabel", own: ":::s0:c1".into(), other: ":::s0:c2".into() };
        let text = "SELinuxLabel \":::s0:c2\" conflicts with pod b that uses the same volume as this pod with SELinuxLabel \":::s0:c1\". If both pods land on \
                    the same node, only one of them may access the volume.";
        assert_eq!(conflict.turned().message("b"), text);
    }
}
