//! Deletes this node's ResourceSlices of drivers that are gone, so that the scheduler stops allocating their devices.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::resource::v1::ResourceSlice;
use client::Api;
use kube::api::{DeleteParams, ListParams};
use tokio::time::Instant;

use crate::context::Context;
use crate::objects::{api_text, has_reason};

/// Long enough for a DaemonSet to replace the driver's pod.
const GRACE: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_secs(1);

/// When each driver was last connected.
#[derive(Default)]
struct LastSeen(BTreeMap<String, Instant>);

impl LastSeen {
    fn touch(&mut self, drivers: impl IntoIterator<Item = String>) {
        self.0.extend(drivers.into_iter().map(|driver| (driver, base::clock::monotonic())));
    }

    fn pop_expired(&mut self) -> Option<String> {
        let driver = self.0.iter().find(|(_, seen)| seen.elapsed() >= GRACE)?.0.clone();
        self.0.remove(&driver);
        Some(driver)
    }
}

/// Runs until the process stops.
pub async fn run(context: Arc<Context>) {
    let api = Api::<ResourceSlice>::all(context.client.clone());
    let on_node = format!("spec.nodeName={}", context.settings.node_name);
    let mut seen = LastSeen::default();
    context.node.synced().await;
    // Drivers may have been removed while the kubelet was down.
    seen.touch(drivers_with_slices(&api, &on_node).await);
    loop {
        seen.touch(context.claims.drivers.connected());
        let Some(driver) = seen.pop_expired() else {
            tokio::time::sleep(POLL).await;
            continue;
        };
        let selection = ListParams::default().fields(&format!("{on_node},spec.driver={driver}"));
        match api.delete_collection(&DeleteParams::default(), &selection).await {
            Ok(()) => tracing::info!(driver, "deleted the ResourceSlices of a DRA driver that is gone"),
            Err(error) => {
                tracing::warn!(driver, error = api_text(&error), "cannot delete the ResourceSlices of a DRA driver; retrying");
                seen.touch([driver]);
            }
        }
    }
}

async fn drivers_with_slices(api: &Api<ResourceSlice>, on_node: &str) -> BTreeSet<String> {
    loop {
        match api.list(&ListParams::default().fields(on_node)).await {
            Ok(slices) => return slices.items.into_iter().map(|slice| slice.spec.driver).collect(),
            // The API group is disabled.
            Err(error) if has_reason(&error, "NotFound") => return BTreeSet::new(),
            Err(error) => tracing::debug!(error = api_text(&error), "cannot list the node's ResourceSlices; retrying"),
        }
        tokio::time::sleep(GRACE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_driver_that_returns_in_time_keeps_its_slices() {
        let mut seen = LastSeen::default();
        seen.touch(["removed".into(), "updated".into()]);
        tokio::time::sleep(GRACE - POLL).await;
        assert_eq!(seen.pop_expired(), None);
        seen.touch(["updated".into()]);
        tokio::time::sleep(POLL).await;
        assert_eq!([seen.pop_expired(), seen.pop_expired()], [Some("removed".into()), None]);
    }
}
