//! Grants running pods the sizes that they ask for, as there is room on the node (pkg/kubelet/allocation).

use std::cmp::Reverse;
use std::sync::Arc;

use api::core::v1::Pod;
use client::EventType;

use crate::admission;
use crate::context::Context;
use crate::options::CpuPolicy;
use crate::pod::resize::{Cause, note};
use crate::pod::resources::{pod_request_milli, qos, request, units};
use crate::pod::worker::Shared;
use crate::pod::{api_status, gated, init_containers, is_mirror, regular_containers, spec, uid};
use crate::pods::Workers;

/// Looks at every pod that asks for another size than it has. Each one that is granted changes the room for the next.
pub fn settle(context: &Context, workers: &Workers) {
    let mut asking: Vec<(Arc<Shared>, Arc<Pod>)> = workers
        .all()
        .into_iter()
        .filter_map(|shared| {
            let desired = shared.desired();
            let stays = !desired.removed && desired.verdict.is_none() && desired.pod.metadata.deletion_timestamp.is_none();
            desired.asked.filter(|_| stays).map(|asked| (shared, asked))
        })
        .collect();
    if asking.is_empty() || is_adopting(context, workers) {
        return;
    }
    asking.sort_by_key(|(shared, asked)| (rank(&shared.pod(), asked), shared.desired().asked_at));
    for (shared, asked) in asking {
        let active = workers.active(&context.statuses);
        let others: Vec<&Pod> = active.iter().map(|other| &**other).filter(|other| uid(other) != uid(&asked)).collect();
        let allocatable = context.machine.read().allocatable.clone();
        let generation = asked.metadata.generation;
        match feasible(context, &shared.pod(), &asked).and_then(|()| admission::resize(&asked, &others, &allocatable)) {
            Ok(()) => {
                context.event(
                    &asked,
                    None,
                    EventType::Normal,
                    "ResizeStarted",
                    note("started", &asked, &Cause { generation, ..Cause::default() }),
                );
                shared.grant();
            }
            Err((reason, message)) => {
                let cause = Cause { reason: reason.into(), message, generation };
                if shared.refuse(cause.clone()) {
                    context.event(&asked, None, EventType::Warning, &format!("Resize{reason}"), note(reason, &asked, &cause));
                }
            }
        }
    }
}

fn feasible(context: &Context, pod: &Pod, asked: &Pod) -> Result<(), (&'static str, String)> {
    let memory = |pod| init_containers(pod).iter().chain(regular_containers(pod)).map(|container| units(request(container, "memory")));
    let cause = if let Some(gate) = gated::missing_for_resize(pod, asked, &context.settings.features) {
        format!("{gate} is disabled")
    } else if context.settings.config.cpu_manager_policy == CpuPolicy::Static && qos(asked) == "Guaranteed" {
        "Resize is infeasible for Guaranteed Pods alongside CPU Manager static policy".into()
    } else if context.memory.pins(pod) && memory(pod).ne(memory(asked)) {
        "Resize is infeasible for Guaranteed Pods alongside Memory Manager static policy".into()
    } else {
        return Ok(());
    };
    Err(("Infeasible", cause))
}

/// After a restart, running pods get their workers one by one. Until all have one, the node looks emptier than it is.
fn is_adopting(context: &Context, workers: &Workers) -> bool {
    let was_started = |pod: &Pod| api_status(pod).start_time.is_some() && pod.metadata.deletion_timestamp.is_none() && !is_mirror(pod);
    !context.pods.is_synced() || context.pods.list().iter().any(|pod| was_started(pod) && workers.get(uid(pod)).is_none())
}

/// Who comes first: those that do not grow, then by priority, then guaranteed pods (sortPendingResizes).
fn rank(now: &Pod, asked: &Pod) -> (bool, Reverse<i32>, bool) {
    let grows = ["cpu", "memory"].into_iter().any(|name| pod_request_milli(asked, name) > pod_request_milli(now, name));
    (grows, Reverse(spec(asked).priority.unwrap_or(0)), qos(asked) != "Guaranteed")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn who_is_looked_at_first() {
        let pod = |priority: i32, cpu: &str| -> Pod {
            let resources = json!({"requests": {"cpu": cpu}});
            serde_json::from_value(json!({"spec": {"priority": priority, "containers": [{"name": "a", "resources": resources}]}})).unwrap()
        };
        let mut ranks = [
            ("low", rank(&pod(0, "1"), &pod(0, "2"))),
            ("high", rank(&pod(9, "1"), &pod(9, "2"))),
            ("less", rank(&pod(0, "2"), &pod(0, "1"))),
        ];
        ranks.sort_by_key(|(_, rank)| *rank);
        assert_eq!(ranks.map(|(name, _)| name), ["less", "high", "low"]);
    }
}
