//! Resizing a pod in place (KEP-1287): the size that it was granted, the one that its containers run with, and what lies between. Pure but for the file
//! that an earlier kubelet left.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use api::core::v1::{Container, Pod, ResourceRequirements};
use host::cgroups::Limits;
use serde::{Deserialize, Serialize};

use super::pod_level::inherit;
use super::resources::{limit, millis, request};
use super::{init_containers, regular_containers};

/// The resources of each container by its name, and of the pod as a whole.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sizes {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<ResourceRequirements>,
    pub containers: BTreeMap<String, ResourceRequirements>,
}

impl Sizes {
    pub fn of(pod: &Pod) -> Self {
        let all = init_containers(pod).iter().chain(regular_containers(pod));
        Self {
            pod: super::spec(pod).resources.clone(),
            containers: all.map(|container| (container.name.clone(), container.resources.clone().unwrap_or_default())).collect(),
        }
    }

    /// The pod in this size.
    pub fn put_on(&self, pod: &Pod) -> Pod {
        let mut pod = pod.clone();
        let Some(spec) = &mut pod.spec else { return pod };
        spec.resources.clone_from(&self.pod);
        for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
            if let Some(resources) = self.containers.get(&container.name) {
                container.resources = Some(resources.clone());
            }
        }
        pod
    }
}

/// Why a size is not granted, or not reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    pub reason: String,
    pub message: String,
    /// The version of the spec that asked for it.
    pub generation: Option<i64>,
}

/// Where a pod stands on its way from one size to another. It is kept on disk: after a restart of the kubelet the spec may ask for a size that was never
/// granted, and the runtime does not tell requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Resize {
    /// What other pods of the node are measured against.
    pub granted: Sizes,
    /// What the running containers were told last.
    pub given: Sizes,
    pub pending: Option<Cause>,
    pub progress: Option<Cause>,
}

impl Resize {
    pub fn new(pod: &Pod) -> Self {
        let sizes = Sizes::of(pod);
        Self { granted: sizes.clone(), given: sizes, pending: None, progress: None }
    }

    /// The pod in its granted size, and as it is asked for where that is another.
    pub fn view(&self, pod: Arc<Pod>) -> (Arc<Pod>, Option<Arc<Pod>>) {
        if Sizes::of(&pod) == self.granted { (pod, None) } else { (Arc::new(self.granted.put_on(&pod)), Some(pod)) }
    }

    /// What an earlier kubelet left of the pod; `None` where there is nothing that can be used.
    pub fn load(path: &Path) -> Option<Self> {
        let text = match std::fs::read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read a pod's allocated resources; using its spec");
                return None;
            }
        };
        let read = serde_json::from_slice(&text);
        read.inspect_err(|error| tracing::warn!(path = %path.display(), %error, "cannot read a pod's allocated resources; using its spec"))
            .ok()
    }

    pub fn save(&self, path: &Path) -> std::io::Result<()> {
        let fresh = path.with_extension("new");
        crate::files::write(&fresh, &serde_json::to_vec(self)?, crate::files::STATE_MODE)?;
        std::fs::rename(&fresh, path)
    }
}

/// The resources that can be resized, in the order in which they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Memory,
    Cpu,
}

impl Resource {
    pub const ALL: [Self; 2] = [Self::Memory, Self::Cpu];

    fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Cpu => "cpu",
        }
    }

    /// The container's limit or, without one, its request, in thousandths.
    pub fn size(self, container: &Container) -> i64 {
        millis(limit(container, self.name()).or_else(|| request(container, self.name())))
    }

    /// `base` with this resource's request and limit from `other`.
    pub fn taken_from(self, base: &ResourceRequirements, other: &ResourceRequirements) -> ResourceRequirements {
        let mut out = base.clone();
        for (into, from) in [(&mut out.requests, &other.requests), (&mut out.limits, &other.limits)] {
            match from.as_ref().and_then(|list| list.get(self.name())) {
                Some(value) => drop(into.get_or_insert_default().insert(self.name().to_owned(), value.clone())),
                None => drop(into.as_mut().map(|list| list.remove(self.name()))),
            }
        }
        out
    }

    /// The part of a pod's limits that is this resource's, where it grows or where it shrinks: growing goes before the containers', shrinking after.
    pub fn limits(self, now: &Limits, next: &Limits, growing: bool) -> Limits {
        let size = |value: i64| if value < 0 { i64::MAX } else { value };
        // A limit that goes is one without end.
        let pick = |now: Option<i64>, next: Option<i64>| {
            next.or(now.map(|_| -1)).filter(|next| (size(*next) > size(now.unwrap_or(-1))) == growing)
        };
        match self {
            Self::Memory => Limits { memory_bytes: pick(now.memory_bytes, next.memory_bytes), ..Limits::default() },
            Self::Cpu => Limits {
                cpu_shares: pick(now.cpu_shares, next.cpu_shares),
                cpu_quota_us: pick(now.cpu_quota_us, next.cpu_quota_us),
                cpu_period_us: next.cpu_period_us,
                ..Limits::default()
            },
        }
    }
}

/// How a running container differs from its granted size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    None,
    InPlace,
    /// Its policy for one of the changed resources wants a restart.
    Restart,
}

/// `given`: what it was told last; a container that is not known there runs with what it has.
pub fn change(pod: &Pod, container: &Container, given: &Sizes) -> Change {
    let Some(own) = given.containers.get(&container.name) else { return Change::None };
    let before = Container { resources: Some(own.clone()), ..Container::default() };
    let before = inherit(given.pod.as_ref(), &before);
    let container = &*inherit(super::spec(pod).resources.as_ref(), container);
    let differs = |name: &str| {
        millis(request(container, name)) != millis(request(&before, name)) || millis(limit(container, name)) != millis(limit(&before, name))
    };
    let restarts = |name: &str| {
        let policy = container.resize_policy.iter().flatten().find(|policy| policy.resource_name == name);
        policy.is_some_and(|policy| policy.restart_policy == "RestartContainer")
    };
    let changed: Vec<&str> = Resource::ALL.map(Resource::name).into_iter().filter(|name| differs(name)).collect();
    match (changed.is_empty(), changed.iter().any(|name| restarts(name))) {
        (true, _) => Change::None,
        (_, true) => Change::Restart,
        _ => Change::InPlace,
    }
}

/// What events say about a resize (pkg/kubelet/events): `Pod resize completed: {...}`.
pub fn note(what: &str, pod: &Pod, cause: &Cause) -> String {
    let list = |containers: &[Container]| -> Vec<serde_json::Value> {
        containers.iter().map(|container| serde_json::json!({"name": container.name, "resources": container.resources})).collect()
    };
    let mut out = serde_json::Map::new();
    if !init_containers(pod).is_empty() {
        out.insert("initContainers".into(), list(init_containers(pod)).into());
    }
    out.insert("containers".into(), list(regular_containers(pod)).into());
    out.insert("generation".into(), cause.generation.unwrap_or(0).into());
    if !cause.message.is_empty() {
        out.insert("error".into(), cause.message.clone().into());
    }
    format!("Pod resize {what}: {}", serde_json::Value::Object(out))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(resources: &Value, policy: Value) -> Pod {
        serde_json::from_value(json!({"spec": {"containers": [{"name": "a", "resources": resources, "resizePolicy": policy}]}})).unwrap()
    }

    #[test]
    fn what_a_new_size_means_for_a_container() {
        let small = json!({"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "64Mi"}});
        let given = Sizes::of(&pod(&small, json!([])));
        let check = |resources: Value, policy: &Value, expected: Change| {
            let pod = pod(&resources, policy.clone());
            assert_eq!(change(&pod, &regular_containers(&pod)[0], &given), expected, "{resources} {policy}");
        };
        let policy = json!([{"resourceName": "cpu", "restartPolicy": "NotRequired"}, {"resourceName": "memory", "restartPolicy": "RestartContainer"}]);
        let more_cpu = json!({"requests": {"cpu": "200m", "memory": "64Mi"}, "limits": {"memory": "64Mi"}});
        let more_memory = json!({"requests": {"cpu": "0.1", "memory": "64Mi"}, "limits": {"memory": "128Mi"}});
        check(small.clone(), &policy, Change::None);
        check(more_cpu.clone(), &policy, Change::InPlace);
        check(more_memory.clone(), &policy, Change::Restart);
        check(more_memory, &json!([]), Change::InPlace);
        let unknown = pod(&more_cpu, policy);
        assert_eq!(change(&unknown, &regular_containers(&unknown)[0], &Sizes::default()), Change::None);
    }

    #[test]
    fn a_granted_size_stays_while_another_is_asked_for() {
        let now = Arc::new(pod(&json!({"requests": {"cpu": "1"}}), json!([])));
        let resize = Resize::new(&now);
        assert_eq!(resize.view(now.clone()), (now.clone(), None));
        let asked = Arc::new(pod(&json!({"requests": {"cpu": "2"}}), json!([])));
        assert_eq!(resize.view(asked.clone()), (now, Some(asked)));
    }

    #[test]
    fn growth_comes_first_and_shrinking_last() {
        let limits = |memory: Option<i64>, quota: Option<i64>, shares: i64| Limits {
            cpu_shares: Some(shares),
            cpu_quota_us: quota,
            cpu_period_us: 100_000,
            memory_bytes: memory,
            ..Limits::default()
        };
        let (now, next) = (limits(Some(10), Some(500), 100), limits(Some(20), Some(400), 200));
        assert_eq!(Resource::Memory.limits(&now, &next, true).memory_bytes, Some(20));
        assert_eq!(Resource::Memory.limits(&now, &next, false), Limits::default());
        let (first, last) = (Resource::Cpu.limits(&now, &next, true), Resource::Cpu.limits(&now, &next, false));
        assert_eq!((first.cpu_shares, first.cpu_quota_us), (Some(200), None));
        assert_eq!((last.cpu_shares, last.cpu_quota_us), (None, Some(400)));
        assert_eq!(Resource::Memory.limits(&now, &limits(None, None, 1), true).memory_bytes, Some(-1));
        // From no limit to one is shrinking.
        assert_eq!(Resource::Memory.limits(&limits(None, None, 1), &next, false).memory_bytes, Some(20));
    }

    #[test]
    fn one_resource_at_a_time() {
        let read = |value: Value| -> ResourceRequirements { serde_json::from_value(value).unwrap() };
        let base = read(json!({"requests": {"cpu": "1", "memory": "1Mi"}, "limits": {"cpu": "1"}}));
        let other = read(json!({"requests": {"cpu": "2", "memory": "2Mi"}, "limits": {"memory": "2Mi"}}));
        let memory = read(json!({"requests": {"cpu": "1", "memory": "2Mi"}, "limits": {"cpu": "1", "memory": "2Mi"}}));
        assert_eq!(Resource::Memory.taken_from(&base, &other), memory);
        assert_eq!(Resource::Cpu.taken_from(&memory, &other).requests, other.requests);
    }

    #[test]
    fn it_is_known_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("resize.json");
        assert_eq!(Resize::load(&path), None);
        let mut resize = Resize::new(&pod(&json!({"requests": {"cpu": "1"}}), json!([])));
        resize.pending = Some(Cause { reason: "Deferred".into(), message: "m".into(), generation: Some(3) });
        resize.save(&path).unwrap();
        assert_eq!(Resize::load(&path), Some(resize));
        std::fs::write(&path, "{").unwrap();
        assert_eq!(Resize::load(&path), None);
    }
}
