//! What objects of the Gateway API say of themselves: upstream's conditions and reasons. Pure but for `publish`.

use std::net::IpAddr;

use api::meta::v1::Time;
use client::{Api, Client, ObjectKey};
use jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::core::DynamicObject;
use serde_json::{Value, json};

use super::plan::Listener;
use super::rules::{Compiled, Fault};
use super::types::{ClassSpec, GatewaySpec, Object, Reference, RouteSpec, TlsPolicySpec};
use super::{CONTROLLER, GROUP, resource};

/// What conformance tests may ask of us (GatewayClass.status.supportedFeatures), in order.
const FEATURES: &[&str] = &[
    "BackendTLSPolicy",
    "BackendTLSPolicySANValidation",
    "GRPCRoute",
    "Gateway",
    "GatewayHTTPListenerIsolation",
    "GatewayPort8080",
    "HTTPRoute",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendRequestHeaderModification",
    "HTTPRouteBackendTimeout",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestMirror",
    "HTTPRouteRequestMultipleMirrors",
    "HTTPRouteRequestPercentageMirror",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteSchemeRedirect",
    "ReferenceGrant",
    "TCPRoute",
    "TLSRoute",
    "TLSRouteModeMixed",
    "TLSRouteModeTerminate",
    "UDPRoute",
];

pub struct Condition {
    kind: &'static str,
    status: bool,
    reason: &'static str,
    message: String,
}

/// A status that is not what the object has.
pub struct Status {
    kind: &'static str,
    key: ObjectKey,
    version: Option<String>,
    pub value: Value,
}

/// True with the reason `good`, or false with the fault's.
fn condition(kind: &'static str, good: &'static str, fault: Option<&Fault>) -> Condition {
    let (reason, message) = fault.map_or((good, String::new()), |(reason, message)| (*reason, message.clone()));
    Condition { kind, status: fault.is_none(), reason, message }
}

/// In the place of those that are there; a time stays until the status changes. Others' conditions stay.
fn merged<S>(old: &Value, new: &[Condition], object: &Object<S>, now: Timestamp) -> Value {
    let old = old.as_array().map(Vec::as_slice).unwrap_or_default();
    let made = new.iter().map(|condition| {
        let status = if condition.status { "True" } else { "False" };
        let same = old.iter().find(|old| old["type"] == condition.kind && old["status"] == status);
        let time = same.map_or_else(|| json!(Time(now)), |old| old["lastTransitionTime"].clone());
        json!({"type": condition.kind, "status": status, "reason": condition.reason, "message": condition.message,
            "observedGeneration": object.meta.generation, "lastTransitionTime": time})
    });
    let others = old.iter().filter(|old| new.iter().all(|condition| old["type"] != condition.kind));
    // Ours alone come and go.
    made.chain(others.filter(|old| old["type"] != "PartiallyInvalid").cloned()).collect()
}

fn status<S>(kind: &'static str, object: &Object<S>, value: Value) -> Option<Status> {
    let fields = value.as_object()?;
    let is_same = fields.iter().all(|(name, value)| object.status.get(name).unwrap_or(&Value::Null) == value);
    let key = ObjectKey::new(object.namespace(), object.name());
    (!is_same).then(|| Status { kind, key, version: object.meta.resource_version.clone(), value })
}

pub fn class(class: &Object<ClassSpec>, now: Timestamp) -> Option<Status> {
    let parameters = class.spec.parameters_ref.as_ref();
    let fault = parameters.map(|reference| ("InvalidParameters", format!("there are no parameters such as {:?} here", reference.name)));
    let conditions = [condition("Accepted", "Accepted", fault.as_ref()), condition("SupportedVersion", "SupportedVersion", None)];
    let features: Vec<Value> = FEATURES.iter().map(|name| json!({"name": name})).collect();
    status(
        "GatewayClass",
        class,
        json!({"conditions": merged(&class.status["conditions"], &conditions, class, now), "supportedFeatures": features}),
    )
}

pub fn gateway(gateway: &Object<GatewaySpec>, listeners: &[Listener<'_>], reached_at: &[IpAddr], now: Timestamp) -> Option<Status> {
    let own: Vec<String> = reached_at.iter().map(ToString::to_string).collect();
    let foreign = gateway.spec.addresses.iter().find(|wanted| !wanted.value.is_empty() && !own.contains(&wanted.value));
    let parameters = gateway.spec.infrastructure.parameters_ref.as_ref();
    let wrong: Vec<&str> = listeners.iter().filter(|listener| !listener.is_served()).map(|listener| listener.spec.name.as_str()).collect();
    let is_none_accepted = !listeners.iter().any(Listener::is_accepted);
    let accepted = if let Some(reference) = parameters {
        condition("Accepted", "", Some(&("InvalidParameters", format!("there are no parameters such as {:?} here", reference.name))))
    } else {
        let mut accepted = condition("Accepted", "Accepted", None);
        if !listeners.iter().all(Listener::is_accepted) {
            (accepted.status, accepted.reason) = (!is_none_accepted, "ListenersNotValid");
            accepted.message = format!("see the status of listeners {}", wrong.join(", "));
        }
        accepted
    };
    let fault = if let Some(wanted) = foreign {
        Some((
            "AddressNotUsable",
            format!("address {:?} does not belong to this ingress controller; available addresses: {}", wanted.value, own.join(", ")),
        ))
    } else if wrong.len() == listeners.len() {
        Some(("Invalid", "no listener can be served".to_owned()))
    } else if own.is_empty() {
        Some(("AddressNotAssigned", "no node serves ingress, or load-balancer-pool has no free address".to_owned()))
    } else {
        None
    };
    let conditions =
        merged(&gateway.status["conditions"], &[accepted, condition("Programmed", "Programmed", fault.as_ref())], gateway, now);
    let listeners: Vec<Value> = listeners.iter().map(|listener| of_listener(gateway, listener, now)).collect();
    let addresses: Vec<Value> = own.iter().map(|address| json!({"type": "IPAddress", "value": address})).collect();
    status("Gateway", gateway, json!({"addresses": addresses, "conditions": conditions, "listeners": listeners}))
}

fn of_listener(gateway: &Object<GatewaySpec>, listener: &Listener<'_>, now: Timestamp) -> Value {
    let name = &listener.spec.name;
    let old = gateway.status["listeners"].as_array().and_then(|all| all.iter().find(|old| old["name"] == name.as_str()));
    let conflict = listener.conflict.as_ref();
    let not_served = (!listener.is_served()).then(|| ("Invalid", "see the other conditions".to_owned()));
    let conditions = [
        condition("Accepted", "Accepted", listener.refused.as_ref().or(conflict)),
        Condition {
            kind: "Conflicted",
            status: conflict.is_some(),
            reason: conflict.map_or("NoConflicts", |fault| fault.0),
            message: conflict.map(|fault| fault.1.clone()).unwrap_or_default(),
        },
        condition("ResolvedRefs", "ResolvedRefs", listener.unresolved.as_ref()),
        condition("Programmed", "Programmed", not_served.as_ref()),
    ];
    let kinds: Vec<Value> = listener.kinds.iter().map(|kind| json!({"group": GROUP, "kind": kind})).collect();
    let conditions = merged(old.map_or(&Value::Null, |old| &old["conditions"]), &conditions, gateway, now);
    json!({"name": name, "attachedRoutes": listener.attached, "supportedKinds": kinds, "conditions": conditions})
}

/// `fault`: why the parent does not take the route.
pub fn of_route(fault: Option<Fault>, compiled: &Compiled) -> Vec<Condition> {
    let dropped = (!compiled.dropped.is_empty()).then(|| ("UnsupportedValue", format!("Dropped Rule: {}", compiled.dropped.join("; "))));
    let (all, some) = if compiled.rules.is_empty() { (dropped, None) } else { (None, dropped) };
    let mut conditions = vec![
        condition("Accepted", "Accepted", fault.or(all).as_ref()),
        condition("ResolvedRefs", "ResolvedRefs", compiled.unresolved.as_ref()),
    ];
    conditions.extend(some.map(|(reason, message)| Condition { kind: "PartiallyInvalid", status: true, reason, message }));
    conditions
}

pub fn route(kind: &'static str, route: &Object<RouteSpec>, parents: Vec<(&Reference, Vec<Condition>)>, now: Timestamp) -> Option<Status> {
    let old = route.status["parents"].as_array().cloned().unwrap_or_default();
    let is_ours = |parent: &Value| parent["controllerName"] == CONTROLLER;
    if parents.is_empty() && !old.iter().any(is_ours) {
        return None;
    }
    let mut list: Vec<Value> = old.iter().filter(|parent| !is_ours(parent)).cloned().collect();
    for (reference, conditions) in parents {
        let fields = [
            ("group", reference.group.as_deref().unwrap_or(GROUP).into()),
            ("kind", reference.kind.as_deref().unwrap_or("Gateway").into()),
            ("namespace", json!(reference.namespace)),
            ("name", json!(reference.name)),
            ("sectionName", json!(reference.section_name)),
            ("port", json!(reference.port)),
        ];
        let parent: serde_json::Map<String, Value> =
            fields.into_iter().filter(|(_, value)| !value.is_null()).map(|(name, value)| (name.to_owned(), value)).collect();
        let parent = Value::from(parent);
        let known = old.iter().find(|old| is_ours(old) && old["parentRef"] == parent);
        let conditions = merged(known.map_or(&Value::Null, |old| &old["conditions"]), &conditions, route, now);
        list.push(json!({"parentRef": parent, "controllerName": CONTROLLER, "conditions": conditions}));
    }
    status(kind, route, json!({ "parents": list }))
}

/// A policy says of each Gateway that uses it what came of it.
pub fn tls_policy<'g>(
    policy: &Object<TlsPolicySpec>,
    gateways: impl Iterator<Item = &'g Object<GatewaySpec>>,
    conflict: Option<Fault>,
    fault: Option<Fault>,
    now: Timestamp,
) -> Option<Status> {
    let old = policy.status["ancestors"].as_array().cloned().unwrap_or_default();
    let is_ours = |ancestor: &Value| ancestor["controllerName"] == CONTROLLER;
    let is_unresolved = |fault: &&Fault| fault.0 != "Invalid";
    let refused = fault.as_ref().map(|fault| (if is_unresolved(&fault) { "NoValidCACertificate" } else { fault.0 }, fault.1.clone()));
    let conditions = [
        condition("Accepted", "Accepted", conflict.as_ref().or(refused.as_ref())),
        condition("ResolvedRefs", "ResolvedRefs", fault.as_ref().filter(is_unresolved)),
    ];
    let mut list: Vec<Value> = old.iter().filter(|ancestor| !is_ours(ancestor)).cloned().collect();
    for gateway in gateways {
        let ancestor = json!({"group": GROUP, "kind": "Gateway", "namespace": gateway.namespace(), "name": gateway.name()});
        let known = old.iter().find(|old| is_ours(old) && old["ancestorRef"] == ancestor);
        let conditions = merged(known.map_or(&Value::Null, |old| &old["conditions"]), &conditions, policy, now);
        list.push(json!({"ancestorRef": ancestor, "controllerName": CONTROLLER, "conditions": conditions}));
    }
    if list.is_empty() && old.is_empty() {
        return None;
    }
    status("BackendTLSPolicy", policy, json!({ "ancestors": list }))
}

/// Writes them; one that has lost against another writer is planned again when the object is seen.
pub async fn publish(client: &Client, statuses: Vec<Status>) {
    for Status { kind, key, version, value } in statuses {
        let resource = resource(kind);
        let api = match key.namespace.as_str() {
            "" => Api::<DynamicObject>::all_with(client.clone(), &resource),
            namespace => Api::namespaced_with(client.clone(), namespace, &resource),
        };
        let patch = json!({"metadata": {"resourceVersion": version}, "status": value});
        if let Err(error) = api.patch_status(&key.name, &PatchParams::default(), &Patch::Merge(patch)).await {
            tracing::debug!(%error, kind, object = %key, "cannot write the object's status");
        }
    }
}
