//! `oxikube up`: checks the host, starts the cluster as a background process, shows progress, returns when it serves.

use std::time::Duration;

use anyhow::{Result, bail};

use crate::layout::Layout;
use crate::options::{NodeOptions, UpOptions};
use crate::probe::{self, Stage};
use crate::progress::Process;
use crate::several::{database, door};
use crate::{cluster, daemon, down, handover, notes, preflight, progress, shortcut, token, versions};

pub async fn run(mut options: UpOptions) -> Result<()> {
    let layout = options.layout();
    let known = down::read_state(&layout)?;
    let mut again = options.again;
    if let Some(pid) = daemon::running(&layout.pid_file(), "oxikube") {
        if !versions::take_over(&layout, pid).await? {
            say!("The cluster already runs (pid {}). Try: oxikube status", pid.as_raw_nonzero());
            return Ok(());
        }
        again = true;
    }
    let is_new = known.is_none();
    let joined = match known {
        Some(down::State::Member(member)) => Some(member.endpoint),
        Some(down::State::Cluster(up)) if up.joined.is_none() => {
            if again {
                let kept = UpOptions { node: up.node.updated(&options.node), again, ..*up };
                if options.is_overruled_by(&kept)? {
                    say!("The control plane keeps the flags of its last start. For other ones: oxikube down, then oxikube up with them.");
                }
                options = kept;
            } else {
                options.keep_identity(&up);
                if database::is_shared(&up) {
                    options.store_ports = options.store_ports.kept(up.store_ports)?;
                }
            }
            None
        }
        Some(down::State::Cluster(up)) => up.joined.map(|joined| joined.endpoint),
        None => None,
    };
    if let Some(endpoint) = joined {
        bail!(
            "this machine is a node of the cluster at {endpoint}. Start it again with: oxikube join. For a cluster of its own, take it out first: oxikube leave"
        );
    }
    preflight::cluster(&options).await?;
    notes::clear(&layout);
    if options.node.foreground {
        return cluster::run(options).await;
    }
    background(options, is_new).await
}

/// Shows how far the background process is, until the cluster serves.
pub async fn follow(process: Process, options: &UpOptions) -> Result<()> {
    let layout = options.layout();
    let name = options.node.name();
    let mut stages = vec![("API server", Stage::ApiServer), ("node Ready", Stage::NodeReady), ("cluster DNS", Stage::Dns)];
    stages.retain(|(_, stage)| *stage != Stage::NodeReady || !options.node.leaves_network());
    let (admin, domain) = (layout.admin_conf(), &options.service_dns_domain);
    let reached = async |stage| probe::reached(&admin, &name, domain, stage).await;
    progress::follow(process, &layout, Duration::from_secs(options.node.wait), &stages, reached).await?;
    tell_notes(&options.node);
    Ok(())
}

/// What to type first.
pub fn usage(layout: &Layout) -> String {
    let alias = shortcut::offer(layout).map(|alias| format!("  {alias}\n")).unwrap_or_default();
    format!("  export KUBECONFIG={}\n{alias}  kubectl get nodes\n", layout.admin_conf().display())
}

/// What the start had to say, and what is left to do.
pub fn tell_notes(options: &NodeOptions) {
    for note in notes::read(&options.layout()) {
        say!("\nNote: {note}");
    }
    if options.leaves_network() && handover::is_waiting() {
        say!("\n{}", handover::ADVICE);
    }
}

async fn background(options: UpOptions, is_new: bool) -> Result<()> {
    let layout = options.layout();
    let process = if options.node.service || options.again {
        // It finds there what it is told.
        cluster::write_state(&layout, &options)?;
        progress::start(&options.node, &["up", "--again"])?
    } else {
        progress::Process::Child(daemon::spawn_self(std::env::args_os().skip(1), &layout)?)
    };
    follow(process, &options).await?;
    say!("\nYour cluster is ready. To use it:\n\n{}", usage(&layout));
    if !is_new {
        // Lines that were printed before hold on.
        say!("To add another machine: oxikube token, or for another control plane: oxikube token --control-plane");
        return Ok(());
    }
    let line = token::join_line(&options, token::LIFETIME).await?;
    say!("To add another machine, type there as root, within {} hours:\n\n  {line}\n", token::LIFETIME.as_secs() / 3600);
    if let Err(problem) = door::can_open(&options) {
        say!("Another control plane cannot be added now: {problem:#}\n");
    } else if let Some(more) = token::plane_flags(&options).await? {
        say!("To add another control plane (three go on when one is lost), within 2 hours:\n\n  {line} {more}\n");
    }
    Ok(())
}
