//! The cluster's users. Between steps they write a Secret through each API server, and keep a pod with a local volume on each node.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::api::{self, Api, CLAIMS, PODS, SECRETS};
use crate::invariants::Invariant;
use crate::model::{Host, Workload, World};

impl World<'_> {
    pub fn use_cluster(&mut self) -> Result<()> {
        if !self.has_quorum() {
            return Ok(());
        }
        for host in self.all(Host::is_serving) {
            let secret = json!({"metadata": {"generateName": "secret-"}, "stringData": {"value": self.unique("value")}});
            let Host { machine, label, .. } = &self.hosts[host];
            let what = format!("{}: {label} accepts writes", Invariant::Undisturbed);
            let created = self.eventually(&what, || Api::of(machine)?.create(SECRETS, &secret))?;
            self.acknowledged(SECRETS, created);
        }
        for host in self.all(|host| host.is_running) {
            let name = self.hosts[host].name.clone();
            let known = self.cluster.workloads.remove(&name).filter(|known| self.hosts[host].machine.path(&known.directory).exists());
            let mut workload = known.map_or_else(|| self.provision(&name), Ok)?;
            if self.hosts[host].pod.is_none() {
                self.hosts[host].pod = Some(self.run_pod(host, &mut workload)?);
            }
            let file = format!("{}/{}", workload.directory, self.unique("file"));
            self.hosts[host].machine.write(&file, &file)?;
            self.hosts[host].volume_files.push(file);
            self.cluster.workloads.insert(name, workload);
        }
        Ok(())
    }

    pub fn acknowledged(&mut self, collection: &'static str, object: Value) {
        self.cluster.objects.entry(collection).or_default().push(object);
    }

    fn provision(&mut self, node: &str) -> Result<Workload> {
        let claim = json!({"metadata": {"generateName": "claim-", "annotations": {"volume.kubernetes.io/selected-node": node}},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
        let (api, what) = (self.api()?, format!("{}: {node} provisions a volume", Invariant::Ready));
        let claim = self.eventually(&what, || api.create(CLAIMS, &claim))?;
        let volume = format!("/api/v1/persistentvolumes/pvc-{}", claim["metadata"]["uid"].as_str().unwrap_or_default());
        let directory =
            self.eventually(&what, || Ok(api.get(&volume)?["spec"]["local"]["path"].as_str().context("there is none")?.to_owned()))?;
        let workload = Workload { claim: api::name(&claim).to_owned(), directory, pod: None };
        self.acknowledged(CLAIMS, claim);
        Ok(workload)
    }

    /// Waits for the workload's pod, and replaces it if it has ended. Returns its name and process ID.
    fn run_pod(&mut self, host: usize, workload: &mut Workload) -> Result<(String, u32)> {
        let (api, replacement) = (self.api()?, self.unique("pod"));
        let Host { machine, name: node, .. } = &self.hosts[host];
        self.eventually(&format!("{}: {node} runs a pod", Invariant::Ready), || {
            let name = workload.pod.get_or_insert_with(|| replacement.clone());
            let mut pod = api.get(&format!("{PODS}/{name}"))?;
            if !matches!(pod["status"]["phase"].as_str(), Some("Pending" | "Running")) || !pod["metadata"]["deletionTimestamp"].is_null() {
                name.clone_from(&replacement);
                pod = api.create(PODS, &manifest(name, node, &workload.claim))?;
            }
            ensure!(pod["status"]["phase"] == "Running", "the status of {name} is {}", pod["status"]);
            Ok((name.clone(), machine.find_process(name).with_context(|| format!("{name} has no process: {}", pod["status"]))?))
        })
    }
}

/// The pod's name is an argument of its process, which identifies that on the host.
fn manifest(name: &str, node: &str, claim: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {
        "nodeName": node, "terminationGracePeriodSeconds": 1, "tolerations": [{"operator": "Exists"}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
        "containers": [{"name": "main", "image": "oxikube.io/busybox:1", "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            "command": ["sh", "-c", "trap exit TERM; sleep infinity & wait", name]}]}})
}
