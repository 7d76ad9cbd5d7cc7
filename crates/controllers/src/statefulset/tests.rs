//! Whole lives of a simulated StatefulSet: plans are applied, pods start, work or not, and go.

use std::collections::BTreeMap;

use api::features::Gate;
use api::release::Release;
use codec::Codec;
use jiff::Timestamp;
use serde_json::Value;

use super::*;

/// A cluster with one StatefulSet. Pods of the image `broken` never become ready.
struct World {
    features: Features,
    set: StatefulSet,
    revisions: Vec<Arc<ControllerRevision>>,
    pods: BTreeMap<String, KnownPod>,
    claims: BTreeMap<String, PersistentVolumeClaim>,
    now: i64,
    uids: usize,
    /// `+web-0`, `-web-0`, in order.
    steps: Vec<String>,
}

impl World {
    fn new(replicas: i32, spec: Value) -> Self {
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "one"}]}});
        let claim = json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"]}});
        let mut whole = json!({"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "serviceName": "peers", "template": template,
            "volumeClaimTemplates": [claim], "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}});
        whole.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        let set =
            serde_json::from_value(json!({"metadata": {"name": "web", "uid": "set", "generation": 1}, "spec": whole})).expect("a set");
        let (revisions, pods, claims) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
        Self {
            features: Features::default().with(Gate::MaxUnavailableStatefulSet, true),
            set,
            revisions,
            pods,
            claims,
            now: 1_000_000,
            uids: 0,
            steps: Vec::new(),
        }
    }

    fn change(&mut self, field: &str, value: Value) -> &mut Self {
        let mut whole = serde_json::to_value(&self.set).unwrap();
        *whole.pointer_mut(&format!("/spec/{field}")).unwrap() = value;
        self.set = serde_json::from_value(whole).unwrap();
        *self.set.metadata.generation.get_or_insert(0) += 1;
        self
    }

    fn image(&mut self, image: &str) -> &mut Self {
        self.change("template/spec/containers/0/image", json!(image))
    }

    /// What reconcile does, on this world.
    fn reconcile(&mut self) -> bool {
        self.now += 1;
        let now = Timestamp::from_second(self.now).expect("in range");
        let template = &self.set.spec.template;
        let update = match history::current(&self.set, template, HASH_LABEL, None, &self.revisions) {
            Current::Known(revision) => revision,
            Current::Raise(revision) | Current::Create(revision) => {
                let revision = Arc::new(*revision);
                self.revisions.retain(|other| other.metadata.name != revision.metadata.name);
                self.revisions.push(revision.clone());
                revision
            }
        };
        let known = self.set.status.as_ref().and_then(|status| status.current_revision.as_deref());
        let current = self.revisions.iter().find(|revision| Some(history::name_of(revision)) == known).unwrap_or(&update);
        let revision = |revision: &ControllerRevision| Revision {
            name: history::name_of(revision).into(),
            template: history::template_of(revision).expect("a template"),
        };
        let snapshot = Snapshot {
            features: self.features.clone(),
            set: Arc::new(self.set.clone()),
            current: revision(current),
            update: revision(&update),
            pods: self.pods.values().cloned().map(Arc::new).collect(),
            claims: self.claims.iter().map(|(name, claim)| (name.clone(), Arc::new(claim.clone()))).collect(),
        };
        let plan = plan::plan(&snapshot, now);
        let status = plan::status(&snapshot, &plan, now);
        let before = self.steps.len();
        self.apply(plan);
        self.set.status.replace(status) != self.set.status || self.steps.len() > before
    }

    fn apply(&mut self, plan: Plan) {
        for claim in plan.claims {
            self.claims.insert(claim.metadata.name.clone().unwrap(), claim);
        }
        for mut new in plan.create {
            let Ok(claims) = new.claims else { continue };
            self.claims.extend(claims.into_iter().map(|claim| (claim.metadata.name.clone().unwrap(), claim)));
            self.uids += 1;
            new.pod.metadata.uid = Some(format!("pod{}", self.uids));
            let name = new.pod.metadata.name.clone().unwrap();
            self.steps.push(format!("+{name}"));
            let is_up = |pod: &KnownPod| pods::is_ready(pod) && !pods::is_terminating(pod);
            let ordered = self.set.spec.pod_management_policy.as_deref() != Some("Parallel");
            assert!(!ordered || self.pods.range(..name.clone()).all(|(_, pod)| is_up(pod)), "out of order: {:?}", self.steps);
            // Controllers do not know the images of pods.
            let (mut known, image) = (KnownPod::from(&new.pod), new.pod.spec.as_ref().unwrap().containers[0].image.clone());
            known.metadata.annotations.get_or_insert_default().insert("image".into(), image.unwrap());
            assert!(self.pods.insert(name, known).is_none(), "created twice: {:?}", self.steps);
        }
        for pod in plan.delete {
            let name = pod.metadata.name.clone().unwrap();
            self.steps.push(format!("-{name}"));
            let pod = self.pods.get_mut(&name).expect("it is there");
            assert!(pod.metadata.deletion_timestamp.is_none(), "deleted twice: {:?}", self.steps);
            pod.metadata.deletion_timestamp = Some(api::meta::v1::Time(Timestamp::from_second(self.now).unwrap()));
        }
    }

    /// Kubelet and garbage collector: deleted pods are gone, with the claims that they own; new ones start.
    fn run_pods(&mut self) {
        self.pods.retain(|_, pod| !pods::is_terminating(pod));
        let uids: Vec<_> = self.pods.values().filter_map(|pod| pod.metadata.uid.as_deref()).chain(["set"]).collect();
        self.claims.retain(|_, claim| client::controller_of(&claim.metadata).is_none_or(|owner| uids.contains(&owner.uid.as_str())));
        let since = Timestamp::from_second(self.now).unwrap().to_string();
        for pod in self.pods.values_mut().filter(|pod| pod.status.is_none()) {
            let ready = if Self::image_of(pod) == "broken" { "False" } else { "True" };
            let status = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": since}]});
            pod.status = serde_json::from_value(status).expect("a status");
        }
    }

    fn image_of(pod: &KnownPod) -> &str {
        &pod.metadata.annotations.as_ref().unwrap()["image"]
    }

    /// Runs until nothing changes, with never fewer than so many pods ready once there were as many. Returns what was done.
    fn settle(&mut self, min_ready: usize) -> String {
        self.run_pods();
        for _ in 0..100 {
            if !self.reconcile() {
                return std::mem::take(&mut self.steps).join(" ");
            }
            let ready = self.pods.values().filter(|pod| pods::is_ready(pod) && !pods::is_terminating(pod)).count();
            assert!(ready >= min_ready, "{:?}", self.steps);
            self.run_pods();
        }
        panic!("it never settles: {:?}", self.steps);
    }

    fn images(&self) -> String {
        self.pods.values().map(Self::image_of).collect::<Vec<_>>().join(" ")
    }

    fn status(&self) -> StatefulSetStatus {
        self.set.status.clone().unwrap_or_default()
    }
}

#[test]
fn pods_come_and_go_in_order() {
    let mut world = World::new(3, json!({}));
    assert_eq!(world.settle(0), "+web-0 +web-1 +web-2");
    let (pod, spec) = (world.pods["web-1"].encode_value(), world.pods["web-1"].spec.as_ref().unwrap());
    assert_eq!(pod["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"], "web-1");
    assert_eq!(pod["metadata"]["labels"]["apps.kubernetes.io/pod-index"], "1");
    assert_eq!(pod["metadata"]["labels"]["controller-revision-hash"], history::name_of(&world.revisions[0]));
    assert_eq!((spec.hostname.as_deref(), spec.subdomain.as_deref()), (Some("web-1"), Some("peers")));
    assert_eq!(json!(spec.volumes), json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data-web-1"}}]));
    let status = world.status();
    assert_eq!((status.replicas, status.ready_replicas, status.updated_replicas, status.current_replicas), (3, Some(3), Some(3), Some(3)));
    assert_eq!(world.change("replicas", json!(1)).settle(1), "-web-2 -web-1");
    assert_eq!(world.claims.len(), 3, "claims stay");
    assert_eq!(world.change("replicas", json!(2)).settle(1), "+web-1");
    world.set.spec.ordinals = Some(api::apps::v1::StatefulSetOrdinals { start: Some(1) });
    assert_eq!(world.settle(1), "+web-2 -web-0");
}

#[test]
fn parallel_pods_do_not_wait() {
    let mut world = World::new(3, json!({"podManagementPolicy": "Parallel"}));
    world.image("broken").reconcile();
    assert_eq!(world.pods.len(), 3);
    world.run_pods();
    world.settle(0);
    assert_eq!(world.image("two").settle(0), "-web-2 +web-2 -web-1 +web-1 -web-0 +web-0", "a broken template can be replaced");
    world.change("replicas", json!(0)).reconcile();
    assert_eq!(world.steps.join(" "), "-web-2 -web-1 -web-0");
}

#[test]
fn updates_go_from_the_top_to_the_partition_and_back() {
    let mut world = World::new(3, json!({}));
    world.settle(0);
    world.change("updateStrategy/rollingUpdate/partition", json!(2)).image("two");
    assert_eq!(world.settle(2), "-web-2 +web-2");
    assert_eq!(world.images(), "one one two");
    let status = world.status();
    assert_ne!(status.current_revision, status.update_revision);
    assert_eq!((status.current_replicas, status.updated_replicas), (Some(2), Some(1)));
    // A crashed pod comes back as it was.
    world.pods.remove("web-0");
    assert_eq!(world.settle(0), "+web-0");
    assert_eq!(world.images(), "one one two");
    world.change("updateStrategy/rollingUpdate/partition", json!(0));
    assert_eq!(world.settle(2), "-web-1 +web-1 -web-0 +web-0");
    assert_eq!(world.status().current_revision, world.status().update_revision);
    assert_eq!(world.image("one").settle(2), "-web-2 +web-2 -web-1 +web-1 -web-0 +web-0");
    assert_eq!(world.revisions.iter().filter_map(|revision| revision.revision).collect::<Vec<_>>(), [2, 3], "rolled back to the first one");
}

#[test]
fn a_rolling_update_needs_no_parameters() {
    let mut world = World::new(3, json!({"updateStrategy": {"type": "RollingUpdate"}}));
    world.settle(0);
    assert_eq!(world.image("two").settle(2), "-web-2 +web-2 -web-1 +web-1 -web-0 +web-0");
    assert_eq!(world.image("broken").settle(2), "-web-2 +web-2");
    world.pods.remove("web-0");
    assert_eq!((world.settle(0), world.images()), ("+web-0".into(), "two two broken".into()), "the update has not reached it");
}

#[test]
fn a_broken_update_stops_at_its_first_pod() {
    let mut world = World::new(3, json!({}));
    world.settle(0);
    assert_eq!(world.image("broken").settle(2), "-web-2 +web-2");
    assert_eq!(world.image("one").settle(2), "", "upstream too waits for somebody to delete the pod");
    world.pods.remove("web-2");
    assert_eq!(world.settle(2), "+web-2");
    assert_eq!(world.images(), "one one one");
}

#[test]
fn on_delete_and_more_than_one_at_a_time() {
    let mut world = World::new(4, json!({"updateStrategy": {"type": "OnDelete"}}));
    world.settle(0);
    assert_eq!(world.image("two").settle(4), "");
    world.pods.remove("web-1");
    assert_eq!(world.settle(3), "+web-1");
    assert_eq!(world.images(), "one two one one");
    let mut world = World::new(4, json!({"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "50%"}}}));
    world.settle(0);
    assert!(world.image("two").settle(2).starts_with("-web-3 -web-2 +web-2 +web-3"), "two at a time");
    assert_eq!(world.images(), "two two two two");
}

#[test]
fn finished_pods_come_again_and_new_ones_have_to_last() {
    let mut world = World::new(2, json!({"minReadySeconds": 5}));
    world.reconcile();
    world.run_pods();
    for _ in 0..4 {
        world.reconcile();
        assert_eq!(world.pods.len(), 1, "not available yet");
    }
    world.now += 5;
    world.reconcile();
    assert_eq!(world.pods.len(), 2);
    world.run_pods();
    world.now += 5;
    world.settle(0);
    for phase in ["Failed", "Succeeded"] {
        world.pods.get_mut("web-0").unwrap().status.as_mut().unwrap().phase = Some(phase.into());
        world.reconcile();
        world.run_pods();
        world.reconcile();
        assert_eq!(std::mem::take(&mut world.steps), ["-web-0", "+web-0"]);
        world.run_pods();
        world.now += 5;
    }
}

#[test]
fn claims_go_as_the_policy_says() {
    let check = |deleted: &str, scaled: &str, owners: [Option<&str>; 2], left: usize| {
        let mut world = World::new(2, json!({"persistentVolumeClaimRetentionPolicy": {"whenDeleted": deleted, "whenScaled": scaled}}));
        world.settle(0);
        let owner = |world: &World| client::controller_of(&world.claims["data-web-1"].metadata).map(|owner| owner.kind.clone());
        assert_eq!(owner(&world).as_deref(), owners[0], "{deleted} {scaled}");
        world.change("replicas", json!(1)).reconcile();
        assert_eq!(owner(&world).as_deref(), owners[1], "{deleted} {scaled}");
        // Wanted again before the pod and its claim are gone.
        world.change("replicas", json!(2)).reconcile();
        world.run_pods();
        assert_eq!(world.claims.len(), left, "{deleted} {scaled}");
        world.settle(0);
        assert_eq!((world.claims.len(), owner(&world).as_deref()), (2, owners[0]), "{deleted} {scaled}");
    };
    check("Retain", "Retain", [None, None], 2);
    check("Delete", "Retain", [Some("StatefulSet"), Some("StatefulSet")], 2);
    check("Retain", "Delete", [None, Some("Pod")], 1);
    check("Delete", "Delete", [Some("StatefulSet"), Some("Pod")], 1);
}

#[test]
fn names_and_ordinals() {
    let set = World::new(1, json!({})).set;
    let check = |name: &str, expected: Option<i32>| {
        let pod = KnownPod { metadata: api::meta::v1::ObjectMeta { name: Some(name.into()), ..Default::default() }, ..KnownPod::default() };
        assert_eq!(pod::ordinal(&set, &pod), expected, "{name}");
    };
    check("web-0", Some(0));
    check("web-12", Some(12));
    check("web-01", None);
    check("web--1", None);
    check("web-x", None);
    check("web-1-0", None);
    check("other-0", None);
}

#[test]
fn whatever_happens_it_ends_as_asked() {
    for seed in 0..300_u32 {
        let mut state = seed.wrapping_mul(2_654_435_761) | 1;
        let mut random = |below: u32| {
            state ^= state << 13;
            state ^= state >> 17;
            state ^= state << 5;
            state % below
        };
        let policy = ["OrderedReady", "Parallel"][random(2) as usize];
        let limit = [json!(null), json!(1), json!("50%")][random(3) as usize].clone();
        let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 0, "maxUnavailable": limit}});
        let when_scaled = ["Retain", "Delete"][random(2) as usize];
        let retention = json!({"whenDeleted": "Delete", "whenScaled": when_scaled});
        let spec = json!({"podManagementPolicy": policy, "updateStrategy": strategy, "persistentVolumeClaimRetentionPolicy": retention});
        let mut world = World::new(3, spec);
        for _ in 0..20 {
            let name = format!("web-{}", random(5));
            match random(7) {
                0 => drop(world.pods.remove(&name)),
                1 => {
                    let running = world.pods.get_mut(&name).and_then(|pod| pod.status.as_mut());
                    running.into_iter().for_each(|status| status.phase = Some("Failed".into()));
                }
                2 => drop(world.change("replicas", json!(random(6)))),
                3 => drop(world.image(["one", "two", "three"][random(3) as usize])),
                4 => drop(world.change("updateStrategy/rollingUpdate/partition", json!(random(4)))),
                5 => world.run_pods(),
                _ => drop(world.reconcile()),
            }
        }
        world.change("updateStrategy/rollingUpdate/partition", json!(0)).settle(0);
        let wanted = world.set.spec.replicas.unwrap();
        let names: Vec<_> = (0..wanted).map(|ordinal| format!("web-{ordinal}")).collect();
        assert_eq!(world.pods.keys().cloned().collect::<Vec<_>>(), names, "seed {seed}");
        let image = world.set.spec.template.spec.as_ref().and_then(|spec| spec.containers[0].image.as_deref()).unwrap();
        assert!(world.pods.values().all(|pod| World::image_of(pod) == image), "seed {seed}: {} of {image}", world.images());
        let status = world.status();
        assert_eq!((status.replicas, status.current_revision), (wanted, status.update_revision), "seed {seed}");
    }
}

#[test]
fn max_unavailable_needs_its_gate() {
    for (release, steps) in [(36, "-web-3 +web-3"), (37, "-web-3 -web-2")] {
        let mut world = World::new(4, json!({"updateStrategy": {"rollingUpdate": {"partition": 0, "maxUnavailable": 2}}}));
        world.features = Features::of(Release::of(release));
        world.settle(0);
        assert!(world.image("two").settle(2).starts_with(steps));
    }
}

#[test]
fn on_delete_completes_an_update_in_newer_releases() {
    for (release, completes) in [(36, false), (37, true)] {
        let mut world = World::new(1, json!({"updateStrategy": {"type": "OnDelete"}}));
        world.features = Features::of(Release::of(release));
        world.settle(0);
        world.image("two").pods.clear();
        world.settle(0);
        let status = world.set.status.unwrap();
        assert_eq!(status.current_revision == status.update_revision, completes);
    }
}
