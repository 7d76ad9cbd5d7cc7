//! Gates whose effect on an object is more than the removal of the fields in the table (upstream: pkg/api/pod/util.go and
//! pkg/api/persistentvolumeclaim/util.go).

use api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use api::batch::v1::{CronJob, Job};
use api::core::v1::{Lifecycle, PersistentVolumeClaim, Pod, PodSpec, PodTemplate, ReplicationController};
use api::features::Gate;

use crate::Object;

/// The gates that `uses` knows.
pub const GATES: [Gate; 3] = [Gate::ContainerRestartRules, Gate::ProcMountType, Gate::CrossNamespaceVolumeDataSource];

/// One field of every container of a pod spec, ephemeral ones included.
macro_rules! of_containers {
    ($spec:ident.$iter:ident, |$container:ident| $field:expr) => {
        $spec
            .containers
            .$iter()
            .chain($spec.init_containers.$iter().flatten())
            .map(|$container| $field)
            .chain($spec.ephemeral_containers.$iter().flatten().map(|$container| $field))
    };
}

/// The body of a function that returns the spec of a pod or pod template, shared or mutable.
macro_rules! pod_spec {
    ($object:ident.$get:ident, $borrow:ident) => {
        match $object.typed_parts()?.about().name {
            "Pod" => $object.$get::<Pod>()?.spec.$borrow(),
            "PodTemplate" => $object.$get::<PodTemplate>()?.template.$borrow()?.spec.$borrow(),
            "Deployment" => $object.$get::<Deployment>()?.spec.template.spec.$borrow(),
            "DaemonSet" => $object.$get::<DaemonSet>()?.spec.template.spec.$borrow(),
            "StatefulSet" => $object.$get::<StatefulSet>()?.spec.template.spec.$borrow(),
            "ReplicaSet" => $object.$get::<ReplicaSet>()?.spec.template.$borrow()?.spec.$borrow(),
            "ReplicationController" => $object.$get::<ReplicationController>()?.spec.$borrow()?.template.$borrow()?.spec.$borrow(),
            "Job" => $object.$get::<Job>()?.spec.$borrow()?.template.spec.$borrow(),
            "CronJob" => $object.$get::<CronJob>()?.spec.job_template.spec.$borrow()?.template.spec.$borrow(),
            _ => None,
        }
    };
}

fn pod_spec(object: &dyn Object) -> Option<&PodSpec> {
    pod_spec!(object.get, as_ref)
}

fn pod_spec_mut(object: &mut dyn Object) -> Option<&mut PodSpec> {
    pod_spec!(object.get_mut, as_mut)
}

/// Whether the object uses the gate through a value rather than through a field of the table.
pub fn uses(object: &dyn Object, gate: Gate) -> bool {
    match gate {
        Gate::ContainerRestartRules => pod_spec(object).is_some_and(|spec| {
            let sidecars = spec.init_containers.iter().flatten().filter(|container| container.restart_policy.as_deref() == Some("Always"));
            of_containers!(spec.iter, |container| &container.restart_policy).flatten().count() > sidecars.count()
        }),
        Gate::ProcMountType => pod_spec(object).is_some_and(|spec| {
            let contexts = of_containers!(spec.iter, |container| &container.security_context).flatten();
            contexts.flat_map(|context| &context.proc_mount).any(|mount| mount != "Default")
        }),
        Gate::CrossNamespaceVolumeDataSource => {
            let source = object.get::<PersistentVolumeClaim>().and_then(|claim| claim.spec.as_ref()?.data_source_ref.as_ref());
            source.and_then(|source| source.namespace.as_ref()).is_some_and(|namespace| !namespace.is_empty())
        }
        _ => false,
    }
}

/// Runs before the gate's fields are removed.
pub fn disable(object: &mut dyn Object, gate: Gate) {
    if let Some(claim) = object.get_mut::<PersistentVolumeClaim>().filter(|_| gate == Gate::CrossNamespaceVolumeDataSource) {
        claim.spec.iter_mut().for_each(|spec| spec.data_source_ref = None);
    }
    let Some(spec) = pod_spec_mut(object) else { return };
    match gate {
        Gate::ContainerRestartRules => {
            spec.containers.iter_mut().for_each(|container| container.restart_policy = None);
            spec.ephemeral_containers.iter_mut().flatten().for_each(|container| container.restart_policy = None);
            spec.init_containers
                .iter_mut()
                .flatten()
                .for_each(|container| _ = container.restart_policy.take_if(|policy| policy != "Always"));
        }
        Gate::ProcMountType => {
            let contexts = of_containers!(spec.iter_mut, |container| &mut container.security_context).flatten();
            contexts.flat_map(|context| &mut context.proc_mount).for_each(|mount| *mount = "Default".into());
        }
        Gate::ContainerStopSignals => {
            for lifecycle in of_containers!(spec.iter_mut, |container| &mut container.lifecycle) {
                lifecycle.take_if(|lifecycle| lifecycle.stop_signal.take().is_some() && *lifecycle == Lifecycle::default());
            }
        }
        Gate::ImageVolume => {
            let images = spec.volumes.iter_mut().flat_map(|volumes| volumes.extract_if(.., |volume| volume.image.is_some()));
            let names: std::collections::BTreeSet<String> = images.map(|volume| volume.name).collect();
            spec.volumes.take_if(|volumes| volumes.is_empty());
            for mounts in of_containers!(spec.iter_mut, |container| &mut container.volume_mounts) {
                mounts.iter_mut().for_each(|mounts| mounts.retain(|mount| !names.contains(&mount.name)));
                mounts.take_if(|mounts| mounts.is_empty());
            }
        }
        _ => {}
    }
}
