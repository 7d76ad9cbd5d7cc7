//! Runs a node's [`Member`]: heartbeats, vouches, the watchdog, and the suspension of the kubelet and of stateful pods.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::core::v1::{Node, Pod};
use base::{Boxed, Tasks};
use client::{Api, Client, Informer, Selection};
use kube::api::PostParams;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::member::Member;
use super::record::{self, Promise, Record};
use super::watchdog::Watchdog;
use super::{Clock, Error, Freezer, HEARTBEAT_INTERVAL, NEIGHBORS, eviction, pods, request};
use crate::Peers;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const VOUCH_INTERVAL: Duration = Duration::from_secs(1);
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(4);
const RECORD_VALIDITY_MS: i64 = 30_000;

pub struct Options {
    pub node_name: String,
    /// If false, it only releases what an earlier process has suspended.
    pub is_enabled: bool,
    pub watchdog: Option<PathBuf>,
    /// Exists from the first promise until its withdrawal, and lists the pods that are exempt from suspension.
    pub marker: PathBuf,
    pub freezer: Freezer,
    pub peers: Peers,
    /// Whether an etcd witness keeps this node's API server available without its only neighbor.
    pub has_witness: Box<dyn Fn() -> bool + Send + Sync>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    Starting,
    Armed,
    /// With the reason, as a clause.
    Unarmed(String),
    Suspended,
}

pub struct Agent {
    options: Options,
    clock: Clock,
    member: Arc<Mutex<Member>>,
    watchdog: Mutex<Option<Watchdog>>,
    api: OnceLock<(Client, Informer<Pod>)>,
    status: watch::Sender<Status>,
    kubelet_allowed: watch::Sender<bool>,
    /// Locked while the kubelet runs.
    kubelet: Arc<tokio::sync::Mutex<()>>,
    stop: Notify,
    tasks: Tasks,
}

impl Agent {
    /// Must be called early: after a crash, the watchdog is still counting. `tasks` must run until [`Self::stop`] has returned.
    pub fn start(options: Options, tasks: &Tasks) -> io::Result<Arc<Self>> {
        let (clock, member) = (Clock::start(), Arc::new(Mutex::new(Member::new(options.marker.exists()))));
        let voucher = member.clone();
        options.peers.enable_vouching(&options.node_name, Box::new(move |name| voucher.lock().vouch_for(clock.now(), name)));
        let agent = Arc::new(Self {
            options,
            clock,
            member,
            watchdog: Mutex::default(),
            api: OnceLock::new(),
            status: watch::Sender::new(Status::Starting),
            kubelet_allowed: watch::Sender::new(false),
            kubelet: Arc::default(),
            stop: Notify::new(),
            tasks: tasks.child(),
        });
        let feeder = agent.clone();
        std::thread::Builder::new().name("watchdog".into()).spawn(move || feeder.feed())?;
        agent.tasks.spawn_critical("vouches", agent.clone().collect_vouches());
        agent.tasks.spawn_critical("fencing", agent.clone().run());
        Ok(agent)
    }

    /// `client` has the node's identity.
    pub fn connect(&self, client: &Client) {
        let own = Selection::new(format!("spec.nodeName={}", self.options.node_name), "");
        self.api.get_or_init(|| (client.clone(), Informer::start(&Api::all(client.clone()), own, &self.tasks)));
    }

    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.subscribe()
    }

    /// Waits until the kubelet may run, and fails its `tasks` when it no longer may. A new kubelet has no stale pods in its cache.
    pub fn admit_kubelet<'a>(&'a self, tasks: &'a Tasks) -> Boxed<'a, ()> {
        Box::pin(async move {
            let mut allowed = self.kubelet_allowed.subscribe();
            let running = loop {
                drop(allowed.wait_for(|allowed| *allowed).await);
                let running = self.kubelet.clone().lock_owned().await;
                if *allowed.borrow() {
                    break running;
                }
            };
            tasks.spawn_critical("fencing lease", async move { drop(allowed.wait_for(|allowed| !allowed).await) });
            tasks.spawn("fencing guard", async move {
                let _running = running;
                std::future::pending().await
            });
        })
    }

    /// Withdraws the promise, or else keeps it by suspending the pods, and disarms the watchdog. Call it while the API server still runs.
    pub async fn stop(&self) {
        self.stop.notify_one();
        tokio::select! {
            _ = timeout(3 * WITHDRAW_TIMEOUT, self.tasks.stopping()) => {}
            () = self.tasks.failed() => {}
        }
    }

    fn must_suspend(&self) -> bool {
        self.member.lock().must_suspend(self.clock.now())
    }

    /// Has its own thread, so that a busy runtime gets the whole lease before the watchdog's timeout starts.
    fn feed(&self) {
        while !self.tasks.is_stopping() {
            let result = self.watchdog.lock().as_ref().filter(|_| !self.must_suspend()).map(Watchdog::feed);
            if let Some(Err(error)) = result {
                tracing::error!(%error, "cannot feed the watchdog");
                self.watchdog.lock().take();
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    async fn collect_vouches(self: Arc<Self>) {
        loop {
            let asked = self.clock.now();
            let neighbors = self.member.lock().neighbors_to_ask(asked);
            for neighbor in neighbors {
                let this = self.clone();
                self.tasks.spawn("vouch", async move {
                    if this.options.peers.is_vouched_by(&neighbor).await {
                        this.member.lock().vouched_by(this.clock.now(), asked, &neighbor);
                    }
                });
            }
            sleep(VOUCH_INTERVAL).await;
        }
    }

    async fn run(self: Arc<Self>) {
        loop {
            let expired = async {
                while !self.must_suspend() {
                    sleep(POLL_INTERVAL).await;
                }
            };
            tokio::select! {
                biased;
                () = expired => self.suspend().await,
                () = self.stop.notified() => break,
                () = self.round() => {}
            }
        }
        let withdraw = async {
            while self.member.lock().needs_watchdog() && !self.must_suspend() {
                if self.heartbeat(Err("oxikube was stopped on it".into())).await.is_err() {
                    sleep(POLL_INTERVAL).await;
                }
            }
        };
        _ = timeout(WITHDRAW_TIMEOUT, withdraw).await;
        self.member.lock().expire();
        if self.must_suspend() {
            self.suspend().await;
        }
        self.settle();
        self.tasks.stop();
    }

    async fn round(&self) {
        let next = sleep(Duration::from_millis(HEARTBEAT_INTERVAL));
        let result = self.heartbeat(self.offer()).await;
        let (is_suspended, may_resume) = {
            let member = self.member.lock();
            (member.is_suspended(), member.may_resume())
        };
        if may_resume && let Err(error) = self.resume().await {
            tracing::warn!(%error, "cannot resume the node's pods; retrying");
        }
        self.settle();
        match result.inspect_err(|error| tracing::debug!(%error, "fencing heartbeat failed")) {
            Ok(()) if !is_suspended => next.await,
            _ => sleep(POLL_INTERVAL).await,
        }
    }

    /// Prepares everything that a promise needs. The error is the text that operators see.
    fn offer(&self) -> Result<Promise, String> {
        let options = &self.options;
        let require = |condition: bool, reason: &str| if condition { Ok(()) } else { Err(reason.to_owned()) };
        require(options.is_enabled, "fast failover is off")?;
        let device = options.watchdog.as_ref().ok_or("it has no watchdog (--watchdog-device)")?;
        let exempt = self.exempt_pods().filter(|_| !self.member.lock().is_suspended()).ok_or("it was starting")?;
        require(options.freezer.is_available(), "its pods have no cgroup freezer")?;
        let neighbors = options.peers.neighbors(&options.node_name, NEIGHBORS);
        // With only one, a restart of the control plane would look like this node's isolation.
        require(neighbors.len() + usize::from((options.has_witness)()) >= 2, "fewer than two other nodes answer on its peer probe port")?;
        let mut slot = self.watchdog.lock();
        let watchdog = slot.take().map_or_else(|| Watchdog::arm(device), Ok);
        let watchdog_ms =
            slot.insert(watchdog.map_err(|error| format!("it has no usable watchdog: {}: {error}", device.display()))?).timeout;
        drop(slot);
        if self.read_marker().as_ref() != Some(&exempt) {
            let text = exempt.into_iter().collect::<Vec<_>>().join("\n");
            std::fs::write(&options.marker, text).map_err(|error| format!("it cannot write {}: {error}", options.marker.display()))?;
        }
        Ok(Promise { neighbors, watchdog_ms })
    }

    /// A pod that is not known yet is not exempt.
    fn exempt_pods(&self) -> Option<BTreeSet<String>> {
        let (_, own) = self.api.get().filter(|(_, own)| own.is_synced())?;
        Some(own.list().iter().filter(|pod| !pods::is_stateful(pod)).map(|pod| pods::local_uid(pod)).collect())
    }

    fn read_marker(&self) -> Option<BTreeSet<String>> {
        Some(std::fs::read_to_string(&self.options.marker).ok()?.lines().map(str::to_owned).collect())
    }

    fn client(&self) -> Result<&Client, Error> {
        self.api.get().map(|(client, _)| client).ok_or(Error::Timeout)
    }

    async fn heartbeat(&self, offer: Result<Promise, String>) -> Result<(), Error> {
        let (leases, name, params) = (record::leases(self.client()?), &self.options.node_name, PostParams::default());
        let mut lease = request(leases.get_opt(name)).await?.unwrap_or_default();
        let (stored, sent) = (Record::read(&lease).unwrap_or_default(), self.clock.now());
        let Some(mut record) = self.member.lock().heartbeat(sent, &stored, offer.clone().ok()) else { return Ok(()) };
        if record.promise.is_none() {
            record.reason = offer.err().unwrap_or_else(|| "its heartbeats were late".into());
        }
        record.void_after = base::clock::unix_ms().max(record::renew_time(&lease)) + RECORD_VALIDITY_MS;
        record.write(&mut lease);
        match lease.metadata.name.replace(name.clone()) {
            Some(_) => request(leases.replace_briefly(name, &params, &lease)).await?,
            None => request(leases.create_briefly(&params, &lease)).await?,
        };
        let mut member = self.member.lock();
        member.acknowledge(self.clock.now(), sent, &record);
        if !member.is_suspended() {
            self.status.send_replace(if record.promise.is_some() { Status::Armed } else { Status::Unarmed(record.reason) });
        }
        Ok(())
    }

    /// Disarms the watchdog and removes the marker when they are no longer needed.
    fn settle(&self) {
        if self.member.lock().needs_watchdog() {
            return;
        }
        if let Some(Err(error)) = self.watchdog.lock().take().map(Watchdog::disarm) {
            tracing::error!(%error, "cannot disarm the watchdog");
        }
        if !self.member.lock().is_suspended() {
            // A marker that remains only costs a short suspension at the next start.
            _ = std::fs::remove_file(&self.options.marker);
        }
    }

    async fn with_freezer<T: Send + 'static>(&self, work: impl FnOnce(Freezer) -> io::Result<T> + Send + 'static) -> io::Result<T> {
        let freezer = self.options.freezer.clone();
        tokio::task::spawn_blocking(move || work(freezer)).await?
    }

    /// The watchdog resets the host if this takes too long.
    async fn suspend(&self) {
        tracing::warn!("the fencing lease has expired; suspending the kubelet and stateful pods until the API server responds");
        self.status.send_replace(Status::Suspended);
        self.kubelet_allowed.send_replace(false);
        drop(self.kubelet.lock().await);
        loop {
            let exempt = self.exempt_pods().or_else(|| self.read_marker()).unwrap_or_default();
            match self.with_freezer(move |freezer| freezer.suspend(&exempt)).await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) => tracing::error!(%error, "cannot suspend the pods; retrying until the watchdog resets the host"),
            }
            sleep(POLL_INTERVAL).await;
        }
        self.member.lock().suspended();
        // A process that crashed has left it armed. Opening it feeds it, so that had to wait until now.
        let mut slot = self.watchdog.lock();
        *slot = slot.take().or_else(|| Watchdog::arm(self.options.watchdog.as_ref()?).ok());
        drop(slot);
        self.settle();
    }

    async fn resume(&self) -> Result<(), Error> {
        let (client, name) = (self.client()?, &self.options.node_name);
        // Under the taint, a deleted pod is replaced without waiting for it to stop.
        if self.options.is_enabled
            && request(Api::<Node>::all(client.clone()).get_opt(name)).await?.is_some_and(|node| eviction::is_tainted(&node))
        {
            return Ok(());
        }
        if self.options.marker.exists() {
            let own = eviction::pods_on(client, name).await?;
            let existing = own.iter().map(pods::local_uid).collect();
            if self.with_freezer(move |freezer| freezer.has_stale_disk(&existing)).await? {
                self.reset_host().await;
            }
            let keep = own.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()).map(pods::local_uid).collect();
            self.with_freezer(move |freezer| freezer.release(&keep)).await?;
            tracing::info!("resumed the suspended pods that still belong to this node");
        }
        self.member.lock().resumed();
        self.kubelet_allowed.send_replace(true);
        Ok(())
    }

    async fn reset_host(&self) {
        tracing::error!("a volume that has moved to another node is still mounted here; this host must be reset without unmounting it");
        if let Some(Err(error)) = self.options.watchdog.as_deref().map(Watchdog::arm) {
            tracing::error!(%error, "cannot arm the watchdog; power-cycle this host");
        }
        std::future::pending().await
    }
}
