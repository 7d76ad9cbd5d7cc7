//! What would keep a real kubelet from starting a pod, as far as the API can tell. Uses the kubelet's own checks, so the messages are the same.

use api::core::v1::{Container, EnvVarSource, KeyToPath, Pod, Volume};
use client::Client;

use crate::objects::{Holder, Objects};
use crate::pod::container_status::Reasons;
use crate::pod::{container_in, env, images, namespace, security, slots, spec};
use crate::volumes::payload::{Payload, add_items};
use crate::volumes::{is_used, projected};

/// Nearly every pod mounts it, and a controller keeps it in every namespace. Skipping it saves a request per pod.
const ROOT_CA: &str = "kube-root-ca.crt";
/// Images are never pulled, so assume that their user is not root.
const IMAGE_UID: i64 = 1;

#[derive(Default)]
pub struct Blockers {
    /// The messages of FailedMount events.
    pub mounts: Vec<String>,
    pub containers: Reasons,
}

impl Blockers {
    pub async fn find(client: &Client, pod: &Pod) -> Self {
        let (objects, mut found) = (Objects::new(client.clone()), Self::default());
        for volume in spec(pod).volumes.iter().flatten().filter(|volume| is_used(pod, &volume.name)) {
            if let Err(cause) = check_volume(&objects, pod, volume).await {
                found.mounts.push(format!("MountVolume.SetUp failed for volume {:?} : {cause}", volume.name));
            }
        }
        for slot in slots(pod) {
            let Some(container) = container_in(pod, slot) else { continue };
            let image = container.image.as_deref().unwrap_or_default();
            if images::with_default_tag(image).is_none() {
                found.containers.insert(container.name.clone(), ("InvalidImageName".into(), images::invalid_name(image)));
            } else if let Err(cause) = check_config(&objects, pod, &container).await {
                found.containers.insert(container.name.clone(), ("CreateContainerConfigError".into(), cause));
            }
        }
        found
    }

    pub fn is_empty(&self) -> bool {
        self.mounts.is_empty() && self.containers.is_empty()
    }
}

async fn check_config(objects: &Objects, pod: &Pod, container: &Container) -> Result<(), String> {
    security::verify_non_root(pod, container, Some(IMAGE_UID), "")?;
    // The other sources need a node or a mounted volume.
    let is_reference = |source: &EnvVarSource| source.secret_key_ref.is_some() || source.config_map_key_ref.is_some();
    let variables = container.env.iter().flatten().filter(|variable| variable.value_from.as_ref().is_some_and(is_reference));
    let references = Container { env: Some(variables.cloned().collect()), env_from: container.env_from.clone(), ..Container::default() };
    let (addresses, allocatable, mounted) = (&Default::default(), &Default::default(), &Default::default());
    env::make(pod, &references, &env::EnvContext { objects, services: &[], addresses, allocatable, mounted }).await.map(drop)
}

async fn check_volume(objects: &Objects, pod: &Pod, volume: &Volume) -> Result<(), String> {
    for (holder, name, items) in required_sources(volume) {
        let (data, kind) = match holder {
            Holder::ConfigMap if name == ROOT_CA => continue,
            Holder::ConfigMap => (objects.config_map(namespace(pod), name).await.map(projected::config_map_data), "config"),
            Holder::Secret => (objects.secret(namespace(pod), name).await.map(projected::secret_data), "secret"),
        };
        add_items(&mut Payload::new(), &data.map_err(|error| error.to_string())?, items, 0, false, kind)?;
    }
    Ok(())
}

fn required_sources(volume: &Volume) -> Vec<(Holder, &str, Option<&[KeyToPath]>)> {
    let mut all = Vec::new();
    all.extend(volume.config_map.iter().map(|from| (Holder::ConfigMap, &*from.name, &from.items, from.optional)));
    all.extend(
        volume.secret.iter().map(|from| (Holder::Secret, from.secret_name.as_deref().unwrap_or_default(), &from.items, from.optional)),
    );
    for source in volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten()) {
        all.extend(source.config_map.iter().map(|from| (Holder::ConfigMap, &*from.name, &from.items, from.optional)));
        all.extend(source.secret.iter().map(|from| (Holder::Secret, &*from.name, &from.items, from.optional)));
    }
    all.into_iter()
        .filter(|(.., optional)| *optional != Some(true))
        .map(|(holder, name, items, _)| (holder, name, items.as_deref()))
        .collect()
}
