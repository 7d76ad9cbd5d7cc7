//! Pods without a node. The scheduler's own filters find the node that is closest to fitting, and what rules it out.

use std::sync::Arc;

use api::quantity::{Amount, Format};
use client::Delta;
use scheduler::framework::PreFilter;
use scheduler::plugins::taint_toleration;
use scheduler::state::{Cache, NodeInfo, PodInfo};
use serde_json::{Value, json};

use super::{Context, GRACE, STALLED, Verdict, edit, label_list, listing, node, storage};
use crate::object::{Json, Labels, Object};
use crate::{Finding, Fix, Ref};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// A filter that rejects a node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    NodeAffinity,
    Volume,
    Cordon,
    Taint,
    Resources,
    HostPort,
    PodAffinity,
    Spread,
}

/// By plugin name, the most fundamental first.
const FILTERS: [(&str, Obstacle); 9] = [
    ("NodeAffinity", Obstacle::NodeAffinity),
    ("VolumeBinding", Obstacle::Volume),
    ("VolumeZone", Obstacle::Volume),
    ("NodeUnschedulable", Obstacle::Cordon),
    ("TaintToleration", Obstacle::Taint),
    ("NodeResourcesFit", Obstacle::Resources),
    ("NodePorts", Obstacle::HostPort),
    ("InterPodAffinity", Obstacle::PodAffinity),
    ("PodTopologySpread", Obstacle::Spread),
];

impl Obstacle {
    /// How strongly it suggests that the pod is not meant for the node.
    fn distance(self, node: &NodeInfo) -> usize {
        match self {
            Self::NodeAffinity | Self::Volume => 16,
            Self::Taint if node.taints().iter().any(|taint| !taint.key.starts_with("node.kubernetes.io/")) => 8,
            Self::Cordon | Self::Taint => 1,
            _ => 3,
        }
    }
}

pub fn check(cx: &Context, pod: &Object) -> Verdict {
    let Some(condition) = pod.condition("PodScheduled", "False").filter(|condition| condition["reason"] != "SchedulingGated") else {
        return storage::of_pod(cx, pod).or_else(|| unattempted(cx, pod));
    };
    let explain = || {
        simulate(cx, pod).unwrap_or_else(|| {
            let cause = &cx.workload(pod).id;
            if cx.age(pod.created) < GRACE {
                Verdict::Progressing
            } else {
                Finding::new("Unschedulable", cause, format!("The scheduler finds no node for {cause}")).into()
            }
        })
    };
    storage::of_pod(cx, pod).or_else(|| {
        let verdict = match pod.controller.as_ref().filter(|owner| matches!(owner.kind.as_str(), "ReplicaSet" | "Job")) {
            Some(owner) => cx.placements.borrow_mut().entry(owner.clone()).or_insert_with(explain).clone(),
            None => explain(),
        };
        let message = condition.text("message").split(". ").next().unwrap_or_default();
        verdict.map(|finding| finding.evidence(format!("scheduler: {message}")))
    })
}

fn unattempted(cx: &Context, pod: &Object) -> Verdict {
    let (cause, scheduler) = (&cx.workload(pod).id, pod.text("spec.schedulerName"));
    if cx.age(pod.created) < GRACE {
        Verdict::Progressing
    } else if pod.has("spec.schedulingGates") {
        let fix = Fix::new("Repair the controller that lifts the gates, or remove them.")
            .patch(&pod.id, &json!({"spec": {"schedulingGates": null}}));
        let gates = listing(pod.items("spec.schedulingGates").map(|gate| gate.text("name")));
        Finding::new("SchedulingGated", cause, format!("{cause} is held by scheduling gates"))
            .evidence(format!("schedulingGates: {gates}"))
            .fix(fix)
            .into()
    } else if scheduler == scheduler::config::DEFAULT_SCHEDULER_NAME {
        cx.waiting(pod, pod.created, "has not been processed by the scheduler")
    } else {
        Finding::new("SchedulerAbsent", cause, format!("{cause} uses scheduler {scheduler:?}, which has not processed it"))
            .evidence(format!("no PodScheduled condition after {} s", cx.age(pod.created)))
            .fix(edit::pod_spec(cx, pod, "Start that scheduler, or use the default one.", &json!({"schedulerName": "default-scheduler"})))
            .into()
    }
}

/// The cluster as it will be once terminating pods are gone.
fn build_cache(cx: &Context) -> Option<Cache> {
    fn typed<T: codec::Codec>(objects: &[Object]) -> impl Iterator<Item = Arc<T>> {
        objects.iter().filter(|object| object.is_active()).filter_map(Object::typed).map(Arc::new)
    }
    let kinds = ["Node", "Namespace", "PersistentVolumeClaim", "PersistentVolume", "StorageClass", "Pod"];
    let [nodes, namespaces, claims, volumes, classes, pods] = kinds.map(|kind| cx.list(kind, ""));
    let mut cache = Cache::default();
    typed(classes?).for_each(|class| cache.volumes.classes.changed(&Delta::Added(class)));
    typed(claims?).for_each(|claim| cache.volumes.claims.changed(&Delta::Added(claim)));
    typed(volumes?).for_each(|volume| cache.volumes.volumes.changed(&Delta::Added(volume)));
    typed::<api::core::v1::Namespace>(namespaces?).for_each(|namespace| cache.set_namespace(&namespace));
    typed(nodes?).for_each(|node| cache.set_node(&node));
    typed(pods?).for_each(|pod| cache.set_pod(&pod));
    Some(cache)
}

/// `None` if the default filters do not explain the scheduler's decision.
fn simulate(cx: &Context, pod: &Object) -> Option<Verdict> {
    let mut cache = cx.scheduler_cache.lock();
    if cache.is_none() {
        *cache = build_cache(cx);
    }
    let (cache, info) = (cache.as_mut()?, PodInfo::new(Arc::new(pod.typed()?)));
    cache.begin();
    let plugins = scheduler::plugins::defaults(&Default::default());
    let mut filters = Vec::new();
    for (name, obstacle) in FILTERS {
        match plugins.iter().find(|(plugin, _)| plugin.name() == name)?.0.pre_filter(&info, cache) {
            PreFilter::Ask(filter) | PreFilter::Only(_, filter) => filters.push((obstacle, filter)),
            PreFilter::Reject(_) => return None,
            PreFilter::Skip => {}
        }
    }
    let cache = &*cache;
    let rejections =
        |node| filters.iter().filter_map(move |(obstacle, filter)| Some((*obstacle, filter, filter.test(node, cache).err()?.code)));
    let nodes = cache.order().iter().map(|position| cache.at(*position));
    let closest = nodes.min_by_key(|&node| {
        (
            rejections(node).map(|(obstacle, ..)| obstacle.distance(node)).sum::<usize>(),
            node.requested.milli_cpu - node.allocatable.milli_cpu,
        )
    })?;
    let Some((obstacle, filter, code)) = rejections(closest).next() else {
        return (cx.age(pod.created) < STALLED).then_some(Verdict::Progressing);
    };
    if matches!(obstacle, Obstacle::Resources | Obstacle::HostPort | Obstacle::PodAffinity | Obstacle::Spread)
        && rollout_frees_room(cx, pod)
    {
        return Some(Verdict::Progressing);
    }
    let misfit = Misfit { cx, pod, info: &info, node: closest, reason: filter.reasons(code).first()?.to_string() };
    misfit.explain(obstacle).map(Verdict::from)
}

/// An old replica is removed as soon as a new one that already has a node is available.
fn rollout_frees_room(cx: &Context, pod: &Object) -> bool {
    let (Some(set), workload) = (cx.controller(pod), cx.workload(pod)) else { return false };
    let scheduled = cx.children("Pod", set).unwrap_or_default().into_iter().filter(|pod| pod.is_active() && !pod.pod.node.is_empty());
    is_rolling(workload) && scheduled.map(|pod| cx.age(pod.created)).min().is_some_and(|age| age < STALLED)
}

fn is_rolling(workload: &Object) -> bool {
    workload.id.kind == "Deployment" && workload.int("status.replicas") > workload.int("status.updatedReplicas")
}

struct Misfit<'a> {
    cx: &'a Context<'a>,
    pod: &'a Object,
    info: &'a PodInfo,
    node: &'a NodeInfo,
    /// In the filter's words.
    reason: String,
}

impl Misfit<'_> {
    fn explain(&self, obstacle: Obstacle) -> Option<Finding> {
        let node = self.cx.get(&Ref::new("Node", "", &self.node.name))?;
        Some(match obstacle {
            Obstacle::NodeAffinity => node_selection(self.cx, self.pod, node),
            Obstacle::Volume => self
                .finding("VolumeUnavailable", "has a volume that no eligible node can provide")
                .evidence(format!("claims: {}", listing(storage::claims(self.pod))))
                .fix(Fix::new("Provide a matching PersistentVolume, or a node that satisfies the volume's node affinity.")),
            Obstacle::Cordon => node::failure(node).unwrap_or_else(|| node::cordoned(node)),
            Obstacle::Taint => node::failure(node).or_else(|| self.taint())?,
            Obstacle::Resources => self.resources(node),
            Obstacle::HostPort => self.host_port()?,
            Obstacle::PodAffinity => self.pod_affinity(),
            Obstacle::Spread => self.spread(),
        })
    }

    fn finding(&self, reason: &str, predicate: &str) -> Finding {
        let cause = &self.cx.workload(self.pod).id;
        Finding::new(reason, cause, format!("{cause} {predicate}"))
    }

    fn edit(&self, description: &str, patch: &Value) -> Fix {
        edit::pod_spec(self.cx, self.pod, description, patch)
    }

    fn taint(&self) -> Option<Finding> {
        let taint = self.node.taints().iter().find(|taint| !taint_toleration::bears(self.info, std::slice::from_ref(*taint)))?;
        let mut tolerations: Vec<Value> = self.cx.workload(self.pod).template().items("spec.tolerations").cloned().collect();
        tolerations.push(json!({"key": taint.key, "operator": "Exists", "effect": taint.effect}));
        let finding = self.finding("TaintNotTolerated", &format!("does not tolerate taint {}:{}", taint.key, taint.effect));
        let fix = self.edit("Tolerate the taint if the pod belongs on that node.", &json!({"tolerations": tolerations}));
        Some(finding.evidence(format!("closest fit: Node/{}", self.node.name)).fix(fix))
    }

    fn resources(&self, node: &Object) -> Finding {
        let Some(name) = self.reason.strip_prefix("Insufficient ") else {
            let summary = format!("{} has reached its limit of {} pods", node.id, self.node.allowed_pods);
            return Finding::new("TooManyPods", &node.id, summary)
                .without_history()
                .fix(Fix::new("Add a node, or raise the kubelet's maxPods."));
        };
        let show =
            |amount| if name == "cpu" { Amount::from_milli(amount, Format::DecimalSi) } else { Amount::from_int(amount, Format::BinarySi) };
        let (total, used) = (self.node.allocatable.get(name), self.node.requested.get(name));
        let resources = if name.contains('/') {
            json!({"requests": {name: "<REQUEST>"}, "limits": {name: "<REQUEST>"}})
        } else {
            json!({"requests": {name: "<REQUEST>"}})
        };
        let patch = edit::containers(self.pod, |spec| spec["resources"]["requests"].get(name).map(|_| json!({"resources": resources})));
        self.finding(
            "InsufficientResources",
            &format!("requests {} {name}, more than any eligible node has free", show(self.info.requests.get(name))),
        )
        .evidence(format!("closest fit: {}, with {} of {} unrequested", node.id, show((total - used).max(0)), show(total)))
        .fix(self.edit("Add capacity, or lower the request.", &patch).input("REQUEST"))
    }

    fn host_port(&self) -> Option<Finding> {
        let (port, holder) =
            self.info.ports.iter().find_map(|port| {
                Some((port.port, self.node.pods.iter().find(|other| other.ports.iter().any(|used| used.conflicts(port)))?))
            })?;
        let patch = edit::containers(self.pod, |spec| {
            let declared = spec.items("ports").find(|declared| declared["hostPort"] == port)?;
            Some(json!({"ports": [{"containerPort": declared["containerPort"], "hostPort": null}]}))
        });
        let fix = if self.pod.flag("spec.hostNetwork") {
            Fix::new("Use another port, add a node, or turn off hostNetwork.")
        } else {
            self.edit("Remove the hostPort and expose the pod through a Service.", &patch)
        };
        let finding = self.finding("HostPortInUse", &format!("needs host port {port}, which is in use"));
        Some(finding.evidence(format!("pod {} uses it on Node/{}", holder.key, self.node.name)).fix(fix))
    }

    fn pod_affinity(&self) -> Finding {
        if self.reason.contains("existing pods") {
            return self
                .finding("PodAntiAffinity", "is excluded by the anti-affinity of running pods")
                .fix(Fix::new("Add a node, or relax the anti-affinity of those pods."));
        }
        let (reason, field) =
            if self.reason.contains("anti-affinity") { ("PodAntiAffinity", "podAntiAffinity") } else { ("PodAffinity", "podAffinity") };
        let (affinity, workload) = (&self.pod["spec"]["affinity"][field], self.cx.workload(self.pod));
        let relaxed = affinity.items(REQUIRED).map(|term| json!({"weight": 100, "podAffinityTerm": term}));
        let preferred: Vec<Value> = affinity.items(PREFERRED).cloned().chain(relaxed).collect();
        let available = workload.int("status.availableReplicas");
        // Running replicas keep their rule and would repel the pods of a relaxed template, so that rollout would need an outage.
        let fix = if field == "podAffinity" || workload.id.kind != "Deployment" || workload.controller.is_some() || available == 0 {
            self.edit(
                "Add a suitable node, or make the rule a preference.",
                &json!({"affinity": {field: {REQUIRED: null, PREFERRED: preferred}}}),
            )
        } else if available < workload.int("spec.replicas") {
            Fix::new("Add a node, or run only the replicas that fit.").run("scale", &workload.id, &[&format!("--replicas={available}")])
        } else {
            Fix::new("There is no node for a surge pod. Add one, or let the rollout stop an old pod first.")
                .patch(&workload.id, &json!({"spec": {"strategy": {"rollingUpdate": {"maxUnavailable": 1}}}}))
        };
        self.finding(reason, &format!("has a required {field} that no eligible node satisfies"))
            .evidence(format!("{field}: {}", affinity[REQUIRED]))
            .fix(fix)
    }

    fn spread(&self) -> Finding {
        let strict =
            self.pod.items("spec.topologySpreadConstraints").filter(|constraint| constraint["whenUnsatisfiable"] == "DoNotSchedule");
        let keys: Vec<&str> = strict.map(|constraint| constraint.text("topologyKey")).collect();
        let relaxed: Vec<Value> =
            keys.iter().map(|key| json!({"topologyKey": key, "whenUnsatisfiable": "ScheduleAnyway", "minDomains": null})).collect();
        self.finding("TopologySpread", &format!("cannot be spread over {}", listing(keys)))
            .fix(self.edit("Add or label nodes, or make the constraint a preference.", &json!({"topologySpreadConstraints": relaxed})))
    }
}

/// `object` is a pod or a DaemonSet whose node selector or node affinity rules out `node`.
pub fn node_selection(cx: &Context, object: &Object, node: &Object) -> Finding {
    let (cause, spec) = (&cx.workload(object).id, &object.template()["spec"]);
    let selector = spec.string_map("nodeSelector");
    if cx.each("Node", "").any(|node| selector.is_empty() || crate::snapshot::selects(&selector, &node.labels)) {
        return Finding::new("NodeAffinityMismatch", cause, format!("No eligible node satisfies the node affinity of {cause}"))
            .evidence(format!("nodeAffinity: {}", spec["affinity"]["nodeAffinity"][REQUIRED]["nodeSelectorTerms"]))
            .fix(edit::pod_spec(
                cx,
                object,
                "Label a node to match, or drop the requirement.",
                &json!({"affinity": {"nodeAffinity": {REQUIRED: null}}}),
            ));
    }
    let unmet: Labels = selector.clone().into_iter().filter(|(key, value)| node.labels.get(key) != Some(value)).collect();
    let present = cx.each("Node", "").flat_map(|node| &node.labels).filter(|(key, _)| unmet.contains_key(*key));
    let removal: Value = unmet.keys().map(|key| (key.clone(), Value::Null)).collect();
    Finding::new("NodeSelectorMismatch", cause, format!("No node matches the nodeSelector of {cause}: {}", label_list(&selector)))
        .evidence(format!("node labels with such keys: {}", listing(present.map(|(key, value)| format!("{key}={value}")))))
        .fix(edit::pod_spec(cx, object, "Label a node to match, or drop the requirement.", &json!({"nodeSelector": removal})))
}
