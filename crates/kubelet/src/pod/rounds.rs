//! The restart rule `RestartAllContainers` (KEP-5532): the pod begins again with its first init container, in the same sandbox. Each such beginning is a
//! round, whose number its containers carry, so that nothing has to be remembered. Pure.

use std::collections::HashMap;

use api::core::v1::Pod;

use super::{init_containers, regular_containers, restart};
use crate::runtime::{ContainerRecord, RuntimePod, State};

/// Annotation of a container; those of the first round have none.
const ROUND: &str = "io.oxikube.container.round";
/// Why a container of an earlier round waits.
pub const WAITING: &str = "RestartingAllContainers";

pub fn of(record: &ContainerRecord) -> u32 {
    record.annotations.get(ROUND).and_then(|text| text.parse().ok()).unwrap_or(0)
}

pub fn mark(annotations: &mut HashMap<String, String>, round: u32) {
    if round > 0 {
        annotations.insert(ROUND.into(), round.to_string());
    }
}

/// The round of the newest containers, or the next one if the end of one of them asks for that.
pub fn current(pod: &Pod, runtime: &RuntimePod) -> u32 {
    let newest = runtime.containers.iter().map(of).max().unwrap_or(0);
    let is_over = init_containers(pod).iter().chain(regular_containers(pod)).any(|container| {
        let ended = runtime.container(&container.name).filter(|record| record.state == State::Exited && of(record) == newest);
        ended.is_some_and(|record| restart::action(container, record.exit_code) == Some("RestartAllContainers"))
    });
    newest.saturating_add(u32::from(is_over))
}
