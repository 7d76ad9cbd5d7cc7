//! Where the data of a volume comes from: the sources that pods and PersistentVolumes have in common. One table, read by both.

use api::{FieldErrors, Path, names};
use serde_json::Value;

use super::{each, not_supported_sorted, volumes};

/// One source, by its field.
struct Source {
    field: &'static str,
    /// The field's name in errors about its contents, where upstream writes it otherwise.
    shown: &'static str,
    required: &'static [&'static str],
    check: Check,
}

type Check = fn(&mut FieldErrors, &Path, &Value);

const fn source(field: &'static str, required: &'static [&'static str], check: Check) -> Source {
    Source { field, shown: field, required, check }
}

const SOURCES: &[Source] = &[
    source("hostPath", &["path"], host_path),
    source("gitRepo", &["repository"], |errors, path, git| {
        volumes::descending_path(errors, &path.child("directory"), text(git, "directory"))
    }),
    Source { shown: "persistentDisk", ..source("gcePersistentDisk", &["pdName"], partition) },
    source("awsElasticBlockStore", &["volumeID"], partition),
    source("nfs", &["server", "path"], nfs),
    source("iscsi", &["targetPortal", "iqn"], iscsi),
    source("glusterfs", &["endpoints", "path"], nothing),
    source("flocker", &[], flocker),
    source("rbd", &["monitors", "image"], nothing),
    source("cinder", &["volumeID"], secret_ref),
    source("cephfs", &["monitors"], nothing),
    source("quobyte", &[], quobyte),
    source("fc", &[], fibre_channel),
    source("flexVolume", &["driver"], flex),
    source("azureFile", &["secretName", "shareName"], nothing),
    source("vsphereVolume", &["volumePath"], nothing),
    source("photonPersistentDisk", &["pdID"], nothing),
    source("portworxVolume", &["volumeID"], nothing),
    source("azureDisk", &["diskName", "diskURI"], azure_disk),
    source("storageos", &["volumeName"], storage_os),
    source("scaleIO", &["gateway", "system", "volumeName"], nothing),
    source("local", &["path"], |errors, path, local| volumes::no_backsteps(errors, &path.child("path"), text(local, "path"))),
];

/// Checks what stands in the field `name`. The field must be there.
pub fn check(errors: &mut FieldErrors, path: &Path, name: &str, value: impl FnOnce() -> Value) {
    let Some(source) = SOURCES.iter().find(|source| source.field == name) else { return };
    let (path, value) = (path.child(source.shown), &value());
    for field in source.required.iter().filter(|field| is_empty(&value[**field])) {
        errors.required(&path.child(field), "");
    }
    (source.check)(errors, &path, value);
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        _ => false,
    }
}

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}

fn nothing(_: &mut FieldErrors, _: &Path, _: &Value) {}

const HOST_PATH_TYPES: &[&str] = &["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];

fn host_path(errors: &mut FieldErrors, path: &Path, host: &Value) {
    volumes::no_backsteps(errors, &path.child("path"), text(host, "path"));
    if !text(host, "path").is_empty() && !HOST_PATH_TYPES.contains(&text(host, "type")) {
        not_supported_sorted(errors, &path.child("type"), text(host, "type"), HOST_PATH_TYPES);
    }
}

fn partition(errors: &mut FieldErrors, path: &Path, disk: &Value) {
    let partition = disk["partition"].as_i64().unwrap_or(0);
    if !(0..=255).contains(&partition) {
        errors.invalid(&path.child("partition"), partition, &names::in_range(partition, 1, 255).join(" "));
    }
}

fn nfs(errors: &mut FieldErrors, path: &Path, nfs: &Value) {
    if !text(nfs, "path").starts_with('/') {
        errors.invalid(&path.child("path"), text(nfs, "path"), "must be an absolute path");
    }
}

fn logical_unit(errors: &mut FieldErrors, path: &Path, lun: i64) {
    super::each_int(errors, &path.child("lun"), lun, names::in_range(lun, 0, 255));
}

fn iscsi(errors: &mut FieldErrors, path: &Path, iscsi: &Value) {
    if !text(iscsi, "iqn").is_empty() {
        qualified_iscsi_name(errors, &path.child("iqn"), text(iscsi, "iqn"));
    }
    logical_unit(errors, path, iscsi["lun"].as_i64().unwrap_or(0));
    let authenticates = ["chapAuthDiscovery", "chapAuthSession"].iter().any(|field| iscsi[field] == true);
    if authenticates && iscsi["secretRef"].is_null() {
        errors.required(&path.child("secretRef"), "");
    }
    if let Some(name) = iscsi["initiatorName"].as_str() {
        qualified_iscsi_name(errors, &path.child("initiatorname"), name);
    }
}

fn qualified_iscsi_name(errors: &mut FieldErrors, path: &Path, name: &str) {
    let is_alphanumeric = |rest: &str, count: usize| rest.len() == count && rest.bytes().all(|b| b.is_ascii_alphanumeric());
    let is_valid = match name.get(..3) {
        Some("iqn") => regex::Regex::new(r"^iqn\.\d{4}-\d{2}\.[[:alnum:].-]+:[^,;*&$|\s]+$").is_ok_and(|shape| shape.is_match(name)),
        Some("eui") => name.get(4..).is_some_and(|rest| is_alphanumeric(rest, 16)),
        Some("naa") => name.get(4..).is_some_and(|rest| is_alphanumeric(rest, 32)),
        _ => return errors.invalid(path, name, "must be valid format starting with iqn, eui, or naa"),
    };
    if !is_valid {
        errors.invalid(path, name, "must be valid format");
    }
}

fn flocker(errors: &mut FieldErrors, path: &Path, flocker: &Value) {
    let (name, uuid) = (text(flocker, "datasetName"), text(flocker, "datasetUUID"));
    match (name.is_empty(), uuid.is_empty()) {
        (true, true) => errors.required(path, "one of datasetName and datasetUUID is required"),
        (false, false) => errors.invalid(path, "resource", "datasetName and datasetUUID can not be specified simultaneously"),
        _ => {}
    }
    if name.contains('/') {
        errors.invalid(&path.child("datasetName"), name, "must not contain '/'");
    }
}

fn secret_ref(errors: &mut FieldErrors, path: &Path, source: &Value) {
    if source["secretRef"].is_object() && text(&source["secretRef"], "name").is_empty() {
        errors.required(&path.child("secretRef").child("name"), "");
    }
}

fn quobyte(errors: &mut FieldErrors, path: &Path, quobyte: &Value) {
    let detail = "must be a host:port pair or multiple pairs separated by commas";
    let registry = text(quobyte, "registry");
    if registry.is_empty() {
        errors.required(&path.child("registry"), detail);
    } else if text(quobyte, "tenant").len() > 64 {
        errors.required(&path.child("tenant"), "must be a UUID and may not exceed a length of 64 characters");
    } else {
        for _ in registry.split(',').filter(|pair| !pair.contains(':')) {
            errors.invalid(&path.child("registry"), registry, detail);
        }
    }
    if text(quobyte, "volume").is_empty() {
        errors.required(&path.child("volume"), "");
    }
}

fn fibre_channel(errors: &mut FieldErrors, path: &Path, channel: &Value) {
    let targets = path.child("targetWWNs");
    let has_targets = !is_empty(&channel["targetWWNs"]);
    match (has_targets, !is_empty(&channel["wwids"])) {
        (false, false) => errors.required(&targets, "must specify either targetWWNs or wwids, but not both"),
        (true, true) => errors.invalid(&targets, &channel["targetWWNs"], "targetWWNs and wwids can not be specified simultaneously"),
        _ => {}
    }
    match channel["lun"].as_i64() {
        Some(lun) if has_targets => logical_unit(errors, path, lun),
        None if has_targets => errors.required(&path.child("lun"), "lun is required if targetWWNs is specified"),
        _ => {}
    }
}

fn flex(errors: &mut FieldErrors, path: &Path, flex: &Value) {
    for option in flex["options"].as_object().into_iter().flat_map(serde_json::Map::keys) {
        let domain = format!(".{}", option.split('/').next().unwrap_or_default().to_lowercase());
        if domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io") {
            errors.invalid(&path.child("options").key(option), option, "kubernetes.io and k8s.io namespaces are reserved");
        }
    }
}

fn azure_disk(errors: &mut FieldErrors, path: &Path, disk: &Value) {
    const MANAGED: &str = "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}";
    const BLOB: &str = "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd";
    super::one_of_present(errors, &path.child("cachingMode"), disk["cachingMode"].as_str(), &["None", "ReadOnly", "ReadWrite"]);
    let Some(kind) = disk["kind"].as_str() else { return };
    super::one_of_present(errors, &path.child("kind"), Some(kind), &["Dedicated", "Managed", "Shared"]);
    let (start, shape) = if kind == "Managed" { ("/subscriptions/", MANAGED) } else { ("https://", BLOB) };
    if !text(disk, "diskURI").starts_with(start) {
        errors.not_supported(&path.child("diskURI"), text(disk, "diskURI"), &[shape]);
    }
}

fn storage_os(errors: &mut FieldErrors, path: &Path, volume: &Value) {
    for field in ["volumeName", "volumeNamespace"] {
        super::optional_text(errors, &path.child(field), volume[field].as_str(), names::dns_label);
    }
    secret_ref(errors, path, volume);
}

/// The name of a CSI driver, wherever it stands.
pub fn driver_name(errors: &mut FieldErrors, path: &Path, name: &str) {
    if name.is_empty() {
        return errors.required(path, "");
    }
    if name.len() > 63 {
        errors.too_long(path, 63);
    }
    each(errors, path, name, names::dns_subdomain(&name.to_lowercase()));
}
