//! Services: selector, pods, target ports, endpoints and load balancer.

use serde_json::{Value, json};

use super::{Context, GRACE, STALLED, Verdict, label_list, listing, message, similar};
use crate::object::{Json, Labels, Object, plain};
use crate::snapshot::selects;
use crate::{Finding, Fix};

pub fn pods<'a>(cx: &'a Context, service: &Object) -> Option<Vec<&'a Object>> {
    let mut pods = cx.select("Pod", &service.id.namespace, &service.string_map("spec.selector"))?;
    pods.retain(|pod| pod.is_active());
    Some(pods)
}

pub fn slices<'a>(cx: &'a Context, service: &Object) -> Option<Vec<&'a Object>> {
    cx.select("EndpointSlice", &service.id.namespace, &Labels::from([("kubernetes.io/service-name".into(), service.id.name.clone())]))
}

pub fn ready_endpoints(slice: &Object) -> impl Iterator<Item = &Value> {
    slice.items("endpoints").filter(|endpoint| endpoint["conditions"]["ready"] != false)
}

pub fn check(cx: &Context, service: &Object) -> Verdict {
    if service.text("spec.type") == "ExternalName" {
        return Verdict::Healthy;
    }
    let ports = || service.items("spec.ports").map(|port| target_port(cx, service, port)).collect();
    backends(cx, service).or_else(ports).and(load_balancer(cx, service))
}

pub fn backends(cx: &Context, service: &Object) -> Verdict {
    let (id, selector) = (&service.id, service.string_map("spec.selector"));
    let is_empty = slices(cx, service).is_some_and(|slices| slices.into_iter().flat_map(ready_endpoints).next().is_none());
    if selector.is_empty() {
        let finding = || {
            Finding::new("NoEndpoints", id, format!("{id} has neither a selector nor ready endpoints"))
                .fix(Fix::new("Add a selector, or create an EndpointSlice."))
        };
        return (is_empty && (cx.targeted || cx.age(service.created) >= GRACE)).then(finding).into();
    }
    let Some(pods) = pods(cx, service) else { return Verdict::Healthy };
    if pods.is_empty() {
        // Built-in components match selectors without being pods.
        let mut endpoints = slices(cx, service).into_iter().flatten().flat_map(ready_endpoints);
        let is_built_in = id.namespace == "kube-system" && endpoints.any(|endpoint| endpoint["targetRef"].is_null());
        return if is_built_in { Verdict::Healthy } else { without_pods(cx, service, &selector) };
    }
    let check = |pod: &&Object| match cx.check(pod) {
        verdict if verdict.is_broken() && cx.workload(pod).id != pod.id => verdict.via(&cx.workload(pod).id),
        verdict => verdict,
    };
    match pods.iter().map(check).collect() {
        Verdict::Healthy if is_empty => {
            let ready = pods.iter().filter_map(|pod| pod.condition("Ready", "True")?.time("lastTransitionTime")).min();
            cx.waiting(service, ready.max(service.created), "has ready pods but no ready endpoints")
        }
        verdict => verdict,
    }
}

fn without_pods(cx: &Context, service: &Object, selector: &Labels) -> Verdict {
    let id = &service.id;
    let workloads: Vec<&Object> = ["Deployment", "StatefulSet", "DaemonSet"].iter().flat_map(|kind| cx.each(kind, &id.namespace)).collect();
    let labels = |object: &Object| object.template().string_map("metadata.labels");
    // A Service for one replica of a StatefulSet selects a label that is not in the template.
    let replica_of = selector
        .get("statefulset.kubernetes.io/pod-name")
        .and_then(|name| name.rsplit_once('-'))
        .map(|(set, _)| id.sibling("StatefulSet", set));
    let matching = workloads.iter().filter(|workload| selects(selector, &labels(workload)) || replica_of.as_ref() == Some(&workload.id));
    if let Some(workload) = matching.max_by_key(|workload| workload.int("spec.replicas")) {
        if workload["spec"]["replicas"] != 0 {
            return cx.check(workload).and(Verdict::Progressing);
        }
        let finding = Finding::new("ScaledToZero", &workload.id, format!("{} is scaled to zero", workload.id))
            .evidence(format!("{id} has no other pods"));
        return finding.fix(Fix::new("Scale it up.").run("scale", &workload.id, &["--replicas=1"])).into();
    }
    let finding = Finding::new("SelectorMismatch", id, format!("The selector of {id} matches no pod"))
        .evidence(format!("selector: {}", label_list(selector)));
    let likeness = |object: &Object| {
        let values = labels(object);
        usize::from(object.id.name == id.name)
            + selector.values().filter(|value| similar(value, values.values().map(String::as_str)).is_some()).count()
    };
    let bare_pods = cx.each("Pod", &id.namespace).filter(|pod| pod.controller.is_none() && pod.is_active() && !pod.labels.is_empty());
    let Some(closest) = bare_pods.chain(workloads).filter(|object| likeness(object) > 0).max_by_key(|object| likeness(object)) else {
        return finding.fix(Fix::new("Deploy the application in this namespace, or correct the selector.")).into();
    };
    let stable =
        Some(closest.string_map("spec.selector.matchLabels")).filter(|labels| !labels.is_empty()).unwrap_or_else(|| labels(closest));
    let fix =
        Fix::new(format!("If the Service is meant for {}, select its labels.", closest.id)).replace(id, "/spec/selector", &json!(stable));
    finding.evidence(format!("closest: {} with {}", closest.id, label_list(&labels(closest)))).fix(fix).into()
}

pub fn target_port(cx: &Context, service: &Object, port: &Value) -> Option<Finding> {
    fn declared(pod: &Object) -> impl Iterator<Item = &Value> {
        pod.containers().flat_map(|container| container.items("ports"))
    }
    let (id, target) = (&service.id, &port["targetPort"]);
    // A container may listen on a port number that it does not declare.
    if target.is_number() && !cx.targeted {
        return None;
    }
    let pods = pods(cx, service)?;
    let is_target = |other: &Value| other["name"] == *target || other["containerPort"] == *target;
    let pod = *pods.first()?;
    if pods.iter().copied().flat_map(declared).any(|other| is_target(other) && other["protocol"] == port["protocol"])
        || (target.is_number() && pod.items("spec.containers").any(|container| !container.has("ports")))
    {
        return None;
    }
    let index = service.items("spec.ports").position(|other| other == port)?;
    let fix = match (declared(pod).find(|other| is_target(other)), declared(pod).next()) {
        (Some(other), _) => {
            Fix::new("Use the container's protocol.").replace(id, &format!("/spec/ports/{index}/protocol"), &other["protocol"])
        }
        (None, Some(other)) => Fix::new("Target a port that the container declares.").replace(
            id,
            &format!("/spec/ports/{index}/targetPort"),
            &other["containerPort"],
        ),
        (None, None) => Fix::new("Name the port in the container, or use its number as targetPort."),
    };
    let summary = format!("{id} targets port {}/{}, which its pods do not declare", plain(target), port.text("protocol"));
    let caveat = if target.is_number() { "not tested: whether a process listens on the undeclared port" } else { "" };
    Some(
        Finding::new("TargetPortMismatch", id, summary)
            .evidence(format!("container ports: {}", port_list(declared(pod), "containerPort")))
            .evidence(caveat)
            .fix(fix),
    )
}

pub fn port_list<'a>(ports: impl Iterator<Item = &'a Value>, field: &str) -> String {
    listing(ports.map(|port| format!("{}/{} {}", port[field], port.text("protocol"), port.text("name")).trim_end().to_owned()))
}

fn load_balancer(cx: &Context, service: &Object) -> Verdict {
    if service.text("spec.type") != "LoadBalancer" || service.items("status.loadBalancer.ingress").next().is_some() {
        return Verdict::Healthy;
    }
    let evidence = match cx.warning(service, &["SyncLoadBalancerFailed", "AllocationFailed"]) {
        Some(event) => message(event),
        None if cx.age(service.created) < STALLED => return Verdict::Progressing,
        None => "no load balancer controller has reported on it".into(),
    };
    let fix = Fix::new("Resolve that, or use the Service's node ports instead.").patch(&service.id, &json!({"spec": {"type": "NodePort"}}));
    Finding::new("LoadBalancerPending", &service.id, format!("{} has no external address", service.id)).evidence(evidence).fix(fix).into()
}
