//! Keeps a pod from running a cached private image that another pod's credentials pulled (KubeletEnsureSecretPulledImages, KEP-2535).
//!
//! A pod without recorded access must pull the image itself, which only authenticates: the layers are cached.

mod policy;
mod records;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::Pod;

use crate::context::Context;
use crate::pod::keyring::Login;
use crate::pod::{images, uid};
use crate::{paths, run_blocking};
pub use policy::{PolicyError, Verification};
use records::Intent;
pub use records::{Grant, ImageAccess, Pull};

const PRUNE_PERIOD: Duration = Duration::from_secs(300);

/// Whether the pod may use the cached image without pulling it.
pub async fn may_use(context: &Context, pod: &Pod, name: &str, image_id: &str) -> bool {
    let policy = &context.settings.image_verification;
    if policy.exempts(name) {
        return true;
    }
    // In this order, because a pull writes its record before it removes its intent.
    let intents = context.image_access.intents();
    let grants = context.image_access.grants(image_id).await;
    let exempts_preloaded = *policy == Verification::ExceptPreloaded;
    let is_granted = match &grants {
        Some(grants) => grants.contains(&Grant::Node) || has_grant(context, pod, name, image_id, grants).await,
        None => exempts_preloaded && !is_being_pulled(context, &intents, image_id).await,
    };
    is_granted || (exempts_preloaded && is_pinned(context, image_id).await)
}

async fn has_grant(context: &Context, pod: &Pod, name: &str, image_id: &str, grants: &BTreeSet<Grant>) -> bool {
    let marker = verified_marker(context, pod, image_id);
    if run_blocking(move || marker.exists()).await {
        return true;
    }
    let (logins, _) = images::logins(context, pod, name).await;
    let Some(login) = logins.iter().find(|login| !grants.is_disjoint(&Grant::of(login))) else { return false };
    if let Err(error) = grant(context, pod, image_id, Some(login)).await {
        tracing::warn!(image = name, %error, "cannot update an image pull record");
    }
    true
}

/// Lets a pod restart its containers while its pull Secret cannot be read, as during an API server outage.
fn verified_marker(context: &Context, pod: &Pod, image_id: &str) -> PathBuf {
    paths::pod(&context.settings.root_dir, uid(pod)).join("verified-images").join(records::file_name(image_id))
}

/// Records that the pod's login, or anonymous access, is valid for the image.
pub async fn grant(context: &Context, pod: &Pod, image_id: &str, login: Option<&Login>) -> io::Result<()> {
    let _shield = context.shields.raise(uid(pod)).await;
    let Some(login) = login.filter(|login| login.source != Grant::Node) else {
        return context.image_access.add(image_id, [Grant::Node].into()).await;
    };
    context.image_access.add(image_id, Grant::of(login)).await?;
    let (marker, source) = (verified_marker(context, pod, image_id), login.source.clone());
    run_blocking(move || records::save(&marker, &source)).await
}

/// Compares IDs, because a pod can name the same image by tag, digest or ID.
async fn is_being_pulled(context: &Context, intents: &[Intent], image_id: &str) -> bool {
    for intent in intents {
        if !context.cri.image(&intent.image).await.is_ok_and(|image| image.is_none_or(|image| image.id != image_id)) {
            return true;
        }
    }
    false
}

/// `oxikube image load` pins its images. They stay preloaded, so that one tenant's pull cannot take them from the others.
async fn is_pinned(context: &Context, image_id: &str) -> bool {
    let Ok(Some(image)) = context.cri.image(image_id).await else { return false };
    image.pinned || context.cri.pinned_images().await.is_ok_and(|pinned| pinned.iter().any(|name| image.repo_tags.contains(name)))
}

/// Settles abandoned pulls, and removes the records of deleted images.
pub async fn run(context: Arc<Context>) {
    loop {
        if let Err(error) = maintain(&context).await {
            tracing::warn!(%error, "cannot update the image pull records");
        }
        _ = tokio::time::timeout(PRUNE_PERIOD, context.image_access.abandoned.notified()).await;
        // The runtime may still complete a pull that was cancelled at its very end.
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
}

async fn maintain(context: &Context) -> io::Result<()> {
    let access = &context.image_access;
    for intent in access.intents().into_iter().filter(|intent| intent.is_abandoned) {
        if let Some(image) = context.cri.image(&intent.image).await.map_err(io::Error::other)? {
            access.add(&image.id, BTreeSet::new()).await?;
        }
        access.remove_intent(&intent.path).await;
    }
    let image_ids = async { Ok(context.cri.list_images().await.map_err(io::Error::other)?.into_iter().map(|image| image.id).collect()) };
    access.prune(image_ids).await
}
