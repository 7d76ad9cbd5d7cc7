//! With `--fast-failover`, the first of three control planes loses its link and returns. `make bench BENCH=failover` measures the times.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use testkit::failover::{Fault, Lab, NODE_PORT};
use testkit::wait;

pub fn run(binary: &Path) -> Result<()> {
    let mut lab = Lab::start(binary, 3, &["--fast-failover"], &[])?;
    link_loss(&mut lab).with_context(|| lab.logs())
}

fn link_loss(lab: &mut Lab) -> Result<()> {
    lab.prepare(0)?;
    lab.wait_for_heartbeats("watchdogMs")?;
    let writers = lab.writers()?;
    lab.inject(0, Fault::LinkLoss)?;
    wait::until(Duration::from_secs(60), "the Service avoids the node", || {
        (0..30).try_for_each(|_| lab.fetch(lab.nodes[1].host.address(), NODE_PORT))
    })?;
    ensure!(lab.placement(1, "app=web")?.len() == 3, "the Service must not have waited for the API to notice");
    wait::until(Duration::from_secs(120), "the pods run elsewhere", || {
        let nodes = lab.placement(1, "moves")?;
        ensure!(nodes.len() == 2 && !nodes.contains(&"node-1".into()) && lab.writers()? > writers, "they are on {nodes:?}");
        Ok(())
    })?;
    ensure!(lab.nodes[1].jsonpath(&["node", "node-1"], "{.spec.taints[*].key}")?.contains("node.kubernetes.io/out-of-service"));
    lab.heal()?;
    lab.nodes[1].wait_value(&["node", "node-1"], "{.spec.taints[*].key}", "", 90)?;
    ensure!(lab.writers()? == writers + 1 && lab.apply_resets()?.is_empty(), "a node that suspends its pods needs no reset");
    Ok(())
}
