//! Giving devices to a pod before its first container starts, and taking them back when the last one has ended.

use std::collections::{BTreeMap, BTreeSet};

use api::core::v1::Pod;
use container_api::cri as pb;
use plugins::devices::device_plugin_client::DevicePluginClient;
use plugins::devices::{
    AllocateRequest, ContainerAllocateRequest, ContainerAllocateResponse, ContainerPreferredAllocationRequest, PreStartContainerRequest,
    PreferredAllocationRequest,
};
use tonic::transport::Channel;

use super::choose::{Wish, choose, wishes};
use super::{FILE, Given, OfPod};
use crate::context::Context;
use crate::csi::driver::call;
use crate::paths;
use crate::pod::uid;
use crate::run_blocking;

/// The error is why the pod cannot have its devices.
pub async fn allocate(context: &Context, pod: &Pod) -> Result<(), String> {
    let devices = &context.devices;
    let wishes = {
        let state = devices.state.lock();
        if state.given.contains_key(uid(pod)) {
            return Ok(());
        }
        wishes(pod, |name| state.known.contains(name) && !crate::claims::stands_for(pod, name))
    };
    if wishes.is_empty() {
        return Ok(());
    }
    let _held = devices.choosing.lock().await;
    let _shield = context.shields.raise(uid(pod)).await;
    let mut of_pod = OfPod::new();
    // By resource.
    let mut passed_on: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for wish in wishes {
        let shared = passed_on.entry(wish.resource.clone()).or_default();
        let given = give(context, &wish, &of_pod, shared).await?;
        if wish.passes_on {
            shared.extend(given.ids.iter().cloned());
        } else {
            shared.retain(|id| !given.ids.contains(id));
        }
        of_pod.entry(wish.container).or_default().insert(wish.resource, given);
    }
    let path = paths::pod(&context.settings.root_dir, uid(pod)).join(FILE);
    let bytes = serde_json::to_vec(&of_pod).map_err(|error| error.to_string())?;
    run_blocking(move || crate::files::checkpoint(&path, &bytes)).await.map_err(|error| error.to_string())?;
    devices.state.lock().given.insert(uid(pod).to_owned(), of_pod);
    Ok(())
}

/// Names a resource whose devices the pod was allocated, but which its plugin does not report as healthy, as happens after a reboot.
pub fn unavailable(context: &Context, pod: &Pod) -> Option<String> {
    let state = context.devices.state.lock();
    let is_healthy = |name: &String, id: &String| {
        state.resources.get(name).is_some_and(|resource| resource.lost.is_none() && resource.devices.get(id) == Some(&true))
    };
    let mut allocated = state.given.get(uid(pod))?.values().flatten();
    allocated.find(|(name, given)| !given.ids.iter().all(|id| is_healthy(name, id))).map(|(name, _)| name.clone())
}

async fn give(context: &Context, wish: &Wish, of_pod: &OfPod, passed_on: &BTreeSet<String>) -> Result<Given, String> {
    let (free, mut client, prefers) = {
        let state = context.devices.state.lock();
        let resource = state.resources.get(&wish.resource).ok_or("no healthy devices present; cannot allocate unhealthy devices")?;
        let mut taken = state.taken(&wish.resource);
        taken.extend(of_pod.values().filter_map(|of| of.get(&wish.resource)).flat_map(|given| given.ids.iter().cloned()));
        let healthy = resource.devices.iter().filter(|(_, healthy)| **healthy && resource.lost.is_none()).map(|(id, _)| id);
        let free: BTreeSet<String> = healthy.filter(|id| !taken.contains(*id)).cloned().collect();
        (free, resource.client.clone(), resource.options.get_preferred_allocation_available)
    };
    let preferred =
        if prefers && free.len() + passed_on.len() > wish.count { ask(&mut client, wish, &free, passed_on).await } else { None };
    let ids = choose(wish, &free, passed_on, preferred)?;
    let request = AllocateRequest { container_requests: vec![ContainerAllocateRequest { devices_ids: ids.iter().cloned().collect() }] };
    let mut answer = call(client.allocate(request)).await?.container_responses;
    match (answer.pop(), answer.is_empty()) {
        (Some(answer), true) => Ok(given(ids, answer)),
        _ => Err(format!("no containers return in allocation response of the device plugin of {}", wish.resource)),
    }
}

/// What the plugin would choose. One that cannot say is not asked again, and chooses nothing.
async fn ask(
    client: &mut DevicePluginClient<Channel>,
    wish: &Wish,
    free: &BTreeSet<String>,
    passed_on: &BTreeSet<String>,
) -> Option<Vec<String>> {
    let request = ContainerPreferredAllocationRequest {
        available_device_i_ds: free.union(passed_on).cloned().collect(),
        must_include_device_i_ds: passed_on.iter().take(wish.count).cloned().collect(),
        allocation_size: i32::try_from(wish.count).unwrap_or(i32::MAX),
    };
    match call(client.get_preferred_allocation(PreferredAllocationRequest { container_requests: vec![request] })).await {
        Ok(answer) => answer.container_responses.into_iter().next().map(|answer| answer.device_i_ds),
        Err(cause) => {
            tracing::warn!(resource = wish.resource, cause, "cannot get the device plugin's preferred allocation");
            None
        }
    }
}

fn given(ids: BTreeSet<String>, answer: ContainerAllocateResponse) -> Given {
    Given {
        ids,
        envs: answer.envs.into_iter().collect(),
        mounts: answer.mounts.into_iter().map(|mount| (mount.container_path, mount.host_path, mount.read_only)).collect(),
        devices: answer.devices.into_iter().map(|device| (device.container_path, device.host_path, device.permissions)).collect(),
        annotations: answer.annotations.into_iter().collect(),
        cdi: answer.cdi_devices.into_iter().map(|device| device.name).collect(),
    }
}

/// Nothing of the pod runs any more.
pub fn release(context: &Context, pod_uid: &str) {
    let mut state = context.devices.state.lock();
    state.given.remove(pod_uid);
    state.damaged.remove(pod_uid);
}

/// Puts the container's devices into its configuration, and tells plugins that want to know of each start.
pub async fn add(context: &Context, pod: &Pod, container: &str, config: &mut pb::ContainerConfig) -> Result<(), String> {
    if let Some(damaged) = context.devices.state.lock().damaged.get(uid(pod)) {
        return Err(super::Blocked::Own(damaged.clone()).to_string());
    }
    let given = context.devices.state.lock().given.get(uid(pod)).and_then(|of_pod| of_pod.get(container).cloned());
    for (name, given) in given.into_iter().flatten() {
        let client = {
            let state = context.devices.state.lock();
            state.resources.get(&name).filter(|resource| resource.options.pre_start_required).map(|resource| resource.client.clone())
        };
        if let Some(mut client) = client {
            let request = PreStartContainerRequest { devices_ids: given.ids.iter().cloned().collect() };
            let started = call(client.pre_start_container(request)).await;
            started.map_err(|cause| format!("device plugin PreStartContainer rpc failed with err: {cause}"))?;
        }
        put(given, config);
    }
    Ok(())
}

fn put(given: Given, config: &mut pb::ContainerConfig) {
    // What the pod's author wrote wins.
    let new = given.envs.into_iter().filter(|(key, _)| !config.envs.iter().any(|env| env.key == *key)).collect::<Vec<_>>();
    config.envs.extend(new.into_iter().map(|(key, value)| pb::KeyValue { key, value }));
    config.mounts.extend(given.mounts.into_iter().map(|(container_path, host_path, readonly)| pb::Mount {
        container_path,
        host_path,
        readonly,
        ..pb::Mount::default()
    }));
    let device = |(container_path, host_path, permissions)| pb::Device { container_path, host_path, permissions };
    config.devices.extend(given.devices.into_iter().map(device));
    config.annotations.extend(given.annotations);
    config.cdi_devices.extend(given.cdi.into_iter().map(|name| pb::CdiDevice { name }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_gets_what_the_plugin_says() {
        let answer = ContainerAllocateResponse {
            envs: [("A", "plugin"), ("B", "plugin")].map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            ..ContainerAllocateResponse::default()
        };
        let own = pb::KeyValue { key: "A".into(), value: "pod".into() };
        let mut config = pb::ContainerConfig { envs: vec![own], ..pb::ContainerConfig::default() };
        let given = given(BTreeSet::new(), answer);
        let kept: Given = serde_json::from_slice(&serde_json::to_vec(&given).unwrap()).unwrap();
        assert_eq!(kept, given);
        put(given, &mut config);
        let seen: Vec<_> = config.envs.iter().map(|env| (env.key.as_str(), env.value.as_str())).collect();
        assert_eq!(seen, [("A", "pod"), ("B", "plugin")]);
    }
}
