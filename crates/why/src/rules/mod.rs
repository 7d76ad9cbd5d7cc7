//! The rules: pure functions from an object in a snapshot to a verdict. A rule reports only what the snapshot shows.

mod admission;
mod autoscaler;
mod config;
mod container;
mod deletion;
mod details;
mod edit;
mod node;
mod pod;
pub mod route;
mod scheduling;
pub mod service;
pub mod storage;
pub mod traffic;
mod workload;

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};

use jiff::Timestamp;
use serde_json::Value;

use crate::object::{Json, Labels, Object};
use crate::report::{MAX_DETAILED, group};
use crate::snapshot::{Lookup, Snapshot};
use crate::{Error, Finding, Fix, Query, Ref, Report};

pub const UNEXPLAINED: &str = "Unexplained";
/// Seconds before a state that is normal for a moment, such as a pending finalizer, counts as a failure.
const GRACE: i64 = 30;
/// Seconds before waiting without any error counts as a failure.
const STALLED: i64 = 300;
/// Bounds recursion over references, which users control.
const MAX_DEPTH: usize = 24;

const WORKLOADS: &[&str] = &["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "CronJob", "Job"];
const NAMESPACED: &[&str] = &["Ingress", "HTTPRoute", "Gateway", "Service", "Pod", "PersistentVolumeClaim", "HorizontalPodAutoscaler"];
const WEBHOOKS: &[&str] = &["ValidatingWebhookConfiguration", "MutatingWebhookConfiguration"];
const CLUSTER_SCOPED: &[&str] = &["Node", "Namespace", "PersistentVolume", "APIService"];

#[derive(Clone)]
pub enum Verdict {
    /// Nothing that could be read is wrong. The snapshot tracks what could not.
    Healthy,
    Progressing,
    Broken(Vec<Finding>),
}

impl Verdict {
    fn is_broken(&self) -> bool {
        matches!(self, Self::Broken(_))
    }

    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Broken(mut findings), Self::Broken(more)) => {
                findings.extend(more);
                Self::Broken(findings)
            }
            (Self::Broken(findings), _) | (_, Self::Broken(findings)) => Self::Broken(findings),
            (Self::Healthy, Self::Healthy) => Self::Healthy,
            _ => Self::Progressing,
        }
    }

    /// Applies `next` unless a cause has been found.
    fn or_else(self, next: impl FnOnce() -> Self) -> Self {
        if self.is_broken() { self } else { self.and(next()) }
    }

    fn map(self, change: impl Fn(Finding) -> Finding) -> Self {
        if let Self::Broken(findings) = self { Self::Broken(findings.into_iter().map(change).collect()) } else { self }
    }

    /// Prepends a dependent object to each chain.
    fn via(self, id: &Ref) -> Self {
        self.map(|mut finding| {
            finding.chain.insert(0, id.clone());
            finding
        })
    }
}

impl From<Finding> for Verdict {
    fn from(finding: Finding) -> Self {
        Self::Broken(vec![finding])
    }
}

impl From<Option<Finding>> for Verdict {
    fn from(finding: Option<Finding>) -> Self {
        finding.map_or(Self::Healthy, Self::from)
    }
}

impl<T: Into<Self>> FromIterator<T> for Verdict {
    fn from_iter<I: IntoIterator<Item = T>>(verdicts: I) -> Self {
        verdicts.into_iter().map(Into::into).fold(Self::Healthy, Self::and)
    }
}

/// One evaluation of the rules.
pub struct Context<'a> {
    snapshot: &'a Snapshot,
    /// The user asked about one object, so states that may be deliberate, such as a suspended CronJob, are reported too.
    targeted: bool,
    /// The objects being checked. A webhook that blocks its own pods is a cycle.
    stack: RefCell<Vec<Ref>>,
    /// Scheduling verdicts by ReplicaSet or Job, whose pods are interchangeable.
    placements: RefCell<HashMap<Ref, Verdict>>,
}

impl std::ops::Deref for Context<'_> {
    type Target = Snapshot;

    fn deref(&self) -> &Snapshot {
        self.snapshot
    }
}

impl<'a> Context<'a> {
    pub fn new(snapshot: &'a Snapshot, targeted: bool) -> Self {
        Self { snapshot, targeted, stack: RefCell::default(), placements: RefCell::default() }
    }

    pub fn check(&self, object: &Object) -> Verdict {
        if object.pod.ready && object.pod.restarts == 0 && object.is_active() {
            return Verdict::Healthy;
        }
        if self.stack.borrow().contains(&object.id) || self.stack.borrow().len() > MAX_DEPTH {
            return Verdict::Progressing;
        }
        self.stack.borrow_mut().push(object.id.clone());
        let verdict = rule(object)(self, object);
        self.stack.borrow_mut().pop();
        verdict.via(&object.id)
    }

    /// Checks a dependency; `fix` says what to do if it does not exist.
    fn follow(&self, id: &Ref, fix: impl FnOnce() -> Fix) -> Verdict {
        match self.lookup(id) {
            Lookup::Found(object) => self.check(object),
            Lookup::Missing => Finding::missing(id).fix(fix()).into(),
            Lookup::Unknown => Verdict::Healthy,
        }
    }

    fn controller(&self, object: &Object) -> Option<&'a Object> {
        let id = object.controller.as_ref().filter(|id| WORKLOADS.contains(&id.kind.as_str()))?;
        self.snapshot.get(id).filter(|controller| object.parent_uid.as_ref() == Some(&controller.uid))
    }

    /// The object in which users edit the pod template.
    pub fn workload<'b>(&'b self, object: &'b Object) -> &'b Object {
        self.controller(object).map_or(object, |controller| self.controller(controller).unwrap_or(controller))
    }

    /// For an object that waits without a known cause.
    fn waiting(&self, object: &Object, since: Option<Timestamp>, state: &str) -> Verdict {
        if self.age(since) < STALLED { Verdict::Progressing } else { self.unexplained(object, state).into() }
    }

    fn unexplained(&self, object: &Object, state: &str) -> Finding {
        let cause = &self.workload(object).id;
        let subject = if *cause == object.id { cause.to_string() } else { format!("A {} of {cause}", object.id.kind) };
        let mut finding = Finding::new(UNEXPLAINED, cause, format!("{subject} {state}; the cause could not be determined"));
        finding.details.started = object.created;
        for event in self.warnings(object).into_iter().take(2) {
            // Events about a container quote its probes, hooks and expanded variables.
            if event.text("involvedObject.fieldPath").is_empty() {
                finding = finding.evidence(message(event));
            } else {
                finding.details.output.extend([message(event), "\n".into()]);
            }
        }
        finding
    }

    /// A mistyped namespace must not look healthy. Tenants often may not read their Namespace, so it is read only if it has no pods.
    pub fn require_namespace(&self, name: &str) -> Result<(), Error> {
        let id = Ref::new("Namespace", "", name);
        if self.list("Pod", name).is_some_and(<[_]>::is_empty) && self.is_missing(&id) { Err(Error::NotFound(id)) } else { Ok(()) }
    }

    /// The objects that are not checked through their controller.
    fn roots(&self, kinds: &[&[&str]], namespace: &str) -> Vec<&'a Object> {
        self.list("EndpointSlice", namespace);
        let objects = kinds.iter().copied().flatten().flat_map(|kind| self.snapshot.each(kind, namespace));
        let is_root = |object: &&Object| {
            !(object.id.kind == "Pod" || WORKLOADS.contains(&object.id.kind.as_str())) || self.controller(object).is_none()
        };
        objects.filter(is_root).collect()
    }
}

fn rule(object: &Object) -> fn(&Context, &Object) -> Verdict {
    match object.id.kind.as_str() {
        _ if object.deleted.is_some() => deletion::check,
        "Pod" => pod::check,
        "Deployment" => workload::deployment,
        "ReplicaSet" | "ReplicationController" | "StatefulSet" => workload::replicated,
        "DaemonSet" => workload::daemon_set,
        "Job" => workload::job,
        "CronJob" => workload::cron_job,
        "Service" => service::check,
        "Endpoints" => |cx, endpoints| {
            cx.get(&endpoints.id.sibling("Service", &endpoints.id.name)).map(|service| cx.check(service)).into_iter().collect()
        },
        "Ingress" => route::ingress,
        "HTTPRoute" => route::http_route,
        "Gateway" => route::gateway,
        "PersistentVolumeClaim" => storage::claim,
        "PersistentVolume" => storage::volume,
        "Node" => node::check,
        "PodDisruptionBudget" => node::budget,
        "HorizontalPodAutoscaler" => autoscaler::check,
        "APIService" => admission::api_service,
        kind if WEBHOOKS.contains(&kind) => admission::webhooks,
        _ => generic,
    }
}

/// Any other kind: the workloads that it controls, then its conventional conditions.
fn generic(cx: &Context, object: &Object) -> Verdict {
    let kinds = WORKLOADS.iter().chain(&["Pod"]).filter(|_| object.id.kind.contains('.') && !object.id.namespace.is_empty());
    let children: Verdict = kinds.flat_map(|kind| cx.children(kind, object).unwrap_or_default()).map(|child| cx.check(child)).collect();
    children.or_else(|| conditions(cx, object, object.at("status")))
}

fn conditions(cx: &Context, object: &Object, status: &Value) -> Verdict {
    const POSITIVE: &[&str] = &["Ready", "Available", "Established", "Accepted", "ResolvedRefs", "Programmed"];
    match status.items("conditions").find(|condition| POSITIVE.contains(&condition.text("type")) && condition["status"] != "True") {
        Some(condition) if condition["status"] == "False" => {
            let summary = format!("{} reports {}=False", object.id, condition.text("type"));
            Finding::new("ConditionFalse", &object.id, summary).evidence(message(condition)).into()
        }
        Some(condition) => cx.waiting(object, condition.time("lastTransitionTime").max(object.created), "has an unknown status"),
        None => Verdict::Healthy,
    }
}

pub fn report(snapshot: &Snapshot, query: &Query) -> Result<Report, Error> {
    let cx = Context::new(snapshot, matches!(query, Query::Object(_) | Query::Traffic(_)));
    let (mut verdict, roots) = match query {
        Query::Cluster => (Verdict::Healthy, cx.roots(&[CLUSTER_SCOPED, WEBHOOKS, NAMESPACED, WORKLOADS], "")),
        Query::Namespace(name) => (Verdict::Healthy, cx.require_namespace(name).map(|()| cx.roots(&[NAMESPACED, WORKLOADS], name))?),
        Query::Object(id) if id.kind == "Namespace" && cx.require(id)?.deleted.is_none() => {
            return report(snapshot, &Query::Namespace(id.name.clone()));
        }
        Query::Object(id) => (Verdict::Healthy, vec![cx.require(id)?]),
        Query::Traffic(traffic) => (traffic::check(&cx, traffic)?, Vec::new()),
    };
    let mut progressing = Vec::new();
    for root in roots {
        match cx.check(root) {
            Verdict::Progressing => progressing.push(root.id.clone()),
            other => verdict = verdict.and(other),
        }
    }
    let mut findings = if let Verdict::Broken(findings) = verdict { group(findings) } else { Vec::new() };
    findings.iter_mut().take(MAX_DETAILED).for_each(|finding| details::add(&cx, finding));
    let unreadable = snapshot.unreadable();
    Ok(Report { healthy: findings.is_empty() && unreadable.is_empty(), findings, progressing, unreadable })
}

/// `Reason: message` of an event, a condition or a container state.
fn message(status: &Value) -> String {
    [status.text("reason"), status.text("message")].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
}

/// Distinct items for a line of evidence.
fn listing<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: BTreeSet<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { "none".into() } else { crate::text::shorten(&Vec::from_iter(items).join(", ")) }
}

fn label_list(labels: &Labels) -> String {
    listing(labels.iter().map(|(key, value)| format!("{key}={value}")))
}

/// The candidate of which `word` may be a misspelling.
fn similar<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let distances =
        candidates.into_iter().map(|candidate| (strsim::osa_distance(&word.to_lowercase(), &candidate.to_lowercase()), candidate));
    distances.min().filter(|(distance, _)| *distance <= (word.len() / 3).min(2)).map(|(_, candidate)| candidate)
}

/// Points a dangling reference at the object with a similar name, if there is one.
fn retarget(cx: &Context, holder: &Object, pointer: &str, missing: &Ref) -> Fix {
    match similar(&missing.name, cx.each(&missing.kind, &missing.namespace).map(|object| object.id.name.as_str())) {
        Some(name) => Fix::new(format!("Create it, or refer to {}/{name}.", missing.kind)).replace(&holder.id, pointer, &name.into()),
        None => Fix::new(format!("Create it, or refer to another {}.", missing.kind))
            .replace(&holder.id, pointer, &"<TARGET>".into())
            .input("TARGET"),
    }
}
