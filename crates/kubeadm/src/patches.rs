//! `--patches`: a folder of files that change what kubeadm makes, named `target[suffix][+patchtype].extension` (cmd/kubeadm/app/util/patches).

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use serde_json::Value;

use crate::config::documents::split;
use crate::text::say;

/// What can be patched, with the type that says how a strategic patch merges its lists. The kubelet's configuration has none: its lists are replaced.
const TARGETS: [(&str, Option<&str>); 7] = [
    ("kube-apiserver", POD),
    ("kube-controller-manager", POD),
    ("kube-scheduler", POD),
    ("etcd", POD),
    (KUBELET, None),
    (DNS, Some("io.k8s.api.apps.v1.Deployment")),
    (PROXY, Some("io.k8s.api.apps.v1.DaemonSet")),
];
const POD: Option<&str> = Some("io.k8s.api.core.v1.Pod");
pub const KUBELET: &str = "kubeletconfiguration";
pub const DNS: &str = "corednsdeployment";
pub const PROXY: &str = "kubeproxydaemonset";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Strategic,
    Merge,
    Json,
}

#[derive(Clone, Debug)]
struct Patch {
    target: &'static str,
    kind: Kind,
    value: Value,
    file: String,
}

/// All of a folder, in the order of their names.
#[derive(Clone, Debug, Default)]
pub struct Patches(Vec<Patch>);

/// `None` for a file that is no patch.
fn parse_name(name: &str) -> Result<Option<(&'static str, Kind)>> {
    let stem = name.strip_suffix(".yaml").or_else(|| name.strip_suffix(".json"));
    let Some((stem, target)) = stem.and_then(|stem| Some((stem, TARGETS.iter().find(|(target, _)| stem.starts_with(target))?.0))) else {
        return Ok(None);
    };
    let kind = match stem.split_once('+').map(|(_, kind)| kind) {
        None | Some("strategic") => Kind::Strategic,
        Some("merge") => Kind::Merge,
        Some("json") => Kind::Json,
        Some(_) => bail!("{name}: unknown or missing patch type after '+', must be one of [json merge strategic]"),
    };
    Ok(Some((target, kind)))
}

impl Patches {
    /// `None`: none were asked for.
    pub fn read(folder: Option<&Path>) -> Result<Self> {
        let Some(folder) = folder else { return Ok(Self::default()) };
        say!("[patches] Reading patches from path {:?}", folder.display().to_string());
        let entries =
            std::fs::read_dir(folder).with_context(|| format!("could not list patch files for path {:?}", folder.display().to_string()))?;
        let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).filter(|path| path.is_file()).collect();
        files.sort();
        let mut found = Vec::new();
        for path in files {
            let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let Some((target, kind)) = parse_name(&file)? else {
                say!("[patches] Ignoring file {file:?}: its name has no known target and no ending .yaml or .json");
                continue;
            };
            let text =
                std::fs::read_to_string(&path).with_context(|| format!("could not read the file {:?}", path.display().to_string()))?;
            for part in split(&text) {
                let value: Value = yaml::value(&part).map_err(|error| anyhow!("{}: {error}", path.display()))?;
                // Before a first `---`, or comments only. As a patch it would take all away.
                if value.is_null() {
                    continue;
                }
                found.push(Patch { target, kind, value, file: file.clone() });
            }
        }
        Ok(Self(found))
    }

    /// The value with all patches for this target.
    pub fn apply(&self, target: &str, mut value: Value) -> Result<Value> {
        let schema = TARGETS.iter().find(|(name, _)| *name == target).and_then(|(_, schema)| *schema);
        for patch in self.0.iter().filter(|patch| patch.target == target) {
            let text = || patch.value.to_string().into_bytes();
            let patched = match (patch.kind, schema) {
                (Kind::Strategic, Some(schema)) => kinds::patch::strategic_merge(&value, &patch.value, schema),
                (Kind::Strategic | Kind::Merge, _) => kinds::patch::json_merge(&value, &text()),
                (Kind::Json, _) => kinds::patch::json_patch(&value, &text()),
            };
            value = patched.with_context(|| format!("could not apply the patch {:?} to target {target:?}", patch.file))?;
            say!("[patches] Applied patch {:?} to target {target:?}", patch.file);
        }
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_say_what_is_patched_and_how() {
        let check = |name: &str, expected| assert_eq!(parse_name(name).unwrap(), expected, "{name}");
        check("kube-apiserver0+merge.yaml", Some(("kube-apiserver", Kind::Merge)));
        check("etcd.json", Some(("etcd", Kind::Strategic)));
        check("corednsdeployment1.yaml", Some((DNS, Kind::Strategic)));
        check("README.md", None);
        check("other.yaml", None);
        assert!(parse_name("etcd+odd.yaml").unwrap_err().to_string().contains("unknown or missing patch type"));
    }

    #[test]
    fn in_the_order_of_their_names() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        write("kube-scheduler1.yaml", "# The image\n---\nspec: {containers: [{name: a, image: second}]}\n");
        write("kube-scheduler0.yaml", "spec: {containers: [{name: a, image: first, tty: true}]}\n---\nmetadata: {labels: {x: z}}\n");
        write("kube-scheduler2+json.json", r#"[{"op": "add", "path": "/spec/hostPID", "value": true}]"#);
        write("kubeletconfiguration+merge.yaml", "---\nclusterDNS: [10.0.0.10]\n");
        let patches = Patches::read(Some(folder.path())).unwrap();
        let pod = json!({ "metadata": { "name": "s" }, "spec": { "containers": [{ "name": "a", "command": ["x"] }] } });
        let expected = json!({ "metadata": { "name": "s", "labels": { "x": "z" } },
            "spec": { "containers": [{ "name": "a", "command": ["x"], "image": "second", "tty": true }], "hostPID": true } });
        assert_eq!(patches.apply("kube-scheduler", pod.clone()).unwrap(), expected);
        assert_eq!(patches.apply("etcd", pod.clone()).unwrap(), pod);
        let kubelet = patches.apply(KUBELET, json!({ "clusterDNS": ["10.96.0.10"], "maxPods": 3 })).unwrap();
        assert_eq!(kubelet, json!({ "clusterDNS": ["10.0.0.10"], "maxPods": 3 }));
        assert!(Patches::read(Some(Path::new("/nonexistent"))).unwrap_err().to_string().contains("could not list patch files"));
    }
}
