//! CPUs that containers have for themselves (`cpuManagerPolicy: static`): those of guaranteed pods that ask for whole ones. All others share what is left
//! (pkg/kubelet/cm/cpumanager).

mod checkpoint;
mod choose;
mod wishes;

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::core::v1::{Container, Pod};
use api::features::Gate;
use container_api::cri as pb;
use host::cpus::{Cpu, CpuSet};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::context::Context;
use crate::options::{CpuPolicy, Settings};
use crate::pod::resources::{limit, millis, qos, request};
use crate::pod::{init_containers, pod_level, regular_containers, uid};
use crate::pods::Workers;
use crate::run_blocking;
use crate::topology::Refusal;
use crate::topology::hints::{Hint, Mask, Subject};
use checkpoint::Given;
pub use wishes::Wishes;

const FILE: &str = "cpu_manager_state";
const STATIC: &str = "static";

/// Who has which CPUs. Pure.
#[derive(Clone, Debug)]
struct Pool {
    all: Vec<Cpu>,
    reserved: BTreeSet<usize>,
    wishes: Wishes,
    shared: CpuSet,
    given: Given,
}

/// How many CPUs a container has for itself.
fn exclusive(pod: &Pod, container: &Container) -> usize {
    let asked = millis(request(container, "cpu").or_else(|| limit(container, "cpu")));
    let whole = qos(pod) == "Guaranteed" && !pod_level::is_set(pod) && asked % 1000 == 0;
    if whole { usize::try_from(asked / 1000).unwrap_or(0) } else { 0 }
}

/// Whether a container of the pod has CPUs for itself, where the policy gives them.
pub fn has_exclusive(pod: &Pod) -> bool {
    init_containers(pod).iter().chain(regular_containers(pod)).any(|container| exclusive(pod, container) > 0)
}

impl Pool {
    fn new(all: Vec<Cpu>, reserved: BTreeSet<usize>, wishes: Wishes, saved: Option<(CpuSet, Given)>) -> Result<Self, String> {
        let online: BTreeSet<usize> = all.iter().map(|cpu| cpu.id).collect();
        if let Some(absent) = reserved.iter().find(|cpu| !online.contains(cpu)) {
            return Err(format!("unable to reserve CPU {absent}: it is not online"));
        }
        let for_pods: BTreeSet<usize> = online.iter().filter(|cpu| !(wishes.strict && reserved.contains(cpu))).copied().collect();
        let (shared, given) = saved.unwrap_or_else(|| (CpuSet(for_pods.clone()), Given::new()));
        let this = Self { all, reserved, wishes, shared, given };
        let text = |set: &BTreeSet<usize>| CpuSet(set.clone()).to_string();
        let exclusive: BTreeSet<usize> = this.given.values().flat_map(|sets| sets.values()).flat_map(|set| set.0.iter().copied()).collect();
        if let Some(both) = exclusive.intersection(&this.shared.0).next() {
            return Err(format!("CPU {both} is given to a container and shared too, by defaultCpuSet {:?}", this.shared.to_string()));
        }
        let known: BTreeSet<usize> = exclusive.union(&this.shared.0).copied().collect();
        if known != for_pods {
            return Err(format!("current set of available CPUs {:?} doesn't match with CPUs in state {:?}", text(&for_pods), text(&known)));
        }
        if !this.wishes.strict && !this.reserved.is_subset(&this.shared.0) {
            let (reserved, shared) = (text(&this.reserved), this.shared.to_string());
            return Err(format!("not all reserved cpus: {reserved:?} are present in defaultCpuSet: {shared:?}"));
        }
        Ok(this)
    }

    fn insert(&mut self, pod_uid: &str, container: String, cpus: CpuSet) {
        self.shared.0.retain(|cpu| !cpus.0.contains(cpu));
        self.given.entry(pod_uid.to_owned()).or_default().insert(container, cpus);
    }

    fn release(&mut self, pod_uid: &str) -> bool {
        let sets = self.given.remove(pod_uid);
        let had = sets.is_some();
        self.shared.0.extend(sets.into_iter().flatten().flat_map(|(_, set)| set.0));
        had
    }

    /// The CPUs that a container runs on, and whether it is alone there.
    fn of(&self, pod_uid: &str, container: &str) -> (CpuSet, bool) {
        let own = self.given.get(pod_uid).and_then(|sets| sets.get(container));
        (own.unwrap_or(&self.shared).clone(), own.is_some())
    }
}

/// A copy of the pool, on which one pod's containers are placed.
pub struct Draft {
    pool: Pool,
    /// Of init containers that have exited by the time the next container starts.
    reusable: BTreeSet<usize>,
}

impl Draft {
    fn free(&self) -> BTreeSet<usize> {
        let free = self.pool.shared.0.difference(&self.pool.reserved).chain(&self.reusable).copied().collect();
        if self.pool.wishes.full_cores { choose::on_free_cores(&self.pool.all, &free) } else { free }
    }

    /// The NUMA node of each of these CPUs.
    fn nodes<T: FromIterator<usize>>(&self, cpus: &BTreeSet<usize>) -> T {
        self.pool.all.iter().filter(|cpu| cpus.contains(&cpu.id)).map(|cpu| cpu.node).collect()
    }

    pub fn hints(&self, subject: Subject<'_>) -> Option<Vec<Hint>> {
        let count = Some(subject.amount(|container| exclusive(subject.pod, container) as u64)).filter(|count| *count > 0)?;
        let own = self.pool.given.get(uid(subject.pod)).into_iter().flatten().filter(|(name, _)| subject.includes(name));
        let (all, free): (Vec<usize>, Vec<usize>) = (self.pool.all.iter().map(|cpu| cpu.node).collect(), self.nodes(&self.free()));
        let fits = |cpus: &[usize], mask: Mask| cpus.iter().filter(|node| mask.has(**node)).count() as u64 >= count;
        let reusable = self.nodes(&self.reusable);
        Hint::fixed(self.nodes(&own.flat_map(|(_, set)| set.0.iter().copied()).collect()))
            .or_else(|| Some(Hint::all(all.clone().into(), |mask| fits(&all, mask), |mask| mask.contains(reusable) && fits(&free, mask))))
    }

    pub fn assign(&mut self, pod: &Pod, container: &Container, passes_on: bool, nodes: Mask) -> Result<(), Refusal> {
        let taken = match (self.pool.of(uid(pod), &container.name), exclusive(pod, container)) {
            (_, 0) => return Ok(()),
            ((own, true), _) => own.0,
            (_, count) => self.take(count, nodes)?,
        };
        self.reusable = if passes_on { &self.reusable | &taken } else { &self.reusable - &taken };
        self.pool.insert(uid(pod), container.name.clone(), CpuSet(taken));
        Ok(())
    }

    /// As many as possible from `nodes`, and the rest from anywhere.
    fn take(&self, count: usize, nodes: Mask) -> Result<BTreeSet<usize>, Refusal> {
        let (Pool { all, wishes, .. }, free) = (&self.pool, self.free());
        let (per_core, available) = (choose::per_core(all), free.len());
        if wishes.full_cores && !count.is_multiple_of(per_core) {
            return Err(Refusal::SmtAlignment(format!("requested {count} cpus not multiple cpus per core = {per_core}")));
        }
        if wishes.full_cores && available < count {
            return Err(Refusal::SmtAlignment(format!(
                "not enough free physical CPUs: available physical CPUs = {available}, requested CPUs = {count}, CPUs per core = {per_core}"
            )));
        }
        let near: BTreeSet<usize> = all.iter().filter(|cpu| nodes.has(cpu.node) && free.contains(&cpu.id)).map(|cpu| cpu.id).collect();
        let taken = choose::with_wishes(all, &near, count, *wishes)
            .or_else(|| Some(&near | &choose::with_wishes(all, &(&free - &near), count - near.len(), *wishes)?));
        taken.ok_or_else(|| {
            Refusal::Allocation(format!("not enough cpus available to satisfy request: requested={count}, available={available}"))
        })
    }
}

struct Manager {
    pool: Mutex<Pool>,
    path: PathBuf,
    /// One change is on disk before the next begins.
    saving: tokio::sync::Mutex<()>,
    changed: Notify,
}

/// Nobody, if containers share all CPUs.
#[derive(Default)]
pub struct Cpus(Option<Manager>);

impl Cpus {
    /// Goes on where an earlier kubelet, ours or upstream's, ended. `reserved`: thousandths of CPUs that are not for pods.
    pub fn load(settings: &Settings, reserved: i64) -> Result<Self, String> {
        let path = settings.root_dir.join(FILE);
        if settings.config.cpu_manager_policy == CpuPolicy::None {
            return checkpoint::load(&path, "none").map(|_| Self::default());
        }
        let all = host::cpus::topology().map_err(|error| format!("cannot determine the CPU topology: {error}"))?;
        Self::with_topology(settings, all, reserved)
    }

    pub fn with_topology(settings: &Settings, all: Vec<Cpu>, reserved: i64) -> Result<Self, String> {
        let path = settings.root_dir.join(FILE);
        let pool = Self::pool(settings, all, reserved, &path).map_err(|cause| format!("[cpumanager] {cause}"))?;
        checkpoint::save(&path, STATIC, &pool.shared, &pool.given).map_err(|error| format!("{}: {error}", path.display()))?;
        tracing::info!(reserved = %CpuSet(pool.reserved.clone()), shared = %pool.shared, "Guaranteed pods get exclusive CPUs");
        Ok(Self(Some(Manager { pool: Mutex::new(pool), path, saving: tokio::sync::Mutex::default(), changed: Notify::new() })))
    }

    fn pool(settings: &Settings, all: Vec<Cpu>, reserved: i64, path: &Path) -> Result<Pool, String> {
        let count = usize::try_from((reserved + 999) / 1000).unwrap_or(0);
        if count == 0 {
            return Err("the static policy requires systemreserved.cpu + kubereserved.cpu to be greater than zero".into());
        }
        let online = all.iter().map(|cpu| cpu.id).collect();
        let reserved = match &settings.reserved_cpus {
            Some(told) => told.0.clone(),
            None => choose::take(&all, &online, count)
                .ok_or_else(|| format!("unable to reserve the required amount of CPUs ({count}): this host has {}", all.len()))?,
        };
        let wrong = |cause: String| {
            format!("{cause}, please drain this node and delete the CPU manager checkpoint file {path:?} before restarting Kubelet")
        };
        Pool::new(all, reserved, settings.cpu_wishes, checkpoint::load(path, STATIC)?).map_err(wrong)
    }

    /// Whether the pod needs exclusive CPUs and has none yet.
    pub fn is_missing(&self, pod: &Pod) -> bool {
        let Some(manager) = &self.0 else { return false };
        let mut containers = init_containers(pod).iter().chain(regular_containers(pod));
        containers.any(|container| exclusive(pod, container) > 0 && !manager.pool.lock().of(uid(pod), &container.name).1)
    }

    pub fn draft(&self, pod: &Pod) -> Option<Draft> {
        self.0.as_ref().filter(|_| has_exclusive(pod)).map(|manager| Draft { pool: manager.pool.lock().clone(), reusable: BTreeSet::new() })
    }

    pub async fn commit(&self, pod_uid: &str, draft: Option<Draft>) -> std::io::Result<()> {
        let (Some(manager), Some(mut draft)) = (&self.0, draft) else { return Ok(()) };
        for (container, cpus) in draft.pool.given.remove(pod_uid).unwrap_or_default() {
            manager.pool.lock().insert(pod_uid, container, cpus);
        }
        manager.save(true).await
    }

    /// For monitors: the CPUs that a container has for itself, or those that can be had.
    pub fn told(&self, container: Option<(&str, &str)>) -> Vec<i64> {
        let Some(manager) = &self.0 else { return Vec::new() };
        let pool = manager.pool.lock();
        let set: BTreeSet<usize> = match container {
            Some((pod_uid, name)) => pool.given.get(pod_uid).and_then(|sets| sets.get(name)).map(|set| set.0.clone()).unwrap_or_default(),
            None => pool.all.iter().map(|cpu| cpu.id).filter(|cpu| !pool.reserved.contains(cpu)).collect(),
        };
        set.into_iter().filter_map(|cpu| i64::try_from(cpu).ok()).collect()
    }

    /// Takes back what pods have that are not here any more.
    pub async fn keep_only(&self, is_here: impl Fn(&str) -> bool) {
        let Some(manager) = &self.0 else { return };
        let gone: Vec<String> = manager.pool.lock().given.keys().filter(|uid| !is_here(uid)).cloned().collect();
        for uid in gone {
            self.release(&uid).await;
        }
    }

    /// Nothing of the pod runs any more.
    pub async fn release(&self, pod_uid: &str) {
        let Some(manager) = &self.0 else { return };
        let had = manager.pool.lock().release(pod_uid);
        if let Err(error) = manager.save(had).await {
            tracing::warn!(path = %manager.path.display(), %error, "cannot write the CPU manager checkpoint");
        }
    }
}

impl Manager {
    async fn save(&self, changed: bool) -> std::io::Result<()> {
        if !changed {
            return Ok(());
        }
        self.changed.notify_one();
        let _turn = self.saving.lock().await;
        let (path, pool) = (self.path.clone(), self.pool.lock().clone());
        run_blocking(move || checkpoint::save(&path, STATIC, &pool.shared, &pool.given)).await
    }
}

/// Puts the container on its CPUs.
pub fn add(context: &Context, pod: &Pod, container: &str, config: &mut pb::ContainerConfig) {
    let Some(manager) = &context.cpus.0 else { return };
    let Some(resources) = config.linux.as_mut().and_then(|linux| linux.resources.as_mut()) else { return };
    let (cpus, is_alone) = manager.pool.lock().of(uid(pod), container);
    resources.cpuset_cpus = cpus.to_string();
    if is_alone && resources.cpu_quota > 0 && context.has(Gate::DisableCPUQuotaWithExclusiveCPUs) {
        // It has no more than its CPUs anyhow, and being counted costs time.
        resources.cpu_quota = -1;
    }
}

/// Moves running containers as the shared CPUs become more or fewer.
pub async fn run(context: Arc<Context>, workers: Workers) {
    let Some(manager) = &context.cpus.0 else { return std::future::pending().await };
    // By the container's id.
    let mut told: HashMap<String, CpuSet> = HashMap::new();
    loop {
        let mut running = HashMap::new();
        for shared in workers.all() {
            let pod = shared.pod();
            for record in shared.runtime().containers.iter().filter(|record| record.is_running()) {
                running.insert(record.id.clone(), manager.pool.lock().of(uid(&pod), &record.name).0);
            }
        }
        told.retain(|id, _| running.contains_key(id));
        for (id, cpus) in running {
            if told.get(&id) == Some(&cpus) {
                continue;
            }
            let resources = pb::LinuxContainerResources { cpuset_cpus: cpus.to_string(), ..Default::default() };
            match context.cri.update_resources(&id, resources).await {
                Ok(()) => _ = told.insert(id, cpus),
                Err(error) => tracing::warn!(container = id, %cpus, %error, "a container cannot be moved to its CPUs; retrying"),
            }
        }
        tokio::select! {
            () = manager.changed.notified() => {}
            () = tokio::time::sleep(context.settings.config.cpu_manager_reconcile_period) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(uid: &str, init: Value, containers: Value) -> Pod {
        let sized = |list: Value| -> Vec<Value> {
            let list = list.as_array().cloned().unwrap_or_default();
            let one = |cpu: &Value| json!({"name": format!("{cpu}"), "resources": {"limits": {"cpu": cpu, "memory": "1Mi"}}});
            list.iter().map(one).collect()
        };
        let spec = json!({"initContainers": sized(init), "containers": sized(containers)});
        serde_json::from_value(json!({"metadata": {"uid": uid}, "spec": spec})).unwrap()
    }

    impl Pool {
        fn allocate(&mut self, pod: &Pod) -> Result<(), (&'static str, String)> {
            let mut draft = Draft { pool: self.clone(), reusable: BTreeSet::new() };
            for (index, container) in init_containers(pod).iter().chain(regular_containers(pod)).enumerate() {
                let assigned = draft.assign(pod, container, index < init_containers(pod).len(), Mask::default());
                assigned.map_err(|refusal| (refusal.reason(), refusal.to_string()))?;
            }
            *self = draft.pool;
            Ok(())
        }
    }

    /// Four cores with two threads each, the first one reserved.
    fn pool(wishes: Wishes) -> Pool {
        Pool::new(choose::tests::machine(1, 4), BTreeSet::from([0, 4]), wishes, None).unwrap()
    }

    #[test]
    fn guaranteed_pods_with_whole_cpus_have_them_alone() {
        let mut pool = pool(Wishes::default());
        pool.allocate(&pod("a", json!([]), json!(["2", "500m"]))).unwrap();
        assert_eq!((pool.of("a", "\"2\"").0.to_string(), pool.shared.to_string()), ("1,5".into(), "0,2-4,6-7".into()));
        assert_eq!(pool.of("a", "\"500m\""), (pool.shared.clone(), false));
        let before = pool.clone();
        pool.allocate(&pod("a", json!([]), json!(["2", "500m"]))).unwrap();
        assert_eq!((&pool.shared, &pool.given), (&before.shared, &before.given));
        let refused = pool.allocate(&pod("b", json!([]), json!(["1", "4"]))).unwrap_err();
        assert_eq!(refused.0, "UnexpectedAdmissionError");
        assert!(refused.1.contains("not enough cpus available to satisfy request: requested=4, available=3"), "{}", refused.1);
        assert!(pool.release("a") && !pool.release("a"));
        assert_eq!(pool.shared.to_string(), "0-7");
    }

    #[test]
    fn init_containers_leave_their_cpus_to_the_others() {
        let mut pool = pool(Wishes::default());
        pool.allocate(&pod("a", json!(["6"]), json!(["2", "4"]))).unwrap();
        assert_eq!(pool.shared.to_string(), "0,4");
        pool.release("a");
        assert_eq!(pool.shared.to_string(), "0-7");
    }

    #[test]
    fn whole_cores_and_strict_reservations() {
        let mut pool = pool(Wishes { full_cores: true, strict: true, ..Wishes::default() });
        assert_eq!(pool.shared.to_string(), "1-3,5-7");
        let refused = |pool: &mut Pool, cpus: &str| pool.allocate(&pod("a", json!([]), json!([cpus]))).unwrap_err();
        let (reason, message) = refused(&mut pool, "3");
        assert_eq!(
            (reason, message.as_str()),
            ("SMTAlignmentError", "SMT Alignment Error: requested 3 cpus not multiple cpus per core = 2")
        );
        assert!(refused(&mut pool, "8").1.contains("available physical CPUs = 6, requested CPUs = 8, CPUs per core = 2"));
    }

    #[test]
    fn a_state_that_does_not_fit_the_machine() {
        let set = |text: &str| text.parse::<CpuSet>().unwrap();
        let check = |shared: &str, own: &str, part: &str| {
            let given = Given::from([("a".to_owned(), [("c".to_owned(), set(own))].into())]);
            let pool = Pool::new(choose::tests::machine(1, 4), BTreeSet::from([0, 4]), Wishes::default(), Some((set(shared), given)));
            let error = pool.map(|_| ()).err().unwrap_or_default();
            assert!(error.contains(part) && error.is_empty() == part.is_empty(), "{shared} {own}: {error}");
        };
        check("0,2-4,6-7", "1,5", "");
        check("0-7", "1,5", "CPU 1 is given to a container and shared too");
        check("0,2-4,6", "1,5", "current set of available CPUs \"0-7\" doesn't match with CPUs in state \"0-6\"");
        check("1-7", "0", "not all reserved cpus: \"0,4\" are present in defaultCpuSet");
    }
}
