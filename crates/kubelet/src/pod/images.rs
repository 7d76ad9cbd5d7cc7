//! Makes sure that a container's image is there: pull policy, credentials, backoff between failed pulls (pkg/kubelet/images).

use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Container, Pod};
use client::EventType;
use client::limit::TokenBucket;
use container_api::cri as pb;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::keyring::{Keyring, Login};
use super::restart::{INITIAL_BACKOFF, MAX_BACKOFF, RestartBackoff};
use super::{namespace, spec, uid};
use crate::changes::PULL_SECRET_EVENT_ON_FAILURE_ONLY;
use crate::context::Context;
use crate::image_access;

/// Why a container does not start, as its waiting state shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub reason: &'static str,
    pub message: String,
}

impl Failure {
    pub fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

/// An image that is on the machine.
#[derive(Clone, Debug)]
pub struct Present {
    pub id: String,
    pub uid: Option<i64>,
    pub user: String,
}

impl From<pb::Image> for Present {
    /// An image that names no user runs as root. It must be said: runtimes refuse a group without a user.
    fn from(image: pb::Image) -> Self {
        let uid = image.uid.map(|uid| uid.value).or_else(|| image.username.is_empty().then_some(0));
        Self { id: image.id, uid, user: image.username }
    }
}

/// The pulls of the whole node.
pub struct Images {
    slots: Option<Arc<Semaphore>>,
    rate: Option<Mutex<TokenBucket>>,
    backoff: Mutex<RestartBackoff>,
    failures: Mutex<hashbrown::HashMap<String, String>>,
}

impl Images {
    /// `parallel`: how many pulls at once; `None` is any number. `rate`: how many begin per second, where 0 is any number, and how many of them at once.
    pub fn new(parallel: Option<usize>, (per_second, burst): (u32, u32)) -> Self {
        let rate = TokenBucket::new(per_second.into(), burst.max(1), base::clock::monotonic());
        Self {
            rate: (per_second > 0).then(|| Mutex::new(rate)),
            slots: parallel.map(|count| Arc::new(Semaphore::new(count.max(1)))),
            backoff: Mutex::new(RestartBackoff::new(INITIAL_BACKOFF, MAX_BACKOFF)),
            failures: Mutex::default(),
        }
    }

    /// Pulls where the policy wants it. `field` is the container's place in the spec, for events.
    pub async fn ensure(
        &self,
        context: &Context,
        pod: &Pod,
        container: &Container,
        field: &str,
        sandbox: &pb::PodSandboxConfig,
    ) -> Result<Present, Failure> {
        let written = container.image.clone().unwrap_or_default();
        let name = with_default_tag(&written).ok_or_else(|| {
            let text = invalid_name(&written);
            context.event(pod, Some(field), EventType::Warning, "InspectFailed", text.clone());
            Failure::new("InvalidImageName", text)
        })?;
        let present = self.present(context, &name).await.map_err(|error| {
            let text = format!("Failed to inspect image {written:?}: {error}");
            context.event(pod, Some(field), EventType::Warning, "InspectFailed", text.clone());
            Failure::new("ImageInspectError", text)
        })?;
        let policy = container.image_pull_policy.as_deref();
        // To a pod without access, a cached image looks like a missing one.
        let present = match present {
            Some(image) if policy != Some("Always") && image_access::may_use(context, pod, &name, &image.id).await => Some(image),
            _ => None,
        };
        match (policy, present) {
            (Some("IfNotPresent") | Some("Never") | None, Some(present)) => {
                let text = format!("Container image {written:?} already present on machine and can be accessed by the pod");
                context.event(pod, Some(field), EventType::Normal, "Pulled", text);
                Ok(present)
            }
            (Some("Never"), None) => {
                let text = format!("Container image {written:?} is not present with pull policy of Never");
                context.event(pod, Some(field), EventType::Warning, "ErrImageNeverPull", text.clone());
                Err(Failure::new("ErrImageNeverPull", text))
            }
            _ => self.pull(context, pod, &written, &name, field, sandbox).await,
        }
    }

    async fn present(&self, context: &Context, name: &str) -> Result<Option<Present>, crate::runtime::CriError> {
        let image = context.cri.image(name).await?;
        Ok(image.map(Present::from))
    }

    async fn pull(
        &self,
        context: &Context,
        pod: &Pod,
        written: &str,
        name: &str,
        field: &str,
        sandbox: &pb::PodSandboxConfig,
    ) -> Result<Present, Failure> {
        let key = format!("{}_{name}", uid(pod));
        self.check_backoff(context, pod, written, field, &key)?;
        let (logins, unusable) = logins(context, pod, name).await;
        let queued = base::clock::monotonic();
        let _slot = match &self.slots {
            Some(slots) => Some(slots.clone().acquire_owned().await.expect("the semaphore is never closed")),
            None => None,
        };
        let wait = self.rate.as_ref().map(|rate| rate.lock().reserve(base::clock::monotonic()));
        tokio::time::sleep(wait.unwrap_or_default()).await;
        context.event(pod, Some(field), EventType::Normal, "Pulling", format!("Pulling image {written:?}"));
        let started = base::clock::monotonic();
        let previous = self.present(context, name).await.ok().flatten().map(|image| image.id);
        let pulled = pull_and_record(context, pod, name, logins, sandbox).await;
        let (took, waited) = (started.elapsed(), queued.elapsed());
        let failed = |text: String| {
            if context.includes(PULL_SECRET_EVENT_ON_FAILURE_ONLY) {
                report_secrets(context, pod, &unusable);
            }
            context.event(pod, Some(field), EventType::Warning, "Failed", format!("Failed to pull image {written:?}: {text}"));
            self.failures.lock().insert(key.clone(), format!("ErrImagePull: {text}"));
            let now = base::clock::unix_ms();
            self.backoff.lock().failed(&key, now, now);
            Failure::new("ErrImagePull", text)
        };
        let image = pulled.map_err(failed)?;
        if previous.as_ref() != Some(&image.id) && context.cri.is_containerd_1_6() {
            sync_layers(context).await;
        }
        let note = format!(
            "Successfully pulled image {written:?} in {} ({} including waiting). Image size: {} bytes.",
            go_millis(took),
            go_millis(waited),
            image.size
        );
        context.event(pod, Some(field), EventType::Normal, "Pulled", note);
        self.failures.lock().remove(&key);
        self.backoff.lock().forget(&key);
        Ok(Present::from(image))
    }

    fn check_backoff(&self, context: &Context, pod: &Pod, written: &str, field: &str, key: &str) -> Result<(), Failure> {
        if self.backoff.lock().left_since_update(key, base::clock::unix_ms()).is_none() {
            return Ok(());
        }
        let cause = self.failures.lock().get(key).cloned().unwrap_or_default();
        let text = format!("Back-off pulling image {written:?}");
        context.event(pod, Some(field), EventType::Normal, "BackOff", text.clone());
        Err(Failure::new("ImagePullBackOff", format!("{text}: {cause}")))
    }
}

fn go_millis(duration: Duration) -> String {
    if duration < Duration::from_secs(1) { format!("{}ms", duration.as_millis()) } else { format!("{:.3}s", duration.as_secs_f64()) }
}

pub fn invalid_name(name: &str) -> String {
    format!("Failed to apply default image tag {name:?}: couldn't parse image name {name:?}: invalid reference format")
}

/// The name with `:latest` where it has neither tag nor digest; `None` when it is no image name
/// (github.com/distribution/reference's grammar, without its length rules).
pub fn with_default_tag(name: &str) -> Option<String> {
    let (rest, digest) = match name.split_once('@') {
        Some((rest, digest)) => (rest, Some(digest)),
        None => (name, None),
    };
    let slash = rest.rfind('/').map_or(0, |at| at + 1);
    let (path, tag) = match rest[slash..].find(':') {
        Some(at) => (&rest[..slash + at], Some(&rest[slash + at + 1..])),
        None => (rest, None),
    };
    let word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    let tag_ok = tag.is_none_or(|tag| !tag.is_empty() && tag.len() <= 128 && !tag.starts_with(['.', '-']) && tag.chars().all(word));
    let digest_ok = digest.is_none_or(|digest| {
        digest.split_once(':').is_some_and(|(kind, hex)| !kind.is_empty() && hex.len() >= 32 && hex.chars().all(|c| c.is_ascii_hexdigit()))
    });
    let mut parts = path.split('/').peekable();
    let mut first = true;
    let mut path_ok = !path.is_empty();
    while let Some(part) = parts.next() {
        // A first part with a dot, a port or capitals is a host name.
        let host = first && parts.peek().is_some() && (part.contains(['.', ':']) || part == "localhost");
        let allowed = |c: char| if host { word(c) || c == ':' } else { word(c) && !c.is_ascii_uppercase() };
        let edges = part.starts_with(|c: char| c.is_ascii_alphanumeric()) && part.ends_with(|c: char| c.is_ascii_alphanumeric());
        path_ok &= edges && part.chars().all(allowed);
        first = false;
    }
    if !(path_ok && tag_ok && digest_ok) {
        return None;
    }
    Some(if tag.is_none() && digest.is_none() { format!("{name}:latest") } else { name.to_owned() })
}

/// The registry credentials for the pod's image, in the order in which they are tried, and the pull secrets that cannot be used.
pub async fn logins(context: &Context, pod: &Pod, name: &str) -> (Vec<Login>, Vec<String>) {
    let (keyring, unusable) = keyring(context, pod).await;
    if !context.includes(PULL_SECRET_EVENT_ON_FAILURE_ONLY) {
        report_secrets(context, pod, &unusable);
    }
    let mut logins = keyring.logins(name);
    logins.extend(node_keyring(context).await.logins(name));
    logins.extend(context.settings.credentials.logins(pod, name, (&context.objects, &context.tokens)).await);
    (logins, unusable)
}

fn report_secrets(context: &Context, pod: &Pod, unusable: &[String]) {
    if !unusable.is_empty() {
        let note =
            format!("Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.", unusable.join(", "));
        context.event(pod, None, EventType::Warning, "FailedToRetrieveImagePullSecret", note);
    }
}

/// The logins of the pod's pull secrets. A secret that cannot be used is reported and left out: the registry may not ask for it.
async fn keyring(context: &Context, pod: &Pod) -> (Keyring, Vec<String>) {
    let (mut keyring, mut unusable) = (Keyring::default(), Vec::new());
    for reference in spec(pod).image_pull_secrets.iter().flatten() {
        let secret = context.objects.secret(namespace(pod), &reference.name).await.map_err(|error| error.to_string());
        let Err(cause) = secret.and_then(|secret| keyring.add(&secret)) else { continue };
        unusable.push(reference.name.clone());
        tracing::warn!(pod = super::described(pod), secret = reference.name, cause, "cannot use an image pull secret");
    }
    (keyring, unusable)
}

/// The node's own registry credentials. They are read for each pull, so that a change needs no restart.
async fn node_keyring(context: &Context) -> Keyring {
    let mut directories = vec![context.settings.root_dir.clone()];
    directories.extend(std::env::home_dir().map(|home| home.join(".docker")));
    directories.push("/.docker".into());
    crate::run_blocking(move || Keyring::from_directories(&directories)).await
}

/// Without this, a power cut soon after a pull leaves an image of empty files that is never pulled again.
async fn sync_layers(context: &Context) {
    let sync = async {
        let directories = context.cri.image_filesystems().await.map_err(std::io::Error::other)?.images;
        let sync_one = |path: &std::path::PathBuf| -> std::io::Result<()> { Ok(rustix::fs::syncfs(std::fs::File::open(path)?)?) };
        crate::run_blocking(move || directories.iter().try_for_each(sync_one)).await
    };
    if let Err(error) = sync.await {
        tracing::warn!(%error, "failed to sync a pulled image to disk");
    }
}

/// Pulls, and records whose credentials the registry accepted.
async fn pull_and_record(
    context: &Context,
    pod: &Pod,
    name: &str,
    logins: Vec<Login>,
    sandbox: &pb::PodSandboxConfig,
) -> Result<pb::Image, String> {
    let unrecorded = |error: std::io::Error| format!("failed to record the image pull: {error}");
    let pull = context.image_access.begin(name, &logins).await.map_err(unrecorded)?;
    let (reference, login) = match pull_with(context, name, logins, sandbox).await {
        Ok(pulled) => pulled,
        Err(cause) => {
            pull.finish().await;
            return Err(cause);
        }
    };
    let image = context.cri.image(&reference).await.map_err(|error| error.to_string())?;
    let image = image.ok_or_else(|| format!("image {reference} vanished after its pull"))?;
    image_access::grant(context, pod, &image.id, login.as_ref()).await.map_err(unrecorded)?;
    pull.finish().await;
    Ok(image)
}

/// Tries each login in turn, or pulls anonymously if there is none. Returns the image reference and the login that worked.
async fn pull_with(
    context: &Context,
    name: &str,
    logins: Vec<Login>,
    sandbox: &pb::PodSandboxConfig,
) -> Result<(String, Option<Login>), String> {
    let attempts = if logins.is_empty() { vec![None] } else { logins.into_iter().map(Some).collect() };
    let mut causes: Vec<String> = Vec::new();
    for login in attempts {
        let auth = login.clone().map(|login| pb::AuthConfig { username: login.username, password: login.password, ..Default::default() });
        match context.cri.pull_image(name, auth, Some(sandbox.clone())).await {
            Ok(id) => return Ok((id, login)),
            Err(error) => causes.push(error.to_string()),
        }
    }
    causes.dedup();
    Err(if causes.len() == 1 { causes.remove(0) } else { format!("[{}]", causes.join(", ")) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        let check = |name: &str, expected: Option<&str>| assert_eq!(with_default_tag(name).as_deref(), expected, "{name}");
        check("busybox", Some("busybox:latest"));
        check("busybox:1.36", Some("busybox:1.36"));
        check("registry.k8s.io/pause:3.10", Some("registry.k8s.io/pause:3.10"));
        check("localhost:5000/a/b", Some("localhost:5000/a/b:latest"));
        check("a@sha256:0123456789abcdef0123456789abcdef", Some("a@sha256:0123456789abcdef0123456789abcdef"));
        check("Busybox", None);
        check("", None);
        check("a b", None);
        check("a:", None);
        check("-a", None);
        check("a//b", None);
    }

    #[test]
    fn an_image_without_a_user_runs_as_root() {
        let uid = |image: pb::Image| Present::from(image).uid;
        assert_eq!(uid(pb::Image::default()), Some(0));
        assert_eq!(uid(pb::Image { uid: Some(pb::Int64Value { value: 7 }), ..Default::default() }), Some(7));
        assert_eq!(uid(pb::Image { username: "www".into(), ..Default::default() }), None);
    }
}
