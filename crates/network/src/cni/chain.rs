//! CNI configuration that add-ons have extended. Service meshes append a plugin to our list; Multus writes a file that delegates to it.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use serde_json::{Value, json};

use super::directories::{CONFLIST, PLUGIN};

/// `None` if the file is missing or is not JSON.
pub fn read(path: &Path) -> Option<Value> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

fn own_plugin(list: &mut Value) -> Option<&mut Value> {
    list.get_mut("plugins")?.as_array_mut()?.iter_mut().find(|plugin| plugin["type"] == PLUGIN)
}

/// Updates our plugin's entry to the one in `wanted`, and keeps the rest of the file.
pub fn update(path: &Path, wanted: &str) -> io::Result<()> {
    let mut wanted: Value = serde_json::from_str(wanted)?;
    // Some installers rewrite the file in place.
    (0..10).take_while(|_| path.exists() && read(path).is_none()).for_each(|_| std::thread::sleep(Duration::from_millis(50)));
    let mut list = read(path).unwrap_or_default();
    match (own_plugin(&mut list), own_plugin(&mut wanted)) {
        (Some(old), Some(new)) if old == new => return Ok(()),
        (Some(old), Some(new)) => *old = new.take(),
        _ => list = wanted,
    }
    write(path, &list).map(drop)
}

/// Replaces the file atomically and keeps its mode. Returns false if it was up to date.
pub fn write(path: &Path, list: &Value) -> io::Result<bool> {
    if read(path).as_ref() == Some(list) {
        return Ok(false);
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let new = path.with_file_name(format!(".{CONFLIST}.new"));
    fs::write(&new, format!("{list:#}\n"))?;
    if let Ok(old) = path.metadata() {
        fs::set_permissions(&new, old.permissions())?;
    }
    fs::rename(&new, path).map(|()| true)
}

/// Whether a configuration calls our plugin, embeds our list or refers to it.
pub fn uses_own_network(config: &Value) -> bool {
    match config {
        Value::Object(fields) => {
            config["type"] == PLUGIN || config["clusterNetwork"] == crate::NETWORK || fields.values().any(uses_own_network)
        }
        Value::Array(items) => items.iter().any(uses_own_network),
        Value::String(text) => Path::new(text).ends_with(CONFLIST),
        _ => false,
    }
}

/// Converts a single plugin's configuration, as runtimes do.
pub fn into_list(config: Value) -> Value {
    if config["plugins"].is_array() {
        config
    } else {
        json!({ "cniVersion": config["cniVersion"], "name": config["name"], "plugins": [config] })
    }
}

/// The list with only our plugin.
pub fn unchained(mut list: Value) -> Option<Value> {
    list["plugins"] = json!([own_plugin(&mut list)?.take()]);
    Some(list)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(mtu: u32) -> Value {
        json!({"name": "oxikube", "plugins": [{"type": "oxikube", "mtu": mtu}]})
    }

    #[test]
    fn chained_plugins_survive_and_damage_is_repaired() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(CONFLIST);
        let chained = |mtu: u32| json!({"name": "oxikube", "plugins": [own(mtu)["plugins"][0], {"type": "istio-cni"}]});
        fs::write(&path, chained(1500).to_string()).unwrap();
        update(&path, &own(1500).to_string()).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), chained(1500).to_string(), "a rewrite would wake the installer");
        update(&path, &own(1450).to_string()).unwrap();
        assert_eq!(read(&path), Some(chained(1450)));
        assert_eq!(unchained(chained(1450)), Some(own(1450)));
        for damaged in ["{", "[]", "7", r#"{"plugins": [1]}"#, r#"{"plugins": {}}"#] {
            fs::write(&path, damaged).unwrap();
            assert_eq!(read(&path).and_then(unchained), None);
            update(&path, &own(1500).to_string()).unwrap();
            assert_eq!(read(&path), Some(own(1500)), "{damaged}");
        }
    }

    #[test]
    fn delegation_is_recognized() {
        assert!(uses_own_network(&json!({"type": "multus", "delegates": [own(1500)]})));
        for (network, is_ours) in
            [("/host/etc/cni/net.d/10-oxikube.conflist", true), ("oxikube", true), ("/etc/10-flannel.conflist", false)]
        {
            assert_eq!(uses_own_network(&json!({"type": "multus-shim", "clusterNetwork": network})), is_ours);
        }
    }
}
