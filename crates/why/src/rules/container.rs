//! Containers: images, start errors, exits and probes.

use serde_json::{Value, json};

use super::{Context, GRACE, STALLED, Verdict, config, edit, listing, message};
use crate::object::{Json, Object, plain};
use crate::snapshot::Request;
use crate::{Finding, Fix};

/// Seconds of uptime after which the kubelet resets the restart backoff.
const STABLE: i64 = 600;

struct Container<'a> {
    cx: &'a Context<'a>,
    pod: &'a Object,
    name: &'a str,
    spec: &'a Value,
    status: &'a Value,
    /// An init container that is not a sidecar.
    is_init: bool,
}

pub fn check(cx: &Context, pod: &Object) -> Verdict {
    let check = |field, is_init: bool| {
        let containers = pod.items(field).filter_map(|status| {
            let spec = pod.containers().find(|spec| spec["name"] == status["name"])?;
            Some(Container { cx, pod, name: spec.text("name"), spec, status, is_init: is_init && spec["restartPolicy"] != "Always" })
        });
        containers.map(|container| container.check()).collect::<Verdict>()
    };
    check("status.initContainerStatuses", true).or_else(|| check("status.containerStatuses", false))
}

impl Container<'_> {
    fn check(&self) -> Verdict {
        let (state, last) = (&self.status["state"], self.status.at("lastState.terminated"));
        match state.text("waiting.reason") {
            "" if state.has("terminated") => self.exited(&state["terminated"]).into(),
            "" if state.has("running") => self.running(last),
            "" | "ContainerCreating" | "PodInitializing" => Verdict::Healthy,
            "ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull" | "InvalidImageName" => self.image().into(),
            "CreateContainerConfigError" => config::check(self.cx, self.pod).or_else(|| self.start_error(&state["waiting"]).into()),
            "CrashLoopBackOff" => self.exited(last).into(),
            "PostStartHookError" => self.hook_failed().into(),
            _ => self.start_error(&state["waiting"]).into(),
        }
    }

    fn finding(&self, reason: &str, predicate: &str) -> Finding {
        let (cause, role) = (&self.cx.workload(self.pod).id, if self.is_init { "Init container" } else { "Container" });
        let mut finding = Finding::new(reason, cause, format!("{role} {} of {cause} {predicate}", self.name));
        let runs = ["state.terminated", "lastState.terminated", "state.running"];
        // A run that failed to start has the epoch as its start time.
        finding.details.started = runs.iter().find_map(|run| self.status.at(run).time("startedAt")).max(self.pod.created);
        finding
    }

    fn edit(&self, description: &str, patch: &Value) -> Fix {
        edit::pod_spec(
            self.cx,
            self.pod,
            description,
            &edit::containers(self.pod, |spec| (spec["name"] == self.name).then(|| patch.clone())),
        )
    }

    fn edit_command(&self, description: &str) -> Fix {
        self.edit(description, &json!({"command": ["sh", "-c", "<COMMAND>"], "args": null})).input("COMMAND")
    }

    /// The newest warning about this container whose reason or message starts with `prefix`.
    fn warning(&self, prefix: &str) -> Option<&Object> {
        let field = format!("{{{}}}", self.name);
        let mut own = self.cx.warnings(self.pod).into_iter().filter(|event| event.text("involvedObject.fieldPath").ends_with(&field));
        own.find(|event| event.text("message").starts_with(prefix) || event.text("reason") == prefix)
    }

    fn image(&self) -> Finding {
        let (image, waiting) = (self.spec.text("image"), self.status.at("state.waiting"));
        let error = self.warning("Failed to pull image").map_or(waiting.text("message"), |event| event.text("message"));
        let says = |phrases: &[&str]| phrases.iter().any(|phrase| error.replace(image, "").to_lowercase().contains(phrase));
        let (reason, problem, advice) = match waiting.text("reason") {
            "InvalidImageName" => ("ImageNameInvalid", "is not a valid reference", "Correct the reference."),
            "ErrImageNeverPull" => {
                ("ImageNotOnNode", "is not on the node and has imagePullPolicy Never", "Load it onto the node, or use another image.")
            }
            _ if says(&["unauthorized", "access denied", "forbidden", "authorization failed", "no basic auth"]) => {
                return self.pull_denied().evidence(error);
            }
            _ if says(&["no match for platform"]) => {
                ("ImagePlatformMismatch", "is not built for the node's platform", "Use a multi-platform image.")
            }
            _ if says(&["not found", "manifest unknown"]) => {
                ("ImageNotFound", "is not in the registry", "Push it, or correct the name or tag.")
            }
            _ if says(&["too many requests", "toomanyrequests"]) => {
                ("ImagePullFailed", "is rate-limited by the registry", "Authenticate, or use a mirror.")
            }
            _ if says(&["x509:"]) => {
                ("ImagePullFailed", "is in a registry whose certificate the node rejects", "Trust the registry's CA, or use another image.")
            }
            _ if says(&["dial tcp"]) => {
                ("RegistryUnreachable", "is in a registry that the node cannot reach", "Restore access, or use another image.")
            }
            _ => ("ImagePullFailed", "cannot be pulled", "Resolve the error, or use another image."),
        };
        let finding = self.finding(reason, &format!("uses image {image}, which {problem}")).evidence(error);
        let node = self.cx.get(&crate::Ref::new("Node", "", &self.pod.pod.node));
        let is_cached =
            node.is_some_and(|node| node.items("status.images").flat_map(|image| image.items("names")).any(|name| name == image));
        finding.fix(if is_cached && self.spec["imagePullPolicy"] == "Always" {
            self.edit("The node already has this image; use that copy.", &json!({"imagePullPolicy": "IfNotPresent"}))
        } else {
            self.edit(advice, &json!({"image": "<IMAGE>"})).input("IMAGE")
        })
    }

    fn pull_denied(&self) -> Finding {
        let secrets: Vec<_> =
            self.pod.items("spec.imagePullSecrets").map(|secret| self.pod.id.sibling("Secret", secret.text("name"))).collect();
        if let Some(id) = secrets.iter().find(|id| self.cx.is_missing(id)) {
            let arguments = ["--type=kubernetes.io/dockerconfigjson", "--from-file=.dockerconfigjson=<FILE>"];
            return Finding::missing(id)
                .fix(Fix::new("Create the pull Secret from a Docker config.json.").create("secret generic", id, &arguments).input("FILE"));
        }
        let patch = json!({"imagePullSecrets": [{"name": "<SECRET>"}]});
        self.finding("ImagePullDenied", &format!("uses image {}, to which the registry denies access", self.spec.text("image")))
            .evidence(format!("imagePullSecrets: {}", listing(secrets)))
            .fix(
                edit::pod_spec(self.cx, self.pod, "Check the repository name. If it is private, add a pull Secret.", &patch)
                    .input("SECRET"),
            )
    }

    fn start_error(&self, state: &Value) -> Finding {
        let error = state.text("message");
        if error.starts_with("container") && (error.contains("runAsNonRoot") || error.contains("non-root policy")) {
            let fix = self.edit("Run it with a numeric non-root user ID.", &json!({"securityContext": {"runAsUser": 65534}}));
            self.finding("RunsAsRoot", "sets runAsNonRoot but has no numeric non-root user").evidence(error).fix(fix)
        } else if error.contains("exec: ") || error.contains("no command specified") {
            self.finding("CommandNotExecutable", "has a command that cannot be executed")
                .output(error)
                .fix(self.edit_command("Use a command that the image contains."))
        } else if state["reason"] == "CreateContainerConfigError" {
            let finding = self.finding("ContainerStartFailed", "has an invalid configuration");
            // Other errors can quote an expanded variable, as in subPathExpr.
            let has_only_names = ["secret \"", "configmap \"", "couldn't find key "].iter().any(|start| error.starts_with(start));
            if has_only_names { finding.evidence(error) } else { finding.output(error) }
        } else {
            // The runtime's errors can quote the environment.
            self.finding("ContainerStartFailed", "cannot be started").output(&message(state))
        }
    }

    fn hook_failed(&self) -> Finding {
        let fix = self.edit("Correct the hook, or remove it.", &json!({"lifecycle": {"postStart": null}}));
        self.finding("PostStartHookFailed", "is killed because its postStart hook fails")
            .evidence("the kubelet reports FailedPostStartHook")
            .fix(fix)
    }

    fn exited(&self, exit: &Value) -> Option<Finding> {
        let code = exit["exitCode"].as_i64()?;
        if code == 0 && (self.is_init || self.pod.text("spec.restartPolicy") != "Always") {
            return None;
        }
        let finding = match exit.text("reason") {
            "OOMKilled" => self.out_of_memory(),
            "StartError" | "ContainerCannotRun" => self.start_error(exit),
            // The node or the runtime restarted.
            "Unknown" | "ContainerStatusUnknown" => return None,
            _ => self.killed(exit).unwrap_or_else(|| self.crashed(exit)),
        };
        Some(finding.evidence(format!("exit code {code} ({}), restart count {}", exit.text("reason"), self.status.int("restartCount"))))
    }

    fn out_of_memory(&self) -> Finding {
        let Some(limit) = self.spec.at("resources.limits.memory").as_str() else {
            let fix = self.edit("Request the memory that it needs.", &json!({"resources": {"requests": {"memory": "<MEMORY>"}}}));
            return self.finding("OOMKilled", "was OOM-killed without a memory limit of its own").fix(fix.input("MEMORY"));
        };
        let fix = self.edit("Raise the limit.", &json!({"resources": {"limits": {"memory": "<MEMORY>"}}}));
        self.finding("OOMKilled", &format!("was OOM-killed with a memory limit of {limit}")).fix(fix.input("MEMORY"))
    }

    /// Probes also fail while a process crashes, so the exit must look like the kubelet's doing.
    fn killed(&self, exit: &Value) -> Option<Finding> {
        if !matches!(exit.int("exitCode"), 0 | 2 | 137 | 143) {
            return None;
        }
        if self.warning("FailedPostStartHook").is_some() {
            return Some(self.hook_failed());
        }
        ["Liveness", "Startup"].into_iter().find_map(|kind| {
            let probe = &self.spec[probe_field(kind)];
            self.warning(&format!("{kind} probe failed"))?;
            (self.duration(exit) >= probe_budget(probe) - probe.int("periodSeconds")).then(|| self.probe_failed(kind))
        })
    }

    fn crashed(&self, exit: &Value) -> Finding {
        let mut finding = match exit.int("exitCode") {
            0 => self
                .finding("ContainerCompleted", "exits successfully, but restartPolicy Always expects it to keep running")
                .fix(self.edit_command("Run a foreground process, or use a Job for work that ends.")),
            code => self
                .finding("ContainerCrashed", &format!("exits with code {code}"))
                .fix(self.edit_command("Resolve the error in its output. If the command itself is wrong, replace it.")),
        };
        if exit.int("exitCode") != 0 && !self.spec.has("command") {
            finding.fix = Some(Fix::new("Resolve the error in its output; `kubectl logs --previous` has all of it."));
        }
        let previous = !self.status.has("state.terminated");
        finding.details.log = Some(Request::Log { pod: self.pod.id.clone(), container: self.name.into(), previous });
        let mut inputs: Vec<_> =
            config::references(self.pod).into_iter().map(|reference| reference.id).filter(|id| id.name != "kube-root-ca.crt").collect();
        inputs.sort();
        inputs.dedup();
        finding.details.suspects.extend(inputs);
        finding.output(exit.text("message"))
    }

    fn duration(&self, exit: &Value) -> i64 {
        self.cx.age(exit.time("startedAt")) - self.cx.age(exit.time("finishedAt"))
    }

    fn running(&self, last: &Value) -> Verdict {
        let uptime = self.cx.age(self.status.time("state.running.startedAt"));
        // A crash loop passes through Running. It is over once the container outlives its previous run.
        if self.status.int("restartCount") > 1 && self.duration(last) < STABLE && uptime <= self.duration(last) + 5 {
            return self.exited(last).into();
        }
        if self.is_init && uptime >= STALLED {
            let mut finding = self.finding("InitContainerRunning", "has not finished").evidence(format!("running for {uptime} s"));
            finding.details.log = Some(Request::Log { pod: self.pod.id.clone(), container: self.name.into(), previous: false });
            return finding.into();
        }
        if self.status["started"] == false {
            return Verdict::Progressing;
        }
        if self.status.flag("ready") || !self.spec.has("readinessProbe") {
            return Verdict::Healthy;
        }
        let budget = probe_budget(&self.spec["startupProbe"]) + probe_budget(&self.spec["readinessProbe"]);
        if uptime < budget + GRACE { Verdict::Progressing } else { self.probe_failed("Readiness").into() }
    }

    fn probe_failed(&self, kind: &str) -> Finding {
        let field = probe_field(kind);
        let probe = &self.spec[&field];
        let error = self.warning(&format!("{kind} probe")).map(|event| event.text("message")).unwrap_or_default();
        let handler = ["httpGet", "tcpSocket", "grpc"].into_iter().find(|handler| probe.has(handler)).unwrap_or("exec");
        let port = &probe[handler]["port"];
        let is_undeclared =
            !port.is_null() && !self.spec.items("ports").any(|declared| declared["containerPort"] == *port || declared["name"] == *port);
        let fix = if error.contains("statuscode: 404") {
            self.edit("Probe a path that the application serves.", &json!({&field: {"httpGet": {"path": "<URL_PATH>"}}})).input("URL_PATH")
        } else if let Some(declared) = self.spec.items("ports").next().filter(|_| is_undeclared && !error.contains("statuscode")) {
            let number = declared.int("containerPort");
            self.edit(&format!("Probe port {number}, which the container declares."), &json!({&field: {handler: {"port": number}}}))
        } else if kind != "Readiness" && !port.is_null() && error.to_lowercase().contains("refused") {
            let startup = json!({"startupProbe": {handler: {"port": port, "path": probe[handler]["path"], "scheme": probe[handler]["scheme"]}, "periodSeconds": 2, "failureThreshold": 150}});
            self.edit("Nothing listens on the port. If the application starts slowly, allow it five minutes.", &without_nulls(startup))
        } else {
            Fix::new(format!("Resolve the failure in the application, or correct {field}."))
        };
        let target = if port.is_null() { String::new() } else { format!(" :{}{}", plain(port), probe[handler].text("path")) };
        self.finding(&format!("{kind}ProbeFailed"), &format!("fails its {} probe", kind.to_lowercase()))
            .evidence(format!(
                "{field}: {handler}{target}, period {} s, failure threshold {}",
                probe["periodSeconds"], probe["failureThreshold"]
            ))
            .output(error)
            .fix(fix)
    }
}

fn without_nulls(value: Value) -> Value {
    let Value::Object(fields) = value else { return value };
    fields.into_iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| (key, without_nulls(value))).collect()
}

fn probe_field(kind: &str) -> String {
    format!("{}Probe", kind.to_lowercase())
}

/// Seconds from the container's start until the probe can have reached its failure threshold.
fn probe_budget(probe: &Value) -> i64 {
    probe.int("initialDelaySeconds") + probe.int("periodSeconds") * probe.int("failureThreshold")
}
