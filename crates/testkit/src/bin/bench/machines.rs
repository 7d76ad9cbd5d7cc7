//! Several machines: how soon they are a cluster, and what each needs while nothing happens.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use testkit::host::output;
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

use crate::figure;
use crate::memory::Memory;

const NAMES: [&str; 5] = ["node-1", "two", "three", "work-1", "work-2"];

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let machine = |(name, number)| Ok(Cluster::on(TestHost::on_lan(name, &lans, 0, number)?, binary));
    let machines = NAMES.into_iter().zip(1..).map(machine).collect::<Result<Vec<Cluster>>>()?;
    let [first, second, third, worker, last] = &machines[..] else { bail!("five machines") };
    let started = wait::now();
    let told = first.start(&[])?;
    let lines: Vec<&str> = told.lines().map(str::trim).filter(|line| line.starts_with("oxikube join ")).collect();
    let [as_worker, as_plane] = lines[..] else { bail!("two lines are printed: {told}") };
    join(second, as_plane, NAMES[1])?;
    join(third, as_plane, NAMES[2])?;
    let joining = wait::now();
    join(worker, as_worker, NAMES[3])?;
    let joined = joining.elapsed();
    join(last, as_worker, NAMES[4])?;
    first.kubectl(&["wait", "--for=condition=Ready", "nodes", "--all", "--timeout=30s"])?;
    figure("3 control planes and 2 workers", started.elapsed().as_secs_f64(), "s");
    figure("a worker joins, until it is Ready", joined.as_secs_f64(), "s");
    std::thread::sleep(Duration::from_secs(20));
    Memory::of(worker.pid()?)?.print("idle memory of a worker");
    Memory::of(second.pid()?)?.print("idle memory of a control plane among three");
    machines.iter().rev().try_for_each(|machine| machine.down().map(drop))
}

pub fn join(machine: &Cluster, line: &str, name: &str) -> Result<()> {
    let mut command = machine.oxikube("join");
    command.args(line.split(' ').skip(2)).args(machine.place()).args(["--node-name", name]);
    output(&mut command).map(drop).with_context(|| format!("the end of the node's log:\n{}", machine.log_tail(60)))
}
