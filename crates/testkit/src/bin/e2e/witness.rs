//! Two control planes and a witness: a change of the Kubernetes version, a member at a new address, a lost control plane, and leaving.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use testkit::host::{fails_with, output};
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

use crate::cluster_upgrade::command;

const LIMIT: Duration = Duration::from_secs(60);

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let host = |name, number| anyhow::Ok(Cluster::on(TestHost::on_lan(name, &lans, 0, number)?, binary));
    let (first, second, witness) = (host("one", 1)?, host("two", 2)?, host("small", 3)?);
    first.start(&[])?;
    command(&second, &format!("{} --node-name two", command(&first, "token --control-plane")?))?;
    status_shows(&first, "oxikube token --witness")?;
    command(&witness, &format!("{} --node-name small", command(&first, "token --witness")?))?;
    status_shows(&first, "small@witness")?;
    ensure!(first.jsonpath(&["nodes"], "{.items[*].metadata.name}")? == "node-1 two");
    ensure!(!witness.host.path("run/containerd.pid").exists());
    fails_with(command(&witness, "up --ingress"), "do not apply to a witness")?;
    ensure!(command(&first, "upgrade --kubernetes-version 1.37")?.contains("Node small runs 1.37"));

    let (address, gateway) = (Lans::address(0, 11), Lans::gateway(0));
    let script = format!("ip -4 address flush dev eth0; ip address add {address}/24 dev eth0; ip route replace default via {gateway}");
    output(first.host.command("sh").args(["-ec", &script]))?;
    status_shows(&witness, &format!("https://{address}:2379"))?;

    // This needs the votes of the witness and of the member that has moved.
    second.kill()?;
    let label = ["label", "namespace", "default", "written=yes", "--overwrite", "--request-timeout=3s"];
    wait::until(LIMIT, "a write without the second control plane", || first.kubectl(&label))?;
    fails_with(command(&witness, "leave"), "would have no quorum")?;
    command(&second, "up")?;
    command(&witness, "leave")?;
    status_shows(&first, "oxikube token --witness")?;
    [second, first].iter().try_for_each(|node| node.down().map(drop))
}

fn status_shows(node: &Cluster, text: &str) -> Result<()> {
    wait::until(LIMIT, text, || {
        let status = command(node, "status")?;
        ensure!(status.contains(text), "{status}");
        Ok(())
    })
}
