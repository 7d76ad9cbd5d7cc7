//! Rules on the spec of a pod, in a Pod or in a template (pkg/apis/core/validation: ValidatePodSpec).

use api::core::v1::{HostAlias, PodDNSConfig, PodResourceClaim, PodSpec};
use api::features::{Features, Gate};
use api::{FieldErrors, Path, names};

use super::addresses;
use super::{
    containers, each, each_int, metadata, one_of, one_of_present, optional_text, pod_resources, resources, scheduling, security, shown,
    visit, volumes, windows,
};

const RESTART_POLICIES: &[&str] = &["Always", "OnFailure", "Never"];
const DNS_POLICIES: &[&str] = &["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];

/// Everything that is wrong with a spec. `path` is where the spec stands, `pod` the name of the pod: none in a template, which may leave more open.
pub fn pod_spec(errors: &mut FieldErrors, path: &Path, spec: &PodSpec, pod: Option<&str>, features: &Features) {
    let is_pod = pod.is_some();
    let list = spec.volumes.as_deref().unwrap_or_default();
    let volumes = volumes::volumes(errors, &path.child("volumes"), list, pod);
    let claims = spec.resource_claims.as_deref().unwrap_or_default();
    resource_claims(errors, &path.child("resourceClaims"), claims);
    let claims = claims.iter().map(|claim| claim.name.as_str()).filter(|name| !name.is_empty()).collect();
    containers::containers(errors, path, &containers::Pod { spec, volumes, claims, is_pod, features });
    pod_resources::check(errors, path, spec);
    containers::host_network_ports(errors, path, spec, is_pod);
    one_of(errors, &path.child("restartPolicy"), spec.restart_policy.as_deref(), RESTART_POLICIES);
    one_of(errors, &path.child("dnsPolicy"), spec.dns_policy.as_deref(), DNS_POLICIES);
    metadata::labels(spec.node_selector.as_ref(), &path.child("nodeSelector"), errors);
    security::pod(errors, &path.child("securityContext"), spec, features);
    if spec.share_process_namespace == Some(true) && spec.host_pid == Some(true) {
        errors.invalid(&path.child("shareProcessNamespace"), true, "ShareProcessNamespace and HostPID cannot both be enabled");
    }
    scheduling::affinity(errors, &path.child("affinity"), spec.affinity.as_ref());
    dns(errors, &path.child("dnsConfig"), spec.dns_policy.as_deref(), spec.dns_config.as_ref(), features);
    for (index, gate) in spec.readiness_gates.iter().flatten().enumerate() {
        let path = path.child("readinessGates").index(index).child("conditionType");
        each(errors, &path, &gate.condition_type, names::qualified_name(&gate.condition_type));
    }
    let gates = spec.scheduling_gates.iter().flatten().map(|gate| gate.name.as_str());
    scheduling::gates(errors, &path.child("schedulingGates"), gates);
    let spread = spec.topology_spread_constraints.as_deref().unwrap_or_default();
    scheduling::topology_spread(errors, &path.child("topologySpreadConstraints"), spread, features);
    windows::host_process(errors, path, spec);
    own_users(errors, path, spec, features);
    host_name(errors, path, spec);
    names_and_numbers(errors, path, spec);
    scheduling::tolerations(errors, &path.child("tolerations"), spec.tolerations.as_deref().unwrap_or_default(), features);
    host_aliases(errors, &path.child("hostAliases"), spec.host_aliases.as_deref().unwrap_or_default(), features);
    classes(errors, path, spec);
    windows::system(errors, path, spec);
    files_with_variables(errors, path, spec);
    eviction_responders(errors, path, spec);
}

fn resource_claims(errors: &mut FieldErrors, path: &Path, claims: &[PodResourceClaim]) {
    for (index, claim) in claims.iter().enumerate() {
        let path = path.index(index);
        if claim.name.is_empty() {
            errors.required(&path.child("name"), "");
        } else if claims.iter().take(index).any(|other| other.name == claim.name) {
            errors.duplicate(&path.child("name"), &claim.name);
        } else {
            each(errors, &path.child("name"), &claim.name, names::dns_label(&claim.name));
        }
        let (direct, template) = (&claim.resource_claim_name, &claim.resource_claim_template_name);
        match (direct, template) {
            (Some(_), Some(_)) => {
                let detail = "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified";
                errors.invalid(&path, &shown(claim), detail);
            }
            (None, None) => {
                errors.invalid(&path, &shown(claim), "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`");
            }
            _ => {}
        }
        for (field, name) in [("resourceClaimName", direct), ("resourceClaimTemplateName", template)] {
            if let Some(name) = name {
                each(errors, &path.child(field), name, names::dns_subdomain(name));
            }
        }
    }
}

/// Users of their own go with the host's network, processes and memory badly.
fn own_users(errors: &mut FieldErrors, path: &Path, spec: &PodSpec, features: &Features) {
    if spec.host_users != Some(false) {
        return;
    }
    let detail = "when `hostUsers` is false";
    // Upstream writes them so.
    let host_network = spec.host_network.filter(|_| !features.has(Gate::UserNamespacesHostNetworkSupport));
    for (name, value) in [("hostNetwork", host_network), ("HostPID", spec.host_pid), ("HostIPC", spec.host_ipc)] {
        if value == Some(true) {
            errors.forbidden(&path.child(name), detail);
        }
    }
    visit(spec, path, |path, container| {
        if container.volume_devices.as_ref().is_some_and(|devices| !devices.is_empty()) {
            errors.forbidden(&path.child("volumeDevices"), detail);
        }
    });
}

fn host_name(errors: &mut FieldErrors, path: &Path, spec: &PodSpec) {
    let Some(name) = &spec.hostname_override else { return };
    let path = path.child("hostnameOverride");
    if spec.set_hostname_as_fqdn == Some(true) {
        errors.forbidden(&path, "may not be specified when setHostnameAsFQDN is true");
    }
    if spec.host_network == Some(true) {
        errors.forbidden(&path, "may not be specified when hostNetwork is true");
    }
    if name.len() > 64 {
        errors.too_long(&path, 64);
    }
    each(errors, &path, name, names::dns_subdomain(name));
}

fn names_and_numbers(errors: &mut FieldErrors, path: &Path, spec: &PodSpec) {
    optional_text(errors, &path.child("serviceAccountName"), spec.service_account_name.as_deref(), names::dns_subdomain);
    optional_text(errors, &path.child("nodeName"), spec.node_name.as_deref(), names::dns_subdomain);
    if let Some(seconds) = spec.active_deadline_seconds {
        each_int(errors, &path.child("activeDeadlineSeconds"), seconds, names::in_range(seconds, 1, i64::from(i32::MAX)));
    }
    optional_text(errors, &path.child("hostname"), spec.hostname.as_deref(), names::dns_label);
    optional_text(errors, &path.child("subdomain"), spec.subdomain.as_deref(), names::dns_label);
}

fn classes(errors: &mut FieldErrors, path: &Path, spec: &PodSpec) {
    optional_text(errors, &path.child("priorityClassName"), spec.priority_class_name.as_deref(), names::dns_subdomain);
    if let Some(name) = &spec.runtime_class_name {
        each(errors, &path.child("runtimeClassName"), name, names::dns_subdomain(name));
    }
    match spec.preemption_policy.as_deref() {
        Some("") => errors.required(&path.child("preemptionPolicy"), ""),
        policy => one_of_present(errors, &path.child("preemptionPolicy"), policy, &["PreemptLowerPriority", "Never"]),
    }
    if let Some(overhead) = &spec.overhead {
        resources::list(errors, &path.child("overhead").child("limits"), overhead, resources::container_resource_name);
    }
    if let Some(group) = spec.scheduling_group.as_ref().and_then(|group| group.pod_group_name.as_ref()) {
        each(errors, &path.child("schedulingGroup").child("podGroupName"), group, names::dns_subdomain(group));
    }
}

/// Files that variables come from are written by the pod's own containers.
fn files_with_variables(errors: &mut FieldErrors, path: &Path, spec: &PodSpec) {
    visit(spec, path, |path, container| {
        for (index, var) in container.env.iter().flatten().enumerate() {
            let Some(file) = var.value_from.as_ref().and_then(|source| source.file_key_ref.as_ref()) else { continue };
            let path = path.child("env").index(index).child("valueFrom").child("fileKeyRef").child("volumeName");
            match spec.volumes.iter().flatten().find(|volume| volume.name == file.volume_name) {
                None => errors.not_found(&path, &file.volume_name),
                Some(volume) if volume.empty_dir.is_none() => {
                    errors.invalid(&path, &file.volume_name, "referenced volume must be of type emptyDir");
                }
                Some(_) => {}
            }
        }
    });
}

fn dns(errors: &mut FieldErrors, path: &Path, policy: Option<&str>, config: Option<&PodDNSConfig>, features: &Features) {
    let servers = config.and_then(|config| config.nameservers.as_deref()).unwrap_or_default();
    if policy == Some("None") {
        if config.is_none() {
            errors.required(path, "must provide `dnsConfig` when `dnsPolicy` is None");
            return;
        }
        if servers.is_empty() {
            errors.required(&path.child("nameservers"), "must provide at least one DNS nameserver when `dnsPolicy` is None");
            return;
        }
    }
    let Some(config) = config else { return };
    if servers.len() > 3 {
        errors.invalid(&path.child("nameservers"), &super::shown(&servers), "must not have more than 3 nameservers");
    }
    for (index, server) in servers.iter().enumerate() {
        each(errors, &path.child("nameservers").index(index), server, addresses::ip(server, features));
    }
    let searches = config.searches.as_deref().unwrap_or_default();
    if searches.len() > 32 {
        errors.invalid(&path.child("searches"), &super::shown(&searches), "must not have more than 32 search paths");
    }
    if searches.join(" ").chars().count() > 2048 {
        let detail = "must not have more than 2048 characters (including spaces) in the search list";
        errors.invalid(&path.child("searches"), &super::shown(&searches), detail);
    }
    for (index, search) in searches.iter().enumerate().filter(|(_, search)| *search != ".") {
        let plain = search.strip_suffix('.').unwrap_or(search);
        // Underscores are allowed here alone.
        each(errors, &path.child("searches").index(index), search, names::dns_subdomain(&plain.replace('_', "x")));
    }
    for (index, option) in config.options.iter().flatten().enumerate() {
        if option.name.as_deref().unwrap_or_default().is_empty() {
            errors.required(&path.child("options").index(index), "must not be empty");
        }
    }
}

fn host_aliases(errors: &mut FieldErrors, path: &Path, aliases: &[HostAlias], features: &Features) {
    for (index, alias) in aliases.iter().enumerate() {
        each(errors, &path.index(index).child("ip"), &alias.ip, addresses::ip(&alias.ip, features));
        for (position, name) in alias.hostnames.iter().flatten().enumerate() {
            each(errors, &path.index(index).child("hostnames").index(position), name, names::dns_subdomain(name));
        }
    }
}

fn eviction_responders(errors: &mut FieldErrors, path: &Path, spec: &PodSpec) {
    let responders = spec.eviction_responders.as_deref();
    super::keyed(
        errors,
        &path.child("evictionResponders"),
        responders,
        10,
        |responder| &responder.name,
        |errors, path, responder| {
            super::required_text(errors, &path.child("name"), &responder.name, super::prefixed_key);
            let priority = responder.priority.into();
            each_int(errors, &path.child("priority"), priority, names::in_range(priority, 0, 100_000));
        },
    );
}
