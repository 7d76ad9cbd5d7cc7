//! The containers of pods and templates.

use api::quantity::Amount;
use serde_json::Value;

use super::page::Page;
use crate::fields::{Fields, NONE, or_none};
use crate::output::go;

/// `indent` stands before the title of a template's list. Only a pod has states, and values for variables that name its fields.
pub fn write(page: &mut Page, indent: &str, title: &str, all: &[Value], states: &[Value], pod: Option<&Value>) {
    page.line(0, format_args!("{indent}{title}:{}", if all.is_empty() { " <none>" } else { "" }));
    for container in all {
        let name = container.text("name");
        page.line(1, format_args!("{}{name}:", if indent.is_empty() { "" } else { " " }));
        let state = states.iter().find(|state| state["name"] == name);
        basics(page, container, state);
        command(page, container);
        if let Some(state) = state {
            condition(page, state);
        }
        resources(page, 2, container.at("resources"));
        for (title, field) in [("Liveness", "livenessProbe"), ("Readiness", "readinessProbe"), ("Startup", "startupProbe")] {
            if container.has(field) {
                page.field(2, title, probe(container.at(field)));
            }
        }
        sources(page, container);
        variables(page, container, pod);
        mounts(page, container);
    }
}

fn basics(page: &mut Page, container: &Value, state: Option<&Value>) {
    if let Some(state) = state {
        page.field(2, "Container ID", state.text("containerID"));
    }
    page.field(2, "Image", container.text("image"));
    if let Some(state) = state {
        page.field(2, "Image ID", state.text("imageID"));
    }
    for (title, field) in [("Port", "containerPort"), ("Host Port", "hostPort")] {
        let ports = container.list("ports").iter().map(|port| {
            let name = port.text("name");
            let name = if name.is_empty() { String::new() } else { format!(" ({name})") };
            format!("{}/{}{name}", port.number(field), port.text("protocol"))
        });
        let ports: Vec<String> = ports.collect();
        page.field(2, &format!("{title}{}", if ports.len() > 1 { "s" } else { "" }), or_none(ports.join(", ")));
    }
    seccomp(page, 2, 3, container.at("securityContext.seccompProfile"));
}

pub fn seccomp(page: &mut Page, level: usize, deeper: usize, profile: &Value) {
    page.given(level, "SeccompProfile", profile.at("type"));
    if profile.text("type") == "Localhost" {
        page.field(deeper, "LocalhostProfile", profile.text("localhostProfile"));
    }
}

fn command(page: &mut Page, container: &Value) {
    for (title, field) in [("Command", "command"), ("Args", "args")] {
        let words = container.list(field);
        if !words.is_empty() {
            page.line(2, format_args!("{title}:"));
            words.iter().flat_map(|word| word.text("").split('\n')).for_each(|line| page.line(3, line));
        }
    }
}

fn condition(page: &mut Page, state: &Value) {
    step(page, "State", state.at("state"));
    if state.has("lastState.terminated") {
        step(page, "Last State", state.at("lastState"));
    }
    page.field(2, "Ready", if state.on("ready") { "True" } else { "False" });
    page.field(2, "Restart Count", state.number("restartCount"));
}

fn step(page: &mut Page, title: &str, state: &Value) {
    if state.has("running") {
        page.field(2, title, "Running");
        page.field(3, "Started", page.time(state.at("running.startedAt")));
    } else if state.has("terminated") && !state.has("waiting") {
        let end = state.at("terminated");
        page.field(2, title, "Terminated");
        page.given(3, "Reason", end.at("reason"));
        page.given(3, "Message", end.at("message"));
        page.field(3, "Exit Code", end.number("exitCode"));
        if end.number("signal") > 0 {
            page.field(3, "Signal", end.number("signal"));
        }
        page.field(3, "Started", page.time(end.at("startedAt")));
        page.field(3, "Finished", page.time(end.at("finishedAt")));
    } else {
        page.field(2, title, "Waiting");
        page.given(3, "Reason", state.at("waiting.reason"));
    }
}

pub fn resources(page: &mut Page, level: usize, resources: &Value) {
    for (title, field) in [("Limits", "limits"), ("Requests", "requests")] {
        if !resources.pairs(field).is_empty() {
            page.line(level, format_args!("{title}:"));
            page.quantities(level + 1, resources.at(field));
        }
    }
}

fn probe(probe: &Value) -> String {
    let what = if probe.has("exec") {
        format!("exec {}", probe.shown("exec.command", "[]"))
    } else if probe.has("httpGet") {
        format!("http-get {}", address(probe.at("httpGet")))
    } else if probe.has("tcpSocket") {
        format!("tcp-socket {}:{}", probe.text("tcpSocket.host"), probe.shown("tcpSocket.port", "0"))
    } else if probe.has("grpc") {
        format!("grpc <pod>:{} {}", probe.number("grpc.port"), probe.text("grpc.service"))
    } else {
        "unknown".to_owned()
    };
    let times = ["initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"];
    let [delay, timeout, period, success, failure] = times.map(|field| probe.number(field));
    format!("{what} delay={delay}s timeout={timeout}s period={period}s successThreshold={success} failureThreshold={failure}")
}

/// The address that is asked, its path written as Go's `net/url` does.
fn address(get: &Value) -> String {
    let (host, path) = (get.text("host"), get.text("path"));
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let keep = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@".contains(&byte);
    let path: String = path.bytes().map(|byte| if keep(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }).collect();
    let slash = if path.is_empty() || path.starts_with('/') { "" } else { "/" };
    format!("{}://{host}:{}{slash}{path}", get.text("scheme").to_lowercase(), get.shown("port", "0"))
}

fn sources(page: &mut Page, container: &Value) {
    if container.list("envFrom").is_empty() {
        return;
    }
    page.line(2, "Environment Variables from:");
    for source in container.list("envFrom") {
        let (kind, from) = match source.at("configMapRef") {
            Value::Null if source.has("secretRef") => ("Secret", source.at("secretRef")),
            Value::Null => ("", &Value::Null),
            map => ("ConfigMap", map),
        };
        let prefix = match source.text("prefix") {
            "" => String::new(),
            prefix => format!(" with prefix '{prefix}'"),
        };
        page.line(3, format_args!("{}\t{kind}{prefix}\tOptional: {}", from.text("name"), from.on("optional")));
    }
}

fn variables(page: &mut Page, container: &Value, pod: Option<&Value>) {
    let all = container.list("env");
    page.line(2, if all.is_empty() { "Environment:\t<none>" } else { "Environment:" });
    for variable in all {
        let (name, from) = (variable.text("name"), variable.at("valueFrom"));
        if from.is_null() {
            page.field(3, name, variable.text("value").replace('\n', "\n      \t"));
        } else if from.has("fieldRef") {
            let path = from.text("fieldRef.fieldPath");
            // The others are not known to clients.
            let value = pod.filter(|_| matches!(path, "metadata.name" | "metadata.namespace")).map_or("", |pod| pod.text(path));
            page.field(3, name, format_args!("{value} ({}:{path})", from.text("fieldRef.apiVersion")));
        } else if from.has("resourceFieldRef") {
            let resource = from.text("resourceFieldRef.resource");
            page.field(3, name, format_args!("{} ({resource})", share(container, resource, from.amount("resourceFieldRef.divisor"))));
        } else {
            for (field, owner) in [("secretKeyRef", "in secret"), ("configMapKeyRef", "of config map")] {
                if from.has(field) {
                    let source = from.at(field);
                    let (key, object, optional) = (source.text("key"), source.text("name"), source.on("optional"));
                    page.field(3, name, format_args!("<set to the key '{key}' {owner} '{object}'>\tOptional: {optional}"));
                }
            }
        }
    }
}

/// What a container may use of a resource, in units of the divisor.
fn share(container: &Value, resource: &str, divisor: Amount) -> String {
    let Some((list @ ("limits" | "requests"), name)) = resource.split_once('.') else { return String::new() };
    let known = matches!(name, "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-");
    if !known {
        return String::new();
    }
    let amount = crate::fields::amount(&container["resources"][list][name]);
    let count = |amount: Amount| if name == "cpu" { amount.milli_value() } else { amount.value() };
    let unit = if divisor.is_zero() { count(Amount::from_int(1, divisor.format())) } else { count(divisor) };
    match count(amount).saturating_add(unit.saturating_sub(1)) / unit.max(1) {
        0 if list == "limits" && matches!(name, "cpu" | "memory") => "node allocatable".to_owned(),
        count => count.to_string(),
    }
}

fn mounts(page: &mut Page, container: &Value) {
    let mut all: Vec<&Value> = container.list("volumeMounts").iter().collect();
    let none = if all.is_empty() { format!("\t{NONE}") } else { String::new() };
    page.line(2, format_args!("Mounts:{none}"));
    all.sort_by_key(|mount| mount.text("mountPath"));
    for mount in all {
        let mode = if mount.on("readOnly") { "ro" } else { "rw" };
        let part = match mount.text("subPath") {
            "" => String::new(),
            part => format!(",path={}", go::quote(part)),
        };
        page.line(3, format_args!("{} from {} ({mode}{part})", mount.text("mountPath"), mount.text("name")));
    }
    let mut devices: Vec<&Value> = container.list("volumeDevices").iter().collect();
    if !devices.is_empty() {
        page.line(2, format_args!("Devices:{none}"));
        devices.sort_by_key(|device| device.text("devicePath"));
        devices.iter().for_each(|device| page.line(3, format_args!("{} from {}", go::value(&device["devicePath"]), device.text("name"))));
    }
}
