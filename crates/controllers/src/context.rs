//! What every controller is made of: caches, a client under its own identity, an event recorder.

use std::sync::Arc;

use api::features::Features;
use base::Tasks;
use client::{Client, Informer, Informers, Object, Recorder};

use crate::metrics::Metrics;

/// The clients of the controller manager. With upstream's `--use-service-account-credentials` every controller has its own identity, a service account in
/// kube-system with just its role (`system:controller:...`).
#[derive(Clone)]
pub struct Clients {
    /// `system:kube-controller-manager`: caches and leader election.
    pub root: Client,
    of: Arc<dyn Fn(&str) -> Client + Send + Sync>,
}

impl Clients {
    /// One identity for everything.
    pub fn shared(root: Client) -> Self {
        let client = root.clone();
        Self { root, of: Arc::new(move |_| client.clone()) }
    }

    /// Makes all clients use the API versions that the release serves.
    pub(crate) fn for_release(self, features: Features) -> Self {
        Self::per_controller(client::for_release(self.root, &features), move |account| client::for_release((self.of)(account), &features))
    }

    /// `of` makes the client of `system:serviceaccount:kube-system:NAME`.
    pub fn per_controller(root: Client, of: impl Fn(&str) -> Client + Send + Sync + 'static) -> Self {
        Self { root, of: Arc::new(of) }
    }
}

/// Cheap to clone.
#[derive(Clone)]
pub struct Context {
    pub informers: Informers,
    pub tasks: Tasks,
    pub metrics: Metrics,
    pub features: Features,
    clients: Clients,
}

impl Context {
    pub fn new(clients: Clients, tasks: Tasks) -> Self {
        Self {
            informers: Informers::new(clients.root.clone(), tasks.clone()),
            tasks,
            clients,
            metrics: Metrics::new(&mut Default::default()),
            features: Features::default(),
        }
    }

    pub fn informer<K: Object<DynamicType = ()>>(&self) -> Informer<K> {
        self.informers.of::<K>()
    }

    /// A client as the controller manager itself.
    pub fn root(&self) -> Client {
        self.clients.root.clone()
    }

    /// A client as the service account of a controller (plugin/pkg/auth/authorizer/rbac/bootstrappolicy/controller_policy.go).
    pub fn client(&self, service_account: &str) -> Client {
        (self.clients.of)(service_account)
    }

    pub fn recorder(&self, service_account: &str) -> Recorder {
        Recorder::new(self.client(service_account), service_account, "")
    }
}

/// For tests of what controllers write: their caches stay empty, every request of theirs is answered with the same pod.
#[cfg(test)]
pub struct Scripted {
    pub context: Context,
    script: client::script::Script,
}

#[cfg(test)]
impl Scripted {
    const POD: &str = r#"{"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "p", "namespace": "n", "uid": "u", "generation": 3}}"#;

    /// Within a Tokio runtime.
    pub fn new() -> Self {
        let script = client::script::Script::new(vec![Self::POD.to_owned(); 9]);
        let (own, caches) = (script.client(), client::script::Script::new([]).client());
        Self { context: Context::new(Clients::per_controller(caches, move |_| own.clone()), Tasks::new()), script }
    }

    pub fn pod(&self) -> client::known::KnownPod {
        serde_json::from_str(Self::POD).expect("a pod")
    }

    /// The pod got the condition DisruptionTarget, and was deleted after that.
    pub fn was_disrupted(&self, reason: &str, message: &str) {
        let requests = self.script.requests();
        let find =
            |start: &str| requests.iter().position(|request| request.starts_with(start)).unwrap_or_else(|| panic!("{start}: {requests:?}"));
        let (marked, deleted) = (find("PATCH /api/v1/namespaces/n/pods/p/status"), find("DELETE /api/v1/namespaces/n/pods/p"));
        assert!(marked < deleted, "{requests:?}");
        let body = requests[marked].split_once('{').map(|(_, body)| format!("{{{body}")).expect("a body");
        let body: serde_json::Value = serde_json::from_str(&body).expect("JSON");
        let condition = &body["status"]["conditions"][0];
        let said = ["type", "status", "reason", "message"].map(|field| condition[field].as_str().unwrap_or_default());
        assert_eq!((said, condition["observedGeneration"].as_i64()), (["DisruptionTarget", "True", reason, message], Some(3)));
    }
}
