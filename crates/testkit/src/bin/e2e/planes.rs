//! Three control planes and a worker, made by `up` and the lines that it prints: one control plane is killed while somebody writes, and one leaves.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use testkit::host::output;
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

use crate::manifests;

const NAMES: [&str; 4] = ["node-1", "two", "three", "worker"];
/// How soon the API must answer again.
const LIMIT: Duration = Duration::from_secs(5);

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let machine = |name: &str, number| Ok::<_, anyhow::Error>(Cluster::on(TestHost::on_lan(name, &lans, 0, number)?, binary));
    let machines = [machine("one", 1)?, machine("two", 2)?, machine("three", 3)?, machine("work", 4)?];
    let [first, second, third, worker] = &machines;
    let told = first.start(&[])?;
    let lines: Vec<&str> = told.lines().map(str::trim).filter(|line| line.starts_with("oxikube join ")).collect();
    let [as_worker, as_plane] = lines[..] else { bail!("two lines are printed: {told}") };
    join(second, as_plane, NAMES[1])?;
    join(third, as_plane, NAMES[2])?;
    join(worker, as_worker, NAMES[3])?;
    for node in NAMES {
        second.wait_value(&["node", node], "{.status.conditions[?(@.type==\"Ready\")].status}", "True", 20)?;
    }
    second.wait_value(&["endpoints", "kubernetes"], "{.subsets[0].addresses[*].ip}", "198.19.0.1 198.19.0.2 198.19.0.3", 20)?;
    crate::monitoring::on_every_control_plane(&[first, second, third])?;
    crate::addon_files::the_newest_copy_wins(first, third)?;
    // The worker must have heard of them, too.
    wait::until(Duration::from_secs(20), "the worker knows all API servers", || {
        let known = std::fs::read_to_string(worker.host.path("data").join("servers"))?;
        if known.lines().count() == 3 { Ok(()) } else { bail!("it knows {known}") }
    })?;
    the_first_is_killed(first, second)?;
    // Its node goes on, by another API server, and new work is started there.
    second.apply(&manifests::sleeper("after", "  nodeName: worker"))?;
    second.wait_ready("after", 40)?;
    // Somebody looks after what was killed: it comes back as what it was.
    first.start(&[])?;
    first.wait_value(&["node", "node-1"], "{.status.conditions[?(@.type==\"Ready\")].status}", "True", 40)?;
    crate::ca_rotation::check(&[first, second, third], worker, NAMES[3])?;
    let told = output(third.oxikube("leave").args(third.place()))?;
    ensure!(told.contains("the others keep running") && told.contains("node three: removed"), "{told}");
    ensure!(first.jsonpath(&["nodes"], "{.items[*].metadata.name}")? == "node-1 two worker");
    first.apply(&manifests::sleeper("last", "  nodeName: two"))?;
    first.wait_ready("last", 40)?;
    a_removed_member_can_leave(first, second)?;
    // It gets only the new service account key, and must decrypt the cluster-wide settings with that.
    join(third, output(first.oxikube("token").arg("--control-plane").args(first.place()))?.trim(), NAMES[2])
        .context("after the rotation")?;
    [third, first, worker].into_iter().try_for_each(|machine| machine.down().map(drop))
}

fn a_removed_member_can_leave(staying: &Cluster, leaving: &Cluster) -> Result<()> {
    let member = |arguments: &[&str]| output(crate::upgrades::etcdctl(staying).arg("member").args(arguments));
    let list = member(&["list"])?;
    ensure!(list.lines().count() == 2, "{list}");
    let (id, _) = list.lines().find_map(|line| line.split_once(", started, two,")).with_context(|| list.clone())?;
    wait::until(Duration::from_secs(40), "the member is removed", || member(&["remove", id]))?;
    output(leaving.oxikube("leave").arg("--force").args(leaving.place()))?;
    staying.wait_value(&["nodes"], "{.items[*].metadata.name}", "node-1 worker", 20)
}

fn join(machine: &Cluster, line: &str, name: &str) -> Result<()> {
    let mut command = machine.oxikube("join");
    command.args(line.split(' ').skip(2)).args(machine.place()).args(["--node-name", name]);
    output(&mut command).map(drop).with_context(|| format!("the end of the node's log:\n{}", machine.log_tail(60)))
}

/// Writes go on while the first one, which leads the store, is killed: what was acknowledged is there afterwards.
fn the_first_is_killed(first: &Cluster, other: &Cluster) -> Result<()> {
    let write = |number: usize| {
        let name = format!("written-{number}");
        other.kubectl(&["create", "configmap", &name, "--request-timeout=2s"]).map(|_| name)
    };
    let mut acknowledged = BTreeSet::new();
    for number in 0..10 {
        acknowledged.insert(write(number)?);
    }
    kill_process(Pid::from_raw(first.pid()?).context("a pid file holds a positive number")?, Signal::KILL)?;
    let killed = wait::now();
    let mut number = 10;
    let silent = loop {
        number += 1;
        match write(number) {
            Ok(name) => {
                acknowledged.insert(name);
                break killed.elapsed();
            }
            Err(error) => ensure!(killed.elapsed() < 4 * LIMIT, "no write for {:?}: {error:#}", killed.elapsed()),
        }
    };
    println!("the API answers {:.1} s after the kill", silent.as_secs_f64());
    ensure!(silent < LIMIT, "the API did not answer for {silent:?}");
    let present = other.jsonpath(&["configmaps"], "{.items[*].metadata.name}")?;
    let present: BTreeSet<&str> = present.split(' ').collect();
    let lost: Vec<&String> = acknowledged.iter().filter(|name| !present.contains(name.as_str())).collect();
    ensure!(lost.is_empty(), "acknowledged and lost: {lost:?}");
    Ok(())
}
