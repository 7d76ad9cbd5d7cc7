//! Giving devices to a pod before its first container starts, and taking them back when the last one has ended.

use std::collections::BTreeSet;

use api::core::v1::Pod;
use container_api::cri as pb;
use plugins::devices::{AllocateRequest, ContainerAllocateRequest, ContainerAllocateResponse, PreStartContainerRequest};

use super::choose::Wish;
use super::draft::{Draft, NO_DEVICES};
use super::{FILE, Given, OfPod};
use crate::context::Context;
use crate::csi::driver::call;
use crate::paths;
use crate::pod::uid;
use crate::run_blocking;

impl Draft {
    /// Has the plugins allocate the chosen devices. The error is why the pod cannot have them.
    pub async fn commit(self, context: &Context, pod: &Pod) -> Result<(), String> {
        if self.chosen.is_empty() {
            return Ok(());
        }
        let mut of_pod = OfPod::new();
        for (wish, ids) in self.chosen {
            let given = give(context, &wish, ids).await?;
            of_pod.entry(wish.container).or_default().insert(wish.resource, given);
        }
        let path = paths::pod(&context.settings.root_dir, uid(pod)).join(FILE);
        let bytes = serde_json::to_vec(&of_pod).map_err(|error| error.to_string())?;
        run_blocking(move || crate::files::checkpoint(&path, &bytes)).await.map_err(|error| error.to_string())?;
        context.devices.state.lock().given.insert(uid(pod).to_owned(), of_pod);
        Ok(())
    }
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

async fn give(context: &Context, wish: &Wish, ids: BTreeSet<String>) -> Result<Given, String> {
    let mut client = context.devices.state.lock().resources.get(&wish.resource).ok_or(NO_DEVICES)?.client.clone();
    let request = AllocateRequest { container_requests: vec![ContainerAllocateRequest { devices_ids: ids.iter().cloned().collect() }] };
    let mut answer = call(client.allocate(request)).await?.container_responses;
    match (answer.pop(), answer.is_empty()) {
        (Some(answer), true) => Ok(given(ids, answer)),
        _ => Err(format!("no containers return in allocation response of the device plugin of {}", wish.resource)),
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
