//! Rules on containers of pods: main, init and ephemeral ones (pkg/apis/core/validation: ValidateContainers and friends).

use api::core::v1::{Container, ContainerPort, EphemeralContainer, PodSpec, Volume};
use api::features::{Features, Gate};
use api::{FieldErrors, Path, names};

use super::{each, each_int, env, mounts, one_of, probes, required_text, resources, restarts, security};
use crate::changes;

/// What the rules of a container need to know of its pod.
pub struct Pod<'a> {
    pub spec: &'a PodSpec,
    /// Those that are right.
    pub volumes: Vec<&'a Volume>,
    pub claims: Vec<&'a str>,
    /// A pod itself, not a template.
    pub is_pod: bool,
    pub features: &'a Features,
}

impl Pod<'_> {
    /// The rules that hold for every container.
    fn common(&self, errors: &mut FieldErrors, path: &Path, container: &Container) {
        required_text(errors, &path.child("name"), &container.name, names::dns_label);
        let image = container.image.as_deref().unwrap_or_default();
        if image.is_empty() {
            errors.required(&path.child("image"), "");
        }
        let policy = container.termination_message_policy.as_deref();
        one_of(errors, &path.child("terminationMessagePolicy"), policy, &["File", "FallbackToLogsOnError"]);
        ports(errors, &path.child("ports"), container.ports.as_deref().unwrap_or_default());
        env::env(errors, &path.child("env"), container.env.as_deref().unwrap_or_default(), self.features);
        env::env_from(errors, &path.child("envFrom"), container.env_from.as_deref().unwrap_or_default());
        mounts::mounts(errors, &path.child("volumeMounts"), container, &self.volumes);
        mounts::devices(errors, &path.child("volumeDevices"), container, &self.volumes);
        one_of(errors, &path.child("imagePullPolicy"), container.image_pull_policy.as_deref(), &["Always", "IfNotPresent", "Never"]);
        resources::requirements(errors, &path.child("resources"), container.resources.as_ref(), &self.claims);
        restarts::resize_policy(errors, &path.child("resizePolicy"), container, self.spec.restart_policy.as_deref());
        let host_users = self.spec.host_users != Some(false);
        security::container(errors, &path.child("securityContext"), container.security_context.as_ref(), host_users);
        // Templates had images with blanks before pods were checked for them.
        if self.is_pod && image.trim() != image {
            errors.invalid(&path.child("image"), image, "must not have leading or trailing whitespace");
        }
    }
}

/// All containers of a pod.
pub fn containers(errors: &mut FieldErrors, path: &Path, pod: &Pod<'_>) {
    let spec = pod.spec;
    let features = pod.features;
    let main_path = path.child("containers");
    if spec.containers.is_empty() {
        errors.required(&main_path, "");
    }
    let mut names: Vec<&str> = Vec::new();
    for (index, container) in spec.containers.iter().enumerate() {
        let path = main_path.index(index);
        pod.common(errors, &path, container);
        unique(errors, &path.child("name"), &container.name, &mut names);
        probes::container(errors, &path, container, spec.termination_grace_period_seconds);
        restarts::restart_policy(errors, &path, container, features);
    }
    conflicting_host_ports(errors, &main_path, &spec.containers);
    for (index, container) in spec.init_containers.iter().flatten().enumerate() {
        let path = path.child("initContainers");
        pod.common(errors, &path.index(index), container);
        restarts::restart_policy(errors, &path.index(index), container, features);
        unique(errors, &path.index(index).child("name"), &container.name, &mut names);
        // They run one after the other.
        conflicting_host_ports(errors, &path, std::slice::from_ref(container));
        if container.restart_policy.as_deref() == Some("Always") {
            if container.restart_policy_rules.as_ref().is_some_and(|rules| !rules.is_empty())
                && !features.has(Gate::RestartAllContainersOnContainerExits)
            {
                let detail = "restartPolicyRules are not allowed for init containers with restart policy Always";
                errors.forbidden(&path.index(index).child("restartPolicyRules"), detail);
            }
            probes::container(errors, &path.index(index), container, spec.termination_grace_period_seconds);
        } else {
            plain_init_container(errors, &path.index(index), container, features);
        }
    }
    for (index, container) in spec.ephemeral_containers.iter().flatten().enumerate() {
        let path = path.child("ephemeralContainers").index(index);
        pod.common(errors, &path, &as_container(container));
        unique(errors, &path.child("name"), &container.name, &mut names);
        ephemeral_container(errors, &path, container, spec);
    }
}

fn unique<'a>(errors: &mut FieldErrors, path: &Path, name: &'a str, seen: &mut Vec<&'a str>) {
    if seen.contains(&name) {
        errors.duplicate(path, name);
    } else if !name.is_empty() {
        seen.push(name);
    }
}

/// An init container that ends before the next one starts.
fn plain_init_container(errors: &mut FieldErrors, path: &Path, container: &Container, features: &Features) {
    for (name, there) in [
        ("lifecycle", container.lifecycle.is_some()),
        ("livenessProbe", container.liveness_probe.is_some()),
        ("readinessProbe", container.readiness_probe.is_some()),
        ("startupProbe", container.startup_probe.is_some()),
    ] {
        if there {
            errors.forbidden(&path.child(name), "may not be set for init containers without restartPolicy=Always");
        }
    }
    for (index, policy) in
        container.resize_policy.iter().flatten().enumerate().filter(|_| features.includes(changes::INIT_RESIZE_POLICY_CHECKED))
    {
        if policy.restart_policy == "RestartContainer" {
            let detail = "must not be set to 'RestartContainer' for non-sidecar initContainers";
            errors.invalid(&path.child("resizePolicy").index(index).child("restartPolicy"), &policy.restart_policy, detail);
        }
    }
}

/// All that an ephemeral container may have. What is not here would make the pod depend on it.
const EPHEMERAL_FIELDS: &[&str] = &[
    "args",
    "command",
    "env",
    "envFrom",
    "image",
    "imagePullPolicy",
    "name",
    "securityContext",
    "stdin",
    "stdinOnce",
    "targetContainerName",
    "terminationMessagePath",
    "terminationMessagePolicy",
    "tty",
    "volumeDevices",
    "volumeMounts",
    "workingDir",
];

fn ephemeral_container(errors: &mut FieldErrors, path: &Path, container: &EphemeralContainer, spec: &PodSpec) {
    let detail = "cannot be set for an Ephemeral Container";
    let target = container.target_container_name.as_deref().unwrap_or_default();
    let known = |name: &str| spec.containers.iter().chain(spec.init_containers.iter().flatten()).any(|c| c.name == name);
    if !target.is_empty() && !known(target) {
        errors.not_found(&path.child("targetContainerName"), target);
    }
    let fields = codec::Codec::encode_value(container);
    for (field, value) in fields.as_object().into_iter().flatten() {
        // Defaults leave empty resources behind.
        let is_empty = (field == "resources" && value.as_object().is_some_and(serde_json::Map::is_empty))
            || value.as_array().is_some_and(Vec::is_empty);
        if !EPHEMERAL_FIELDS.contains(&field.as_str()) && !is_empty {
            errors.forbidden(&path.child(field), detail);
        }
    }
    for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
        for (field, text) in [("subPath", &mount.sub_path), ("subPathExpr", &mount.sub_path_expr)] {
            if text.as_deref().is_some_and(|text| !text.is_empty()) {
                errors.forbidden(&path.child("volumeMounts").index(index).child(field), detail);
            }
        }
    }
}

/// An ephemeral container as the others are, without what it may not have.
pub fn as_container(container: &EphemeralContainer) -> Container {
    let c = container.clone();
    Container {
        args: c.args,
        command: c.command,
        env: c.env,
        env_from: c.env_from,
        image: c.image,
        image_pull_policy: c.image_pull_policy,
        name: c.name,
        ports: c.ports,
        resize_policy: c.resize_policy,
        resources: c.resources,
        security_context: c.security_context,
        stdin: c.stdin,
        stdin_once: c.stdin_once,
        termination_message_path: c.termination_message_path,
        termination_message_policy: c.termination_message_policy,
        tty: c.tty,
        volume_devices: c.volume_devices,
        volume_mounts: c.volume_mounts,
        working_dir: c.working_dir,
        ..Container::default()
    }
}

fn ports(errors: &mut FieldErrors, path: &Path, ports: &[ContainerPort]) {
    let mut names = Vec::new();
    for (index, port) in ports.iter().enumerate() {
        let path = path.index(index);
        if let Some(name) = port.name.as_deref().filter(|name| !name.is_empty()) {
            let problems = names::port_name(name);
            if problems.is_empty() {
                unique(errors, &path.child("name"), name, &mut names);
            }
            each(errors, &path.child("name"), name, problems);
        }
        if port.container_port == 0 {
            errors.required(&path.child("containerPort"), "");
        } else {
            let problems = names::port_number(port.container_port);
            each_int(errors, &path.child("containerPort"), i64::from(port.container_port), problems);
        }
        if let Some(host_port) = port.host_port.filter(|port| *port != 0) {
            each_int(errors, &path.child("hostPort"), i64::from(host_port), names::port_number(host_port));
        }
        one_of(errors, &path.child("protocol"), port.protocol.as_deref(), &["SCTP", "TCP", "UDP"]);
    }
}

/// Ports of the node that two containers want.
fn conflicting_host_ports(errors: &mut FieldErrors, path: &Path, containers: &[Container]) {
    let mut seen = Vec::new();
    for (position, container) in containers.iter().enumerate() {
        for (index, port) in container.ports.iter().flatten().enumerate() {
            let Some(host_port) = port.host_port.filter(|port| *port != 0) else { continue };
            let (protocol, ip) = (port.protocol.as_deref().unwrap_or_default(), port.host_ip.as_deref().unwrap_or_default());
            let key = format!("{protocol}/{ip}/{host_port}");
            if seen.contains(&key) {
                errors.duplicate(&path.index(position).child("ports").index(index).child("hostPort"), key);
            } else {
                seen.push(key);
            }
        }
    }
}

/// A pod in the node's network has the node's ports. Templates may leave them out: their pods get them.
pub fn host_network_ports(errors: &mut FieldErrors, path: &Path, spec: &PodSpec, is_pod: bool) {
    for (position, container) in spec.containers.iter().enumerate().filter(|_| spec.host_network == Some(true)) {
        for (index, port) in container.ports.iter().flatten().enumerate() {
            let host_port = port.host_port.unwrap_or(0);
            if host_port != port.container_port && (is_pod || host_port != 0) {
                let path = path.child("containers").index(position).child("ports").index(index).child("hostPort");
                errors.invalid(&path, host_port, "must match `containerPort` when `hostNetwork` is true");
            }
        }
    }
}
