//! The applications, in the proportions of ClusterLoader2's load test. They depend only on the size of the cluster.

use serde_json::{Value, json};

use crate::api::objects::word;

const NODES_PER_NAMESPACE: usize = 20;
const LARGE_NAMESPACE: &str = "load-large";
pub const IMAGE: &str = "registry.example/app:1";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Deployment,
    /// A Deployment with topology spread constraints.
    Spread,
    StatefulSet,
    Job,
    DaemonSet,
}

pub struct App {
    pub kind: Kind,
    pub name: String,
    pub namespace: String,
    pub replicas: usize,
}

pub struct Workload {
    pub namespaces: Vec<String>,
    pub apps: Vec<App>,
}

/// A quarter of the pods are in applications of 250, a quarter in those of 30, and the rest in those of 5.
fn sizes(pods: usize) -> impl Iterator<Item = usize> {
    let (mut done, mut classes) = (0, [(250, 0), (30, 0)]);
    std::iter::from_fn(move || {
        let due = classes.iter_mut().find(|(size, taken)| 4 * (taken + size) <= done + size);
        let size = due.map_or(5, |(size, taken)| {
            *taken += *size;
            *size
        });
        let size = size.min(pods - done);
        done += size;
        (size > 0).then_some(size)
    })
}

impl Workload {
    /// `pods` run in the end, one on each node for the DaemonSet. Those of Jobs come on top.
    pub fn new(nodes: usize, pods: usize) -> Self {
        let mut namespaces: Vec<_> = (0..nodes.div_ceil(NODES_PER_NAMESPACE)).map(|number| format!("load-{number}")).collect();
        let (rest, part) = (pods - nodes, (pods - nodes) / 20);
        let shares = [(Kind::Deployment, rest - 3 * part), (Kind::Spread, 2 * part), (Kind::StatefulSet, part), (Kind::Job, part)];
        let all = shares.into_iter().flat_map(|(kind, pods)| sizes(pods).map(move |size| (kind, size))).chain([(Kind::DaemonSet, nodes)]);
        let app = |(number, (kind, replicas)): (usize, _)| {
            let namespace = if number % 3 == 0 { LARGE_NAMESPACE } else { &namespaces[number / 3 % namespaces.len()] };
            App { kind, name: format!("{}{number}", word(number)), namespace: namespace.into(), replicas }
        };
        let apps = all.enumerate().map(app).collect();
        namespaces.insert(0, LARGE_NAMESPACE.into());
        Self { namespaces, apps }
    }

    pub fn of(&self, kind: Kind) -> Vec<&App> {
        self.apps.iter().filter(|app| app.kind == kind).collect()
    }
}

impl App {
    pub fn collection(&self) -> String {
        let (group, resource) = match self.kind {
            Kind::Deployment | Kind::Spread => ("apps", "deployments"),
            Kind::StatefulSet => ("apps", "statefulsets"),
            Kind::Job => ("batch", "jobs"),
            Kind::DaemonSet => ("apps", "daemonsets"),
        };
        format!("/apis/{group}/v1/namespaces/{}/{resource}", self.namespace)
    }

    /// The path of a core resource in its namespace.
    pub fn beside(&self, resource: &str) -> String {
        format!("/api/v1/namespaces/{}/{resource}", self.namespace)
    }

    fn pod_spec(&self) -> Value {
        let name = &self.name;
        let env: Value = (0..4).map(|at| json!({"name": word((name, at)).to_uppercase(), "value": word((at, name))})).collect();
        let container = json!({
            "name": "main", "image": format!("registry.example/{name}:1"), "env": env,
            "resources": {"requests": {"cpu": format!("{}m", name.len() * 3), "memory": format!("{}Mi", word(name).len() * 8)}},
            "volumeMounts": [{"name": "config", "mountPath": "/config"}, {"name": "secret", "mountPath": "/secret"}],
        });
        let volumes = json!([{"name": "config", "configMap": {"name": name}}, {"name": "secret", "secret": {"secretName": name}}]);
        json!({"containers": [container], "volumes": volumes})
    }

    pub fn object(&self) -> Value {
        let (labels, replicas, mut pod) = (json!({"app": self.name}), self.replicas, self.pod_spec());
        let selector = json!({"matchLabels": labels});
        let spread = |key, rule| json!({"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": rule, "labelSelector": selector});
        let mut spec = match self.kind {
            Kind::Deployment | Kind::Spread => json!({"replicas": replicas, "selector": selector}),
            Kind::StatefulSet => json!({"replicas": replicas, "selector": selector, "podManagementPolicy": "Parallel"}),
            Kind::Job => json!({"completions": replicas, "parallelism": replicas}),
            Kind::DaemonSet => json!({"selector": selector}),
        };
        if self.kind == Kind::Spread {
            let constraints = [spread("topology.kubernetes.io/zone", "DoNotSchedule"), spread("kubernetes.io/hostname", "ScheduleAnyway")];
            pod["topologySpreadConstraints"] = json!(constraints);
        }
        pod["restartPolicy"] = if self.kind == Kind::Job { "Never" } else { "Always" }.into();
        spec["template"] = json!({"metadata": {"labels": labels}, "spec": pod});
        json!({"metadata": {"name": self.name}, "spec": spec})
    }

    /// A ConfigMap with the field `data`, or a Secret with `stringData`.
    pub fn settings(&self, field: &str) -> Value {
        json!({"metadata": {"name": self.name}, field: {"settings": word((field, &self.name)).repeat(10)}})
    }

    pub fn service(&self) -> Value {
        json!({"metadata": {"name": self.name}, "spec": {"selector": {"app": self.name}, "ports": [{"port": 80}]}})
    }

    /// `nodes`: how many there are now.
    pub fn is_ready(&self, generation: u64, status: &Value, nodes: usize) -> bool {
        let all =
            |fields: &[&str], count: usize| status["observedGeneration"] == generation && fields.iter().all(|field| status[field] == count);
        match self.kind {
            Kind::Job => status["succeeded"] == self.replicas,
            Kind::DaemonSet => all(&["numberReady"], nodes),
            _ => all(&["replicas", "updatedReplicas", "readyReplicas"], self.replicas),
        }
    }
}
