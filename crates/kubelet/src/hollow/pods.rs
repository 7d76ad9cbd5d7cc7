//! All pods of the hollow nodes: what a look at one says is written to the API. Of a pod to which nothing happens only a revision is kept.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::Pod;
use base::hash::{HashMap, HashSet};
use client::meta::revision_of;
use client::watch::{Step, follow};
use client::{Api, Selection, WorkQueue};
use codec::Codec;
use kube::api::{Patch, PatchParams};
use parking_lot::Mutex;

use super::blockers::Blockers;
use super::heard::Heard;
use super::members::Member;
use super::pod::{Event, FAILED_MOUNT, Look, look, reject};
use super::{Fleet, Scope};
use crate::objects::{api_text, has_reason};
use crate::pod::{api_status, name, namespace};
use crate::status_manager::{delete, same, status_patch};

/// Thousands of kubelets would write at once: with few the server would sync its log for few writes at a time.
const WORKERS: usize = 128;
const RECHECK_UNREACHABLE: Duration = Duration::from_secs(10);

/// How far a pod has been dealt with.
#[derive(Clone, Copy)]
struct Done {
    /// That of our last write, or the one in which there was nothing to write.
    revision: u64,
    /// Nothing more will happen to it by itself.
    rests: bool,
}

/// What a look at a pod has come to.
struct Settled {
    revision: u64,
    /// When to look again, and at what.
    again: Option<(Duration, Arc<Heard>)>,
}

pub(super) struct Pods {
    fleet: Arc<Fleet>,
    /// By UID: pods that are to be looked at now or later.
    waiting: Mutex<HashMap<String, Arc<Heard>>>,
    /// By the hash of the UID.
    done: Mutex<HashMap<u64, Done>>,
    /// The pods that a list in progress has named.
    listed: Mutex<HashSet<u64>>,
    /// By UID: pods that name a node which is not simulated, but may still be created.
    unclaimed: Mutex<HashMap<String, Arc<Heard>>>,
    queue: WorkQueue<String>,
}

impl Pods {
    pub fn new(fleet: &Arc<Fleet>) -> Arc<Self> {
        let (waiting, done, listed, unclaimed) = Default::default();
        Arc::new(Self { fleet: fleet.clone(), waiting, done, listed, unclaimed, queue: WorkQueue::new() })
    }

    pub fn start(self: Arc<Self>, tasks: &base::Tasks) {
        let group = tasks.clone();
        tasks.spawn_restarting("hollow-pod-watch", move || self.clone().follow(group.clone()));
    }

    /// Starts the pods that were bound to `node` before it became a member.
    pub fn claim(&self, node: &Member) {
        for (uid, pod) in self.unclaimed.lock().extract_if(|_, pod| pod.node == node.name) {
            self.account(node, &pod);
            // A list may be in progress.
            self.listed.lock().insert(hash(&pod));
            self.waiting.lock().insert(uid.clone(), pod);
            self.queue.add(uid);
        }
    }

    async fn follow(self: Arc<Self>, tasks: base::Tasks) {
        let api: Api<Heard> = Api::all(self.fleet.client.clone());
        let mut workers = Some(tasks);
        // Those on other nodes come, too: there is no selector for a group of nodes.
        follow(&api, &Selection::new("spec.nodeName!=", ""), |step| {
            // Not before: a new pod could get the address of one that is still to be listed.
            if matches!(step, Step::Complete)
                && let Some(tasks) = workers.take()
            {
                for _ in 0..WORKERS {
                    let pods = self.clone();
                    tasks.spawn_restarting("hollow-pods", move || pods.clone().work());
                }
            }
            self.step(step);
        })
        .await;
    }

    fn step(&self, step: Step<Heard>) {
        let is_listed = matches!(step, Step::Listed(_));
        // Held throughout, so that `claim` neither misses a pod nor brings back an older state.
        let mut unclaimed = self.unclaimed.lock();
        match step {
            Step::Listed(pod) | Step::Applied(pod) => {
                let Some(node) = self.fleet.members.named(&pod.node) else {
                    unclaimed.extend((self.fleet.scope == Scope::Cluster).then(|| (pod.uid().to_owned(), pod)));
                    return;
                };
                unclaimed.remove(pod.uid());
                self.account(&node, &pod);
                if is_listed {
                    self.listed.lock().insert(hash(&pod));
                }
                match self.done(&pod) {
                    // A store that was restored has lower revisions, and a state that it has lost may have replaced a pending timer.
                    Some(done) if is_listed && (!done.rests || done.revision != revision_of(&pod.metadata)) => {
                        _ = self.done.lock().remove(&hash(&pod))
                    }
                    Some(_) => return,
                    None => {}
                }
                let uid = pod.uid().to_owned();
                self.waiting.lock().insert(uid.clone(), pod);
                // Admission needs the complete list.
                if !is_listed {
                    self.queue.add(uid);
                }
            }
            Step::Deleted(pod) => {
                unclaimed.remove(pod.uid());
                let Some(node) = self.fleet.members.named(&pod.node) else { return };
                self.waiting.lock().remove(pod.uid());
                node.allocations.lock().release(hash(&pod));
                self.done.lock().remove(&hash(&pod));
            }
            Step::Listing => {
                self.listed.lock().clear();
                unclaimed.clear();
            }
            Step::Complete => self.finish_list(),
            Step::Seen(_) => {}
        }
    }

    /// Forgets the pods that were removed while there was no watch, and queues the others.
    fn finish_list(&self) {
        let (listed, mut waiting) = (std::mem::take(&mut *self.listed.lock()), self.waiting.lock());
        waiting.retain(|_, pod| listed.contains(&hash(pod)));
        self.done.lock().retain(|id, _| listed.contains(id));
        self.fleet.members.all().iter().for_each(|node| node.allocations.lock().retain(|id| listed.contains(&id)));
        waiting.keys().for_each(|uid| self.queue.add(uid.clone()));
    }

    /// Runs in watch order, so that a pod's resources are free before its successor is admitted.
    fn account(&self, node: &Member, heard: &Heard) {
        let (id, mut allocations) = (hash(heard), node.allocations.lock());
        if heard.is_finished {
            allocations.release(id);
        } else if let Some(address) = heard.address.filter(|address| allocations.address(id) != Some(*address))
            && let Ok(pod) = heard.pod()
        {
            allocations.insert(id, &pod, address);
        }
    }

    fn admit_and_look(&self, node: &Member, heard: &Heard, pod: &Pod, blockers: &Blockers) -> Option<Look> {
        let (id, mut allocations) = (hash(heard), node.allocations.lock());
        let address = match heard.address {
            address if heard.is_finished || pod.metadata.deletion_timestamp.is_some() => Ok(address),
            Some(address) => {
                // It may have been resized.
                allocations.insert(id, pod, address);
                Ok(Some(address))
            }
            None => allocations.admit(node.subnet, id, pod).map(Some),
        };
        if heard.is_finished {
            allocations.release(id);
        }
        drop(allocations);
        let (node_ip, features, now) = (&node.address, &self.fleet.features, base::clock::now());
        match address {
            Ok(address) => look(pod, node_ip, &address.map(|address| address.to_string()).unwrap_or_default(), blockers, features, now),
            Err(verdict) => Some(reject(pod, &verdict, node_ip, features, now)),
        }
    }

    /// `None`: this state of it is news.
    fn done(&self, pod: &Heard) -> Option<Done> {
        self.done.lock().get(&hash(pod)).copied().filter(|done| done.revision >= revision_of(&pod.metadata))
    }

    async fn work(self: Arc<Self>) {
        while let Some(uid) = self.queue.get().await {
            let pod = self.waiting.lock().get(&uid).cloned();
            if let Some(pod) = pod {
                match self.settle(&pod).await {
                    Ok(()) => self.queue.forget(&uid),
                    Err(error) => {
                        tracing::warn!(uid, error = api_text(&error), "cannot write a hollow pod's status; retrying");
                        self.queue.add_rate_limited(uid.clone());
                    }
                }
            }
            self.queue.done(&uid);
        }
    }

    async fn settle(&self, heard: &Arc<Heard>) -> Result<(), kube::Error> {
        // The watch often brings a write of ours before its answer does.
        let node = self.fleet.members.named(&heard.node).filter(|_| !self.done(heard).is_some_and(|done| done.rests));
        let settled = match &node {
            Some(node) if node.is_unreachable() => {
                self.queue.add_after(heard.uid().to_owned(), RECHECK_UNREACHABLE);
                return Ok(());
            }
            Some(node) => self.carry_on(node, heard).await?,
            None => None,
        };
        let mut waiting = self.waiting.lock();
        // One that is gone meanwhile is not there any more.
        let Some(known) = waiting.get_mut(heard.uid()) else {
            if let Some(node) = node {
                node.allocations.lock().release(hash(heard));
            }
            return Ok(());
        };
        if let Some(Settled { revision, again }) = &settled {
            self.done.lock().insert(hash(heard), Done { revision: *revision, rests: again.is_none() });
        }
        // Something newer may have come meanwhile, and is in the queue.
        if Arc::ptr_eq(known, heard) {
            match settled.and_then(|settled| settled.again) {
                Some((delay, newest)) => {
                    *known = newest;
                    self.queue.add_after(heard.uid().to_owned(), delay);
                }
                None => _ = waiting.remove(heard.uid()),
            }
        }
        Ok(())
    }

    /// Looks at a pod and writes what has become of it. `None`: it is gone or has changed.
    async fn carry_on(&self, node: &Member, heard: &Arc<Heard>) -> Result<Option<Settled>, kube::Error> {
        let mut pod = heard.pod().map_err(kube::Error::SerdeError)?;
        let mut found = self.admit_and_look(node, heard, &pod, &Blockers::default());
        // As on a real node, a running container does not notice that its Secret is deleted.
        if found.as_ref().is_some_and(Look::starts_container) {
            let blockers = Blockers::find(self.fleet.client_of(node), &pod).await;
            if !blockers.is_empty() {
                found = self.admit_and_look(node, heard, &pod, &blockers);
            }
        }
        let mut again = found.as_ref().and_then(|look| look.again).map(|delay| (delay, heard.clone()));
        // A volume that fails does not change the status.
        if let Some(look) = found.take_if(|look| same(api_status(&pod), &look.status)) {
            self.record(&pod, look.events.into_iter().filter(|event| event.reason == FAILED_MOUNT).collect());
        }
        if let Some(look) = found {
            let Some(written) = self.write(node, &pod, &look).await? else { return Ok(None) };
            self.record(&pod, look.events);
            (pod.status, pod.metadata.resource_version) = (Some(look.status), Some(written.to_string()));
            if let Some((_, newest)) = &mut again {
                *newest = Arc::new(Heard::decode(&pod.encode()).map_err(kube::Error::SerdeError)?);
            }
        }
        if pod.metadata.deletion_timestamp.is_some() {
            delete(self.fleet.client_of(node), &pod).await?;
        }
        Ok(Some(Settled { revision: revision_of(&pod.metadata), again }))
    }

    fn record(&self, pod: &Pod, events: Vec<Event>) {
        let mut about = client::object_ref(pod);
        for event in events {
            about.field_path = event.field;
            self.fleet.recorder.event(&about, event.type_, event.reason, "", event.message);
        }
    }

    /// Gives the pod's revision, unless it is gone or has changed.
    async fn write(&self, node: &Member, pod: &Pod, look: &Look) -> Result<Option<u64>, kube::Error> {
        let api: Api<Pod> = Api::namespaced(self.fleet.client_of(node).clone(), namespace(pod));
        // What comes back by the watch is not looked at, so it must not carry what somebody else did meanwhile.
        let unchanged = ("resourceVersion", pod.metadata.resource_version.as_deref().unwrap_or_default());
        let patch = status_patch(pod.status.as_ref(), &look.status, unchanged);
        match api.patch_status_briefly(name(pod), &PatchParams::default(), &Patch::Strategic(&patch)).await {
            Ok(written) => Ok(Some(written.revision())),
            Err(error) if has_reason(&error, "NotFound") || has_reason(&error, "Conflict") => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn hash(pod: &Heard) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(pod.uid())
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::super::Options;
    use super::*;

    #[tokio::test]
    async fn a_relist_queues_a_pod_that_has_yet_to_finish() {
        let flags = Options::augment_args(clap::Command::new("hollow")).get_matches_from(["hollow", "--nodes=1"]);
        let client = client::script::Script::new([]).client();
        let pods = Pods::new(&Fleet::new(Options::from_arg_matches(&flags).unwrap(), Scope::Group, &[], client).unwrap());
        let pod = Heard::decode(br#"{"metadata":{"uid":"u","resourceVersion":"5"},"spec":{"nodeName":"hollow-0"}}"#).unwrap();
        pods.done.lock().insert(hash(&pod), Done { revision: 5, rests: false });
        [Step::Listing, Step::Listed(Arc::new(pod)), Step::Complete].into_iter().for_each(|step| pods.step(step));
        assert_eq!(pods.queue.len(), 1);
    }
}
