//! Static pods from a folder (or one file) of manifests (pkg/kubelet/config/file.go, common.go). Tells of changes, decides nothing.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::Pod;
use tokio::sync::mpsc;

use super::{Source, manifest};
use crate::run_blocking;
use crate::runtime::labels::{CONFIG_HASH, CONFIG_SEEN, CONFIG_SOURCE};
use crate::runtime::owner;

/// The folder is looked at so often: a cheap stat of each file; `fileCheckFrequency` bounds it from above.
const POLL: Duration = Duration::from_secs(1);

/// Static pods that run already, by namespace and name: their UID, and when their manifest was read.
pub type Running = HashMap<(String, String), (String, jiff::Timestamp)>;

/// The static pods among the runtime's sandboxes that this kubelet made, or another one that had its folder `root` before.
pub fn running(sandboxes: Vec<container_api::cri::PodSandbox>, root: &Path) -> Running {
    let is_static =
        |sandbox: &container_api::cri::PodSandbox| sandbox.annotations.get(CONFIG_SOURCE).is_some_and(|source| source == "file");
    let entry = |sandbox: container_api::cri::PodSandbox| {
        let seen = sandbox.annotations.get(CONFIG_SEEN)?.parse().ok()?;
        let metadata = sandbox.metadata?;
        let root_of = sandbox.labels.get(owner::KUBELET_ROOT).map(String::as_str);
        if !owner::owns(root_of, root, || crate::paths::pod(root, &metadata.uid).exists()) {
            return None;
        }
        Some(((metadata.namespace, metadata.name), (metadata.uid, seen)))
    };
    let ready = sandboxes.into_iter().filter(|sandbox| sandbox.state() == container_api::cri::PodSandboxState::SandboxReady);
    ready.filter(is_static).filter_map(entry).collect()
}

/// Sends the whole list whenever it changes, and once at the start.
pub async fn watch(path: PathBuf, node_name: String, every: Duration, running: Running, out: mpsc::Sender<(Source, Vec<Pod>)>) {
    let running = Arc::new(running);
    let mut ticks = tokio::time::interval(POLL.min(every));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut last: Option<Vec<(PathBuf, u64, i64)>> = None;
    loop {
        ticks.tick().await;
        let folder = path.clone();
        let stamps = match run_blocking(move || stamps(&folder)).await {
            Ok(stamps) => stamps,
            Err(error) => {
                // An absent folder has no pods; anything else leaves what is known as it is.
                if error.kind() != std::io::ErrorKind::NotFound {
                    tracing::warn!(path = %path.display(), %error, "cannot list the static pod manifests");
                    continue;
                }
                Vec::new()
            }
        };
        if last.as_ref() == Some(&stamps) {
            continue;
        }
        let (files, node, running) = (stamps.clone(), node_name.clone(), running.clone());
        let pods = run_blocking(move || files.iter().filter_map(|(file, ..)| read(file, &node, &running)).collect()).await;
        last = Some(stamps);
        if out.send((Source::File, pods)).await.is_err() {
            return;
        }
    }
}

/// Each manifest with its size and time of change, in order of names.
fn stamps(path: &Path) -> std::io::Result<Vec<(PathBuf, u64, i64)>> {
    use std::os::unix::fs::MetadataExt;
    let stamp = |file: PathBuf| -> Option<(PathBuf, u64, i64)> {
        let meta = std::fs::metadata(&file).ok()?;
        meta.is_file().then(|| (file, meta.len(), meta.mtime() * 1_000_000_000 + meta.mtime_nsec()))
    };
    if std::fs::metadata(path)?.is_file() {
        return Ok(stamp(path.to_owned()).into_iter().collect());
    }
    let entries = std::fs::read_dir(path)?.filter_map(Result::ok).map(|entry| entry.path());
    let visible = |file: &PathBuf| file.file_name().is_some_and(|name| !name.to_string_lossy().starts_with('.'));
    let mut out: Vec<_> = entries.filter(visible).filter_map(stamp).collect();
    out.sort();
    Ok(out)
}

/// A file that is no pod is left out with a warning: the others must still run.
fn read(file: &Path, node_name: &str, running: &Running) -> Option<Pod> {
    let parsed = std::fs::read_to_string(file).map_err(|error| error.to_string()).and_then(|text| parse(&text, node_name));
    match parsed {
        Ok(mut pod) => {
            keep_identity(&mut pod, file, running);
            Some(pod)
        }
        Err(cause) => {
            tracing::error!(file = %file.display(), cause, "cannot use a static pod manifest");
            None
        }
    }
}

/// Kubelets compute the UID of a static pod each in their own way. One whose manifest did not change since another kubelet read it keeps the UID that
/// it runs with: its containers go on.
fn keep_identity(pod: &mut Pod, file: &Path, running: &Running) {
    use std::os::unix::fs::MetadataExt;
    let key = (crate::pod::namespace(pod).to_owned(), crate::pod::name(pod).to_owned());
    let Some((uid, seen)) = running.get(&key).filter(|(uid, _)| uid != crate::pod::uid(pod)) else { return };
    // A file that was moved here has an old time of writing, but not of change.
    let changed = std::fs::metadata(file).map(|meta| i128::from(meta.ctime()) * 1_000_000_000 + i128::from(meta.ctime_nsec()));
    if changed.is_ok_and(|changed| changed < seen.as_nanosecond()) {
        pod.metadata.uid = Some(uid.clone());
        let annotations = pod.metadata.annotations.get_or_insert_default();
        annotations.insert(CONFIG_HASH.into(), uid.clone());
        annotations.insert(CONFIG_SEEN.into(), seen.to_string());
    }
}

fn parse(text: &str, node_name: &str) -> Result<Pod, String> {
    manifest::pod(&manifest::value(text)?, text, node_name, Source::File)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests() {
        let text = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers: [{name: a, image: 'b'}]\n";
        let pod = parse(text, "node").unwrap();
        assert_eq!(pod.metadata.name.as_deref(), Some("web-node"));
        assert_eq!(pod.metadata.namespace.as_deref(), Some("default"));
        assert!(crate::pod::is_static(&pod));
        assert_eq!(pod.spec.as_ref().unwrap().containers[0].image_pull_policy.as_deref(), Some("Always"));
        assert_eq!(parse(text, "node").unwrap().metadata.uid, pod.metadata.uid);
        assert_ne!(parse(&text.replace("'b'", "'c'"), "node").unwrap().metadata.uid, pod.metadata.uid);
        assert!(parse("kind: Service\napiVersion: v1", "node").is_err());
        assert!(parse("][", "node").is_err());
        assert!(parse("apiVersion: v1\nkind: Pod\nmetadata: {name: x}\nspec: {containers: []}", "node").is_err());
    }

    #[test]
    fn a_pod_of_another_kubelet_keeps_its_uid_until_its_manifest_changes() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("web.yaml");
        std::fs::write(&file, "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers: [{name: a, image: b}]\n").unwrap();
        let sandbox = |seen: jiff::Timestamp| container_api::cri::PodSandbox {
            metadata: Some(container_api::cri::PodSandboxMetadata {
                name: "web-node".into(),
                namespace: "default".into(),
                uid: "theirs".into(),
                attempt: 0,
            }),
            annotations: [(CONFIG_SOURCE.to_owned(), "file".to_owned()), (CONFIG_SEEN.to_owned(), seen.to_string())].into(),
            ..Default::default()
        };
        let uid = |seen: jiff::Timestamp| read(&file, "node", &running(vec![sandbox(seen)], dir.path())).unwrap().metadata.uid.unwrap();
        std::fs::create_dir_all(crate::paths::pod(dir.path(), "theirs")).unwrap();
        let hour = jiff::SignedDuration::from_hours(1);
        assert_eq!(uid(base::clock::now() + hour), "theirs");
        assert_ne!(uid(base::clock::now() - hour), "theirs");
    }
}
