//! Rebuilds an unreadable DRA checkpoint. The API knows a pod's claims, and preparing them again is idempotent and returns their devices.

use api::core::v1::Pod;
use api::resource::v1::ResourceClaim;
use client::{Api, EventType};

use super::{Claims, Prepared, drivers_of, wanted};
use crate::context::Context;
use crate::files::Damaged;
use crate::objects::{api_text, has_reason};
use crate::pod::{namespace, uid};

impl Claims {
    pub(super) fn is_damaged(&self, pod_uid: &str) -> bool {
        self.damaged.lock().contains_key(pod_uid)
    }

    /// Fails while the claims of some pod are unknown.
    pub(super) fn check_recovered(&self) -> Result<(), Damaged> {
        let damaged = self.damaged.lock().clone();
        damaged.into_iter().find(|(uid, _)| !self.prepared.lock().contains_key(uid)).map_or(Ok(()), |(_, damaged)| Err(damaged))
    }
}

/// If the pod's checkpoint is damaged, finds the claims that drivers may have prepared for it.
pub(super) async fn recover(context: &Context, pod: &Pod) -> Result<(), String> {
    let Some(damaged) = context.claims.damaged.lock().get(uid(pod)).cloned() else { return Ok(()) };
    if context.claims.prepared.lock().contains_key(uid(pod)) {
        return Ok(());
    }
    context.event(pod, None, EventType::Warning, "DamagedCheckpoint", format!("{damaged}; rebuilding it from the pod's ResourceClaims"));
    let api = Api::<ResourceClaim>::namespaced(context.client.clone(), namespace(pod));
    let mut claims = Vec::new();
    for wanted in wanted(pod).unwrap_or_default() {
        match api.get(&wanted.claim).await {
            Ok(claim) => {
                let drivers = drivers_of(&claim, pod).unwrap_or_default();
                claims.push(Prepared {
                    drivers,
                    namespace: namespace(pod).to_owned(),
                    uid: claim.metadata.uid.unwrap_or_default(),
                    ..wanted
                });
            }
            // A node may not read the claims of a pod that was deleted by force.
            Err(error) if has_reason(&error, "NotFound") || has_reason(&error, "Forbidden") => {
                tracing::error!(claim = wanted.claim, "cannot recover a ResourceClaim; its devices may stay prepared");
            }
            Err(error) => return Err(format!("failed to fetch ResourceClaim {}: {}", wanted.claim, api_text(&error))),
        }
    }
    context.claims.prepared.lock().insert(uid(pod).to_owned(), claims);
    Ok(())
}
