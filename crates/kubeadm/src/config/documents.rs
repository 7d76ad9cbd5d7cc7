//! Reading configuration files: several documents in one, v1beta4 and v1beta3. What is not known is warned of. The configurations of the kubelet and of kube-proxy are
//! kept as they are written.

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::legacy;
use super::types::{ClusterConfiguration, InitConfiguration, JoinConfiguration, ResetConfiguration, Span, UpgradeConfiguration};

pub const GROUP: &str = "kubeadm.k8s.io";
pub const VERSION: &str = "kubeadm.k8s.io/v1beta4";
const OLDER: &str = "kubeadm.k8s.io/v1beta3";
pub const KUBELET: (&str, &str) = ("kubelet.config.k8s.io/v1beta1", "KubeletConfiguration");
pub const PROXY: (&str, &str) = ("kubeproxy.config.k8s.io/v1alpha1", "KubeProxyConfiguration");

/// What a file has; each kind at most once.
#[derive(Clone, Debug, Default)]
pub struct Documents {
    pub init: Option<InitConfiguration>,
    pub cluster: Option<ClusterConfiguration>,
    pub join: Option<JoinConfiguration>,
    pub reset: Option<ResetConfiguration>,
    pub upgrade: Option<UpgradeConfiguration>,
    /// The whole KubeletConfiguration.
    pub kubelet: Option<Value>,
    /// The whole KubeProxyConfiguration.
    pub proxy: Option<Value>,
    /// Whether a document is of an older version.
    is_old: bool,
    /// v1beta3 has this time in another document than v1beta4.
    control_plane_timeout: Option<Span>,
    /// For `config migrate`: versions that are read nowhere else are taken, too.
    is_migration: bool,
    /// For `config validate` and `migrate`: fields and kinds that are not known are errors.
    is_strict: bool,
    /// Whether a document of an unknown kind was passed over.
    has_ignored: bool,
    /// What a migration changed beside the form.
    pub notes: Vec<String>,
}

pub fn read(path: &Path) -> Result<Documents> {
    parse(&text_of(path)?)
}

/// For `config validate`.
pub fn read_strictly(path: &Path) -> Result<Documents> {
    parse_strictly(&text_of(path)?)
}

fn parse_strictly(text: &str) -> Result<Documents> {
    parse_into(Documents { is_strict: true, ..Documents::default() }, text)
}

/// For `config migrate`.
pub fn read_old(path: &Path) -> Result<Documents> {
    parse_old(&text_of(path)?)
}

fn text_of(path: &Path) -> Result<String> {
    if path == Path::new("-") {
        std::io::read_to_string(std::io::stdin()).context("reading the standard input")
    } else {
        std::fs::read_to_string(path).with_context(|| format!("unable to read config from {:?}", path.display().to_string()))
    }
}

pub fn parse(text: &str) -> Result<Documents> {
    parse_into(Documents::default(), text)
}

pub fn parse_old(text: &str) -> Result<Documents> {
    parse_into(Documents { is_migration: true, is_strict: true, ..Documents::default() }, text)
}

fn parse_into(mut found: Documents, text: &str) -> Result<Documents> {
    for part in split(text) {
        let value: Value = yaml::value(&part).map_err(|error| anyhow!("{error}"))?;
        let value = without_nulls(value);
        if value.is_null() {
            continue;
        }
        ensure!(value.is_object(), "a configuration document is not an object");
        let word = |key: &str| value[key].as_str().unwrap_or_default().to_owned();
        let (version, kind) = (word("apiVersion"), word("kind"));
        ensure!(
            !version.is_empty() && !kind.is_empty(),
            "invalid configuration for GroupVersionKind \"{version}, Kind={kind}\": kind and apiVersion is mandatory information that must be specified"
        );
        found.take(&version, &kind, value).with_context(|| format!("{kind} ({version})"))?;
    }
    let has_own =
        found.init.is_some() || found.cluster.is_some() || found.join.is_some() || found.reset.is_some() || found.upgrade.is_some();
    ensure!(has_own || !found.has_ignored, "no kubeadm kind was found in the YAML file");
    if let Some(time) = found.control_plane_timeout {
        found.init.get_or_insert_default().timeouts.control_plane_component_health_check = Some(time);
    }
    Ok(found)
}

impl Documents {
    /// Whoever uses an older version is told how to get the newer one.
    pub fn warn(&self, path: &Path) {
        if self.is_old {
            let shown = path.display();
            eprintln!(
                "[config] WARNING: {shown} uses the older {OLDER}. Convert it: kubeadm config migrate --old-config {shown} --new-config NEW"
            );
        }
    }

    fn take(&mut self, version: &str, kind: &str, mut value: Value) -> Result<()> {
        fn once<T>(place: &mut Option<T>, value: T) -> Result<()> {
            ensure!(place.is_none(), "duplicate document of this kind");
            *place = Some(value);
            Ok(())
        }
        if (version, kind) == KUBELET {
            return once(&mut self.kubelet, value);
        }
        if (version, kind) == PROXY {
            return once(&mut self.proxy, value);
        }
        let is_ancient = legacy::VERSIONS.contains(&version);
        if is_ancient {
            ensure!(
                self.is_migration,
                "this version is read by `kubeadm config migrate` only. Convert the file: kubeadm config migrate --old-config FILE --new-config NEW"
            );
            if !legacy::bring_forward(kind, &mut value, &mut self.notes) {
                return Ok(());
            }
        }
        if self.is_migration {
            legacy::to_own_version(&mut value, &mut self.notes);
        }
        match version {
            VERSION => {}
            _ if is_ancient || version == OLDER => {
                self.is_old = true;
                if let Some(time) = upgrade(kind, &mut value)? {
                    self.control_plane_timeout = Some(serde_json::from_value(time).context("apiServer.timeoutForControlPlane")?);
                }
            }
            other if other.split('/').next() == Some(GROUP) => {
                bail!(
                    "this version is not read any more; v1beta4 and v1beta3 are, and v1beta2 and v1beta1 by `kubeadm config migrate`. Convert the file with an older kubeadm first"
                )
            }
            _ if !self.is_strict => {
                eprintln!("[config] WARNING: Ignored YAML document with GroupVersionKind {version}, Kind={kind}");
                self.has_ignored = true;
                return Ok(());
            }
            _ => bail!(
                "no kind {kind:?} is registered for version {version:?}: kubeadm reads its own kinds, KubeletConfiguration and KubeProxyConfiguration"
            ),
        }
        match kind {
            "InitConfiguration" => once(&mut self.init, decode(value, self.is_strict)?),
            "ClusterConfiguration" => once(&mut self.cluster, decode(value, self.is_strict)?),
            "JoinConfiguration" => once(&mut self.join, decode(value, self.is_strict)?),
            "ResetConfiguration" if version == VERSION => once(&mut self.reset, decode(value, self.is_strict)?),
            "UpgradeConfiguration" if version == VERSION => once(&mut self.upgrade, decode(value, self.is_strict)?),
            _ => bail!("no kind {kind:?} is registered for version {version:?}"),
        }
    }
}

/// The documents, each with empty lines for what is before it, so that errors name lines of the file.
pub fn split(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    for (number, line) in text.lines().enumerate() {
        if line == "---" || line.starts_with("--- ") {
            parts.push("\n".repeat(number + 1));
            continue;
        }
        if let Some(part) = parts.last_mut() {
            part.push_str(line);
            part.push('\n');
        }
    }
    parts.retain(|part| part.lines().any(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#')));
    parts
}

/// Go reads null as an absent field.
fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            fields.into_iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| (key, without_nulls(value))).collect()
        }
        Value::Array(items) => items.into_iter().map(without_nulls).collect(),
        other => other,
    }
}

fn decode<T: DeserializeOwned>(mut value: Value, is_strict: bool) -> Result<T> {
    loop {
        match yaml::exactly(&value) {
            Ok(decoded) => return Ok(decoded),
            Err(fault) => pass_over(&mut value, fault, is_strict)?,
        }
    }
}

/// Takes out a field that is not known; any other fault is the error.
fn pass_over(value: &mut Value, fault: yaml::Fault, is_strict: bool) -> Result<()> {
    let Some(place) = fault.unknown_field() else { return Err(fault.into()) };
    ensure!(!is_strict && remove(value, place).is_some(), "strict decoding error: unknown field {place:?}");
    eprintln!("[config] WARNING: {}: strict decoding error: unknown field {place:?}", value["kind"].as_str().unwrap_or_default());
    Ok(())
}

/// `place`: as `taints[0].key`. The last name may have dots itself.
fn remove(value: &mut Value, place: &str) -> Option<Value> {
    if let Some((index, rest)) = place.strip_prefix('[').and_then(|place| place.split_once("].")) {
        return remove(value.get_mut(index.parse::<usize>().ok()?)?, rest);
    }
    let fields = value.as_object_mut()?;
    if fields.contains_key(place) {
        return fields.remove(place);
    }
    let (name, rest) = place.split_at(place.find(['.', '['])?);
    remove(fields.get_mut(name)?, rest.strip_prefix('.').unwrap_or(rest))
}

/// Fields that v1beta3 does not have, by their place.
const NEW: &[&str] = &[
    "/timeouts",
    "/dryRun",
    "/nodeRegistration/imagePullSerial",
    "/caCertificateValidityPeriod",
    "/certificateValidityPeriod",
    "/encryptionAlgorithm",
    "/proxy",
    "/dns/disabled",
    "/apiServer/extraEnvs",
    "/controllerManager/extraEnvs",
    "/scheduler/extraEnvs",
    "/etcd/local/extraEnvs",
];

/// v1beta3 had flags as a map, and times in other places (cmd/kubeadm/app/apis/kubeadm/v1beta3/conversion.go). Returns how long the control plane may take.
fn upgrade(kind: &str, value: &mut Value) -> Result<Option<Value>> {
    if let Some(place) = NEW.iter().find(|place| value.pointer(place).is_some()) {
        bail!("strict decoding error: unknown field {:?}: it is new in v1beta4", place.trim_start_matches('/').replace('/', "."));
    }
    for place in ["/apiServer", "/controllerManager", "/scheduler", "/etcd/local", "/nodeRegistration"] {
        let Some(fields) = value.pointer_mut(place).and_then(Value::as_object_mut) else { continue };
        let key = if place == "/nodeRegistration" { "kubeletExtraArgs" } else { "extraArgs" };
        if let Some(args) = fields.get_mut(key) {
            *args = as_list(args).with_context(|| format!("{}.{key}", place.trim_start_matches('/').replace('/', ".")))?;
        }
    }
    let moved = |fields: Option<&mut Map<String, Value>>, key: &str| fields.and_then(|fields| fields.remove(key));
    value["apiVersion"] = json!(VERSION);
    if kind == "JoinConfiguration"
        && let Some(time) = moved(value.pointer_mut("/discovery").and_then(Value::as_object_mut), "timeout")
    {
        value["timeouts"] = json!({ "discovery": time });
    }
    Ok(moved(value.pointer_mut("/apiServer").and_then(Value::as_object_mut), "timeoutForControlPlane"))
}

fn as_list(args: &Value) -> Result<Value> {
    let fields = args.as_object().context("v1beta3 has a map of flags here")?;
    let mut list: Vec<(&String, &Value)> = fields.iter().collect();
    list.sort_by_key(|(name, _)| *name);
    Ok(list.into_iter().map(|(name, value)| json!({ "name": name, "value": value })).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_documents_and_those_of_others() {
        let found = parse(
            "# mine\n---\napiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\napiServer:\nnetworking: {podSubnet: 10.0.0.0/16}\n---\n\
             apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nmaxPods: 3\n",
        )
        .unwrap();
        assert_eq!(found.cluster.unwrap().networking.pod_subnet, "10.0.0.0/16");
        assert_eq!(found.kubelet.unwrap()["maxPods"], 3);
        assert!(found.init.is_none() && !found.is_old);
    }

    #[test]
    fn mistakes_are_named() {
        let check = |text: &str, wanted: &str| {
            let error = format!("{:#}", parse_strictly(text).unwrap_err());
            assert!(error.contains(wanted), "wanted {wanted}: {error}");
        };
        let cluster = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n";
        check(&format!("{cluster}networking:\n  podSubnett: x\n"), "unknown field \"networking.podSubnett\"");
        check(&format!("{cluster}---\n{cluster}"), "duplicate document");
        check(&format!("{cluster}proxy: {{disabled: perhaps}}\n"), "proxy.disabled: invalid type");
        check("kind: ClusterConfiguration\n", "mandatory");
        check("apiVersion: v1\nkind: Pod\n", "no kind \"Pod\" is registered");
        check("apiVersion: kubeadm.k8s.io/v1beta2\nkind: ClusterConfiguration\n", "kubeadm config migrate");
        check("apiVersion: kubeadm.k8s.io/v1alpha3\nkind: ClusterConfiguration\n", "not read any more");
    }

    #[test]
    fn the_older_version_becomes_the_newer() {
        let text = "apiVersion: kubeadm.k8s.io/v1beta3\nkind: ClusterConfiguration\napiServer:\n  timeoutForControlPlane: 9s\n  extraArgs: {v: '2', a: b}\n";
        let found = parse(text).unwrap();
        let args = &found.cluster.as_ref().unwrap().api_server.extra_args;
        assert_eq!(args.iter().map(|arg| format!("{}={}", arg.name, arg.value)).collect::<Vec<_>>(), ["a=b", "v=2"]);
        assert!(found.is_old);
        assert_eq!(found.init.unwrap().timeouts.control_plane_component_health_check, Some(Span::seconds(9)));
        assert!(format!("{:#}", parse(&text.replace("apiServer", "proxy: {}\napiServer")).unwrap_err()).contains("new in v1beta4"));
        let join = "apiVersion: kubeadm.k8s.io/v1beta3\nkind: JoinConfiguration\ndiscovery: {timeout: 7s}\n";
        assert_eq!(parse(join).unwrap().join.unwrap().timeouts.discovery, Some(Span::seconds(7)));
    }

    #[test]
    fn what_is_not_known_is_passed_over() {
        let other = "apiVersion: v1\nkind: Pod\n";
        let text = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: InitConfiguration\nmetadata: {name: a}\nnodeRegistration: {name: one, a.b: 1, taints: [{key: k, odd: 1}]}\n";
        let node = parse(&format!("{text}---\n{other}")).unwrap().init.unwrap().node_registration;
        assert_eq!((node.name.as_str(), node.taints.unwrap()[0].key.as_str()), ("one", "k"));
        assert!(parse(other).is_err() && parse_strictly(text).is_err() && parse(&text.replace("name: one", "name: [one]")).is_err());
    }
}
