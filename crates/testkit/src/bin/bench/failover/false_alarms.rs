//! Disturbances that must evict, restart and reset nothing.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use testkit::failover::{Fault, Lab, NODE_PORT};
use testkit::host::output;
use testkit::wait;

use crate::figure;

/// Longer than a failover.
const OUTAGE: Duration = Duration::from_secs(35);
const SUSPENSION: &str = "the fencing lease has expired";
const WORKER: usize = 3;

fn containers(lab: &Lab) -> Result<Vec<String>> {
    let pods = wait::until(OUTAGE, "the API responds", || lab.pods(0, ""))?;
    Ok(pods
        .iter()
        .map(|pod| format!("{} {}", pod["status"]["containerStatuses"][0]["containerID"], pod["metadata"]["deletionTimestamp"]))
        .collect())
}

/// `suspensions`: how many nodes must suspend their stateful pods meanwhile.
fn harmless(lab: &mut Lab, what: &str, suspensions: usize, disturb: &dyn Fn(&Lab) -> Result<()>) -> Result<()> {
    lab.prepare(WORKER)?;
    lab.wait_for_heartbeats("watchdogMs")?;
    let (before, earlier) = (containers(lab)?, lab.logged(SUSPENSION));
    disturb(lab).context(what.to_owned())?;
    ensure!(lab.apply_resets()?.is_empty(), "{what}: a node was reset");
    lab.heal()?;
    sleep(OUTAGE);
    ensure!(containers(lab)? == before && lab.apply_resets()?.is_empty(), "{what}: a pod was evicted or restarted");
    let suspended = lab.logged(SUSPENSION) - earlier;
    println!("{what}: no eviction, container restart or reset; {suspended} suspensions");
    ensure!(suspended == suspensions, "{what}: expected {suspensions} suspensions");
    Ok(())
}

pub fn disruptions(lab: &mut Lab) -> Result<()> {
    harmless(lab, "oxikube is stopped on a control plane and a worker", 0, &|lab| {
        let alarms = lab.logged("node is unreachable");
        for node in [0, WORKER] {
            kill_process(Pid::from_raw(lab.nodes[node].pid()?).context("a pid")?, Signal::TERM)?;
        }
        sleep(OUTAGE);
        ensure!(lab.logged("node is unreachable") == alarms, "their pods lost traffic");
        [0, WORKER].into_iter().try_for_each(|node| lab.boot(node, &[]))
    })?;
    harmless(lab, "oxikube crashes and is restarted", 1, &|lab| lab.nodes[WORKER].kill().and_then(|()| lab.boot(WORKER, &[])))?;
    harmless(lab, "a firewall starts to drop the probe port", 0, &|lab| {
        let alarms = lab.logged("node is unreachable");
        lab.drop_frames("prerouting", "tcp dport 10265")?;
        sleep(OUTAGE);
        ensure!(lab.logged("node is unreachable") == alarms, "pods lost traffic");
        Ok(())
    })?;
    harmless(lab, "etcd loses quorum, then a node its link", 1, &|lab| {
        lab.drop_frames("prerouting", "tcp dport 2380")?;
        sleep(OUTAGE);
        lab.inject(1, Fault::LinkLoss)?;
        sleep(Duration::from_secs(3));
        (0..50).try_for_each(|_| lab.fetch(lab.nodes[WORKER].host.address(), NODE_PORT))?;
        sleep(OUTAGE / 2);
        Ok(())
    })?;
    harmless(lab, "the switch fails", 4, &|lab| lab.drop_frames("prerouting", "").map(|()| sleep(OUTAGE)))?;
    without_watchdog(lab)
}

fn without_watchdog(lab: &Lab) -> Result<()> {
    lab.boot(WORKER, &["--watchdog-device=none"])?;
    lab.prepare(WORKER)?;
    let writers = lab.writers()?;
    lab.inject(WORKER, Fault::LinkLoss)?;
    sleep(OUTAGE);
    ensure!(lab.placement(0, "app=stateless")?.iter().any(|node| node != "node-4"), "the stateless pod did not move");
    ensure!(
        lab.writers()? == writers && lab.pods(0, "app=writer")?[0]["metadata"]["deletionTimestamp"].is_null(),
        "the writer was evicted"
    );
    let why = output(lab.nodes[0].oxikube("why").env("KUBECONFIG", lab.nodes[0].kubeconfig()).arg("statefulset/writer"));
    let why = why.unwrap_or_else(|error| error.to_string());
    ensure!(why.contains("it has no watchdog"), "{why}");
    println!("without a watchdog only the stateless pod moves, and `why` names the cause");
    Ok(())
}

pub fn soak(lab: &mut Lab, minutes: u64, busy_threads: usize) -> Result<()> {
    harmless(lab, &format!("{minutes} minutes with 5 % packet loss"), 0, &|lab| {
        let events = ["node is unreachable", "became leader", "the leader of the cluster changed"].map(|text| (text, lab.logged(text)));
        lab.drop_frames("prerouting", "numgen random mod 100 < 5")?;
        let done = AtomicBool::new(false);
        std::thread::scope(|threads| {
            for _ in 0..busy_threads {
                threads.spawn(|| {
                    while !done.load(Ordering::Relaxed) {
                        std::hint::spin_loop();
                    }
                });
            }
            sleep(Duration::from_secs(60 * minutes));
            done.store(true, Ordering::Relaxed);
        });
        events
            .into_iter()
            .for_each(|(text, before)| figure(&format!("log lines: {text}"), lab.logged(text).saturating_sub(before) as f64, ""));
        Ok(())
    })
}
