//! Merges `<config-dir>/containerd.d/*.toml` key by key. containerd's own `imports` would replace the whole CRI section in 1.x.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use node_state::layout::Layout;
use serde_json::Value;

use super::config::{ConfigError, read_toml};

/// Settings that the kubelet, the pod network and `down` depend on.
pub const MANAGED: &[&str] = &["/root", "/state", "/imports", "/grpc/address", "/plugins/io.containerd.grpc.v1.cri/cni/conf_dir"];
/// Keys that 2.x renames when it migrates the file.
const RENAMED: &[&str] = &["sandbox_image", "sandbox_mode"];

pub fn directory(layout: &Layout) -> PathBuf {
    layout.config.join("containerd.d")
}

pub fn files(layout: &Layout) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory(layout)).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<PathBuf> = entries.filter(|path| path.extension().is_some_and(|extension| extension == "toml")).collect();
    files.sort();
    files
}

pub fn apply(layout: &Layout, config: &mut Value) -> Result<(), ConfigError> {
    for path in files(layout) {
        let drop_in = read_toml(&path)?;
        if drop_in.get("version").is_some_and(|version| version != 2) {
            return Err(ConfigError::file(&path, "drop-ins must use containerd's version 2 syntax, also with containerd 2.x"));
        }
        let before = config.clone();
        merge(config, drop_in);
        if let Some(pointer) = MANAGED.iter().find(|pointer| config.pointer(pointer) != before.pointer(pointer)) {
            return Err(ConfigError::file(&path, format!("{} is managed by oxikube and cannot be set", pointer[1..].replace('/', "."))));
        }
    }
    Ok(())
}

/// Tables merge; every other value replaces the earlier one.
pub fn merge(base: &mut Value, over: Value) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            over.into_iter().for_each(|(key, value)| merge(base.entry(key).or_insert(Value::Null), value))
        }
        (base, over) => *base = over,
    }
}

/// Has containerd parse the merged configuration. Returns a warning for each key that it ignores.
pub fn check(layout: &Layout, config: &str) -> Result<Vec<String>, ConfigError> {
    let (files, mut warnings) = (files(layout), Vec::new());
    if files.is_empty() {
        return Ok(warnings);
    }
    let failed = |cause: String| ConfigError::file(&directory(layout), cause);
    let output = dump(config).map_err(|error| failed(format!("running containerd config dump: {error}")))?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).trim().lines().last().unwrap_or_default().to_owned()));
    }
    let Ok(effective) = toml::from_slice::<Value>(&output.stdout) else { return Ok(warnings) };
    // Compared by name only, because 2.x moves keys to other tables.
    let known = keys(&effective);
    for path in files {
        let drop_in = read_toml(&path)?;
        let unknown = keys(&drop_in).into_iter().filter(|key| !known.contains(key) && !RENAMED.contains(key));
        warnings.extend(unknown.map(|key| format!("{}: this version of containerd ignores the key {key:?}", path.display())));
    }
    Ok(warnings)
}

fn dump(config: &str) -> std::io::Result<Output> {
    // A file in memory: containerd 2.x reads it more than once, and nothing may be written before the checks have passed.
    let mut file = std::fs::File::from(rustix::fs::memfd_create("containerd.toml", rustix::fs::MemfdFlags::CLOEXEC)?);
    file.write_all(config.as_bytes())?;
    Command::new("containerd").args(["--config", "/dev/stdin", "config", "dump"]).stdin(Stdio::from(file)).output()
}

fn keys(table: &Value) -> Vec<&str> {
    table.as_object().into_iter().flatten().flat_map(|(key, value)| keys(value).into_iter().chain([key.as_str()])).collect()
}
