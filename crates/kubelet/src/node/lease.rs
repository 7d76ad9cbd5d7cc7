//! The node's heartbeat: a Lease in kube-node-lease (component-helpers/apimachinery/lease).

use std::sync::Arc;
use std::time::Duration;

use api::coordination::v1::{Lease, LeaseSpec};
use client::{Api, Client};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, OwnerReference};
use kube::api::{Patch, PatchParams, PostParams};

use crate::context::Context;
use crate::objects::{api_text, has_reason};

const NAMESPACE: &str = "kube-node-lease";
/// After a failure, much sooner than the next heartbeat.
const RETRY: Duration = Duration::from_millis(500);

/// Renews at a quarter of the lease's duration.
pub async fn run(context: Arc<Context>) {
    let seconds = u64::try_from(context.settings.config.node_lease_duration_seconds).unwrap_or(40);
    let period = Duration::from_secs_f64(seconds as f64 * 0.25);
    let mut held: Option<Lease> = None;
    let mut failures = 0u32;
    loop {
        let (name, lasts) = (&context.settings.node_name, context.settings.config.node_lease_duration_seconds);
        let uid = context.node.get(None, name).and_then(|node| node.metadata.uid.clone());
        match super::heartbeat(&context, renew(&context.client, name, lasts, uid, held.take())).await {
            Ok(lease) => {
                held = Some(lease);
                failures = 0;
                tokio::time::sleep(period).await;
            }
            Err(error) => {
                // At the very start the namespace may not be there yet.
                failures += 1;
                if failures > 3 {
                    tracing::warn!(error = api_text(&error), "cannot renew the node's lease; retrying");
                }
                tokio::time::sleep((RETRY * failures).min(Duration::from_secs(7))).await;
            }
        }
    }
}

/// Writes the lease of the node anew; `held` is what the last call gave back, or an empty one for a new node; `uid` is the node object's.
pub async fn renew(client: &Client, name: &str, seconds: i32, uid: Option<String>, held: Option<Lease>) -> Result<Lease, kube::Error> {
    let api: Api<Lease> = Api::namespaced(client.clone(), NAMESPACE);
    let current = match held {
        Some(lease) => lease,
        None => api.get_opt(name).await?.unwrap_or_default(),
    };
    let is_new = current.metadata.resource_version.is_none();
    let (mut lease, params) = (filled(name, seconds, uid, current), PostParams::default());
    let written = if is_new { api.create_briefly(&params, &lease).await } else { api.replace_briefly(name, &params, &lease).await };
    match written {
        Ok(written) => lease.metadata.resource_version = Some(written.revision().to_string()),
        Err(error) if has_reason(&error, "AlreadyExists") => return api.get(name).await,
        // Fencing heartbeats annotate the Lease so often that, with a slow API, another read and update would lose again.
        Err(error) if has_reason(&error, "Conflict") => {
            let patch = serde_json::json!({"metadata": {"ownerReferences": lease.metadata.owner_references}, "spec": lease.spec});
            return api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await;
        }
        Err(error) => return Err(error),
    }
    Ok(lease)
}

fn filled(name: &str, seconds: i32, uid: Option<String>, mut lease: Lease) -> Lease {
    lease.metadata.name = Some(name.to_owned());
    lease.metadata.namespace = Some(NAMESPACE.into());
    // Half of the object, and without them the server takes its own.
    lease.metadata.managed_fields = None;
    let spec = lease.spec.get_or_insert_with(LeaseSpec::default);
    spec.holder_identity = Some(name.to_owned());
    spec.lease_duration_seconds = Some(seconds);
    spec.renew_time = Some(MicroTime(base::clock::now()));
    if let (None, Some(uid)) = (&lease.metadata.owner_references, uid) {
        let owner = OwnerReference { api_version: "v1".into(), kind: "Node".into(), name: name.to_owned(), uid, ..Default::default() };
        lease.metadata.owner_references = Some(vec![owner]);
    }
    lease
}

#[cfg(test)]
mod tests {
    use client::script::{Script, status};

    #[tokio::test]
    async fn a_conflict_does_not_cost_a_renewal() {
        let lease = r#"{"metadata": {"resourceVersion": "1"}}"#.to_owned();
        let script = Script::new([lease.clone(), status(409, "Conflict").to_string(), lease]);
        script.code(1, 409);
        super::renew(&script.client(), "node", 40, None, None).await.unwrap();
        let patch = script.requests().remove(2);
        assert!(patch.starts_with("PATCH") && patch.contains("renewTime") && !patch.contains("resourceVersion"), "{patch}");
    }
}
