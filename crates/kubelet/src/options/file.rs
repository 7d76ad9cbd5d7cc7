//! Reads `--config` and the files of `--config-dir`, which lie over it.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::ConfigError;
use super::given::Given;

/// Files of `--config-dir` with other names are left alone.
const ENDING: &str = "conf";

/// All that the files say. A field that the kind does not have is an error, as with upstream's strict decoding.
pub fn read(config: Option<&Path>, folder: Option<&Path>) -> Result<Given, ConfigError> {
    let mut given = Given::default();
    let further = folder.map(drop_ins).transpose()?.unwrap_or_default();
    for path in config.map(Path::to_owned).into_iter().chain(further) {
        let failed = |cause: String| ConfigError::File { path: path.display().to_string(), cause };
        let text = std::fs::read_to_string(&path).map_err(|error| failed(error.to_string()))?;
        given.patch(parse(&text).map_err(failed)?);
    }
    Ok(given)
}

/// In the order of their names, also those in folders below.
fn drop_ins(folder: &Path) -> Result<Vec<PathBuf>, ConfigError> {
    let failed = |error: std::io::Error| ConfigError::File { path: folder.display().to_string(), cause: error.to_string() };
    let entries = std::fs::read_dir(folder).map_err(failed)?.collect::<Result<Vec<_>, _>>().map_err(failed)?;
    let mut paths: Vec<PathBuf> = entries.into_iter().map(|entry| entry.path()).collect();
    paths.sort();
    let mut files = Vec::new();
    for path in paths {
        if path.is_dir() {
            files.extend(drop_ins(&path)?);
        } else if path.extension().is_some_and(|ending| ending == ENDING) {
            files.push(path);
        }
    }
    Ok(files)
}

fn parse(text: &str) -> Result<Given, String> {
    let mut value: Value = yaml::value(text).map_err(|error| error.to_string())?;
    let kind = (value["apiVersion"].as_str(), value["kind"].as_str());
    if kind != (Some("kubelet.config.k8s.io/v1beta1"), Some("KubeletConfiguration")) {
        return Err(format!("no kind {:?} is registered for version {:?}", kind.1.unwrap_or_default(), kind.0.unwrap_or_default()));
    }
    value.as_object_mut().into_iter().for_each(|fields| fields.retain(|name, _| !matches!(name.as_str(), "apiVersion" | "kind")));
    Given::of(&value).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn files_lie_over_each_other() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, format!("apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n{text}\n")).unwrap();
            path
        };
        let config = write("config.yaml", "maxPods: 30\nclusterDNS: [10.0.0.1]\nkubeReserved: {cpu: 100m}");
        write("more/20-b.conf", "maxPods: 50\nkubeReserved: {memory: 1Gi}");
        write("more/10-a.conf", "maxPods: 40\nport: 0\nclusterDNS: [10.0.0.2]");
        write("more/README", "maxPodz: 1");
        let whole = read(Some(&config), Some(&folder.path().join("more"))).unwrap().whole(&Given::default());
        assert_eq!((&whole["maxPods"], &whole["clusterDNS"], &whole["port"]), (&json!(50), &json!(["10.0.0.2"]), &json!(10250)));
        assert_eq!(whole["kubeReserved"], json!({"cpu": "100m", "memory": "1Gi"}));
        let broken = write("broken.yaml", "maxPodz: 1");
        assert!(read(Some(&broken), None).unwrap_err().to_string().contains("unknown field \"maxPodz\""));
        assert!(parse("kind: Pod\napiVersion: v1\n").is_err() && parse("[]").is_err());
    }
}
