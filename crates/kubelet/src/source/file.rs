//! Static pods from a folder (or one file) of manifests (pkg/kubelet/config/file.go, common.go). Tells of changes, decides nothing.

use std::collections::{BTreeMap, HashMap};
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
/// A manifest is used once it has not changed for this long: the first half of one can be a valid pod.
const SETTLE: Duration = Duration::from_millis(200);

/// A manifest's path, size and modification time.
type Stamp = (PathBuf, u64, i64);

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
    let mut last: Option<Vec<Stamp>> = None;
    let (mut known, mut is_settled) = (BTreeMap::new(), false);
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
        if is_settled && last.as_ref() == Some(&stamps) {
            continue;
        }
        let (files, node, running) = (stamps.clone(), node_name.clone(), running.clone());
        let valid =
            run_blocking(move || files.into_iter().filter_map(|stamp| read(&stamp.0, &node, &running).map(|pod| (stamp, pod))).collect())
                .await;
        let settled = if last.is_some() {
            tokio::time::sleep(SETTLE).await;
            let directory = path.clone();
            run_blocking(move || self::stamps(&directory)).await.unwrap_or_default()
        } else {
            stamps.clone()
        };
        update(&mut known, valid, &stamps, &settled);
        is_settled = stamps == settled;
        last = Some(stamps);
        if out.send((Source::File, known.values().cloned().collect())).await.is_err() {
            return;
        }
    }
}

/// A manifest that is invalid, or that changed between the two listings, keeps its previous pod.
fn update(known: &mut BTreeMap<PathBuf, Pod>, valid: Vec<(Stamp, Pod)>, before: &[Stamp], after: &[Stamp]) {
    known.retain(|file, _| before.iter().chain(after).any(|stamp| stamp.0 == *file));
    known.extend(valid.into_iter().filter(|(stamp, _)| after.contains(stamp)).map(|(stamp, pod)| (stamp.0, pod)));
}

/// Each manifest with its size and time of change, in order of names.
fn stamps(path: &Path) -> std::io::Result<Vec<Stamp>> {
    use std::os::unix::fs::MetadataExt;
    let stamp = |file: PathBuf| -> Option<Stamp> {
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

    #[tokio::test]
    async fn a_half_written_manifest_keeps_its_pod() {
        let directory = tempfile::tempdir().unwrap();
        let (file, draft) = (directory.path().join("web.yaml"), directory.path().join(".draft"));
        let write = |text: &str| std::fs::write(&draft, text).and_then(|()| std::fs::rename(&draft, &file)).unwrap();
        let text = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers: [{name: a, image: b}]\n";
        write(text);
        let (sender, mut lists) = mpsc::channel(1);
        tokio::spawn(watch(directory.path().into(), "node".into(), Duration::from_millis(5), Running::new(), sender));
        let mut uids = async || lists.recv().await.unwrap().1.into_iter().map(|pod| pod.metadata.uid).collect::<Vec<_>>();
        let first = uids().await;
        for length in [0, 25, text.len() - 5] {
            write(&text[..length]);
            assert_eq!(uids().await, first);
        }
        write(&text.replace("image: b", "image: c"));
        assert_ne!(uids().await[0], first[0]);
        std::fs::remove_file(&file).unwrap();
        assert!(uids().await.is_empty());
    }

    #[test]
    fn a_manifest_that_is_growing_or_being_replaced_keeps_its_pod() {
        let stamp = |size| (PathBuf::from("web.yaml"), size, 0);
        let mut known = BTreeMap::from([(stamp(0).0, Pod::default())]);
        update(&mut known, vec![(stamp(1), Pod { spec: Some(Default::default()), ..Pod::default() })], &[stamp(1)], &[stamp(2)]);
        update(&mut known, Vec::new(), &[], &[stamp(2)]);
        assert!(known[&stamp(0).0].spec.is_none());
    }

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
