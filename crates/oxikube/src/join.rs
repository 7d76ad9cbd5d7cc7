//! `oxikube join`: makes this machine a node of a cluster that runs elsewhere, or starts it again as that.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use pki::Kubeconfig;

use crate::discovery::{self, Found};
use crate::down::{self, State};
use crate::layout::Layout;
use crate::member::{self, Member};
use crate::options::{JoinOptions, UpOptions};
use crate::probe::{self, Stage};
use crate::several::enter;
use crate::{cluster, daemon, notes, preflight, progress, servers, unit, up, versions};

pub async fn run(options: JoinOptions) -> Result<()> {
    preflight::as_root("join")?;
    let layout = options.node.layout();
    let known = match down::read_state(&layout)? {
        Some(State::Cluster(up)) if up.joined.is_some() => return plane_again(*up, &options).await,
        Some(State::Cluster(_)) => bail!(
            "this machine has a cluster of its own, with its state in {}. Delete it first: oxikube down --delete-data",
            layout.data.display()
        ),
        Some(State::Member(member)) => Some(member),
        None => None,
    };
    let server = match &options.discovery_file {
        Some(path) => Some(kubeadm::discovery::server_of(path)?.0),
        None => options.server.clone(),
    };
    let known = match (known, &server) {
        (Some(member), Some(server)) => Some(find_again(member, server, &options).await?),
        (known, _) => known,
    };
    if let (Some(member), Some(server)) = (&known, &server)
        && member::has_lapsed(&layout, base::clock::now())
    {
        readmit(member, server, &options).await?;
    }
    if let Some(pid) = daemon::running(&layout.pid_file(), "oxikube")
        && !versions::take_over(&layout, pid).await?
    {
        let endpoint = known.map(|member| member.endpoint).unwrap_or_default();
        return already(&endpoint, pid);
    }
    // The background process is started after the checks, with the token in a file.
    let is_checked = server.is_none() && layout.bootstrap_conf().exists();
    let member = match (known, &server) {
        (Some(known), server) if is_checked || layout.kubelet_conf().exists() => again(*known, server.as_deref(), &options).await?,
        (_, Some(server)) if options.control_plane => {
            let found = find(&options, server, &layout).await?;
            let up = enter::prepare(&options, &found, &layout).await?;
            return start_plane(up).await;
        }
        (_, Some(server)) => first(&options, server, &layout).await?,
        (_, None) => bail!(
            "which cluster? On the cluster's machine, `oxikube token` prints the line to type here: oxikube join ADDRESS --token ... --discovery-token-ca-cert-hash ..."
        ),
    };
    notes::clear(&layout);
    if options.node.foreground {
        return member::run(member).await;
    }
    background(&member).await
}

fn already(endpoint: &str, pid: rustix::process::Pid) -> Result<()> {
    say!("This machine is a node of the cluster at {endpoint} already (pid {}). Try: oxikube status", pid.as_raw_nonzero());
    Ok(())
}

/// A control plane that joined is started as it was.
async fn plane_again(mut up: UpOptions, options: &JoinOptions) -> Result<()> {
    let (layout, endpoint) = (options.node.layout(), up.endpoint()?);
    if let Some(pid) = daemon::running(&layout.pid_file(), "oxikube")
        && !versions::take_over(&layout, pid).await?
    {
        return already(&endpoint, pid);
    }
    up.node = up.node.updated(&options.node);
    preflight::cluster(&up).await?;
    cluster::write_state(&layout, &up)?;
    start_plane(up).await
}

async fn start_plane(up: UpOptions) -> Result<()> {
    let layout = up.layout();
    notes::clear(&layout);
    if up.node.foreground {
        return cluster::run(up).await;
    }
    up::follow(progress::start(&up.node, &["join"])?, &up).await?;
    let name = up.node.name();
    say!("\nThis machine is the control plane {name} of the cluster at {}. To use it:\n\n{}", up.endpoint()?, up::usage(&layout));
    say!("To take it out: oxikube leave");
    Ok(())
}

/// Whoever types the line of another address may mean the same cluster, which has moved.
async fn find_again(mut member: Box<Member>, server: &str, options: &JoinOptions) -> Result<Box<Member>> {
    let layout = options.node.layout();
    let url = discovery::url(server)?;
    let (ca, conf) = (layout.pki().join("ca.crt"), layout.kubelet_conf());
    if [&member.endpoint, &member.typed].contains(&&url) || !ca.exists() {
        return Ok(member);
    }
    let Some(endpoint) = discovery::name_of(options, server, &pki::files::read_required(&ca)?).await? else { return Ok(member) };
    member.typed = url;
    if endpoint == member.endpoint {
        return Ok(member);
    }
    say!("The cluster at {} is found at {endpoint} now.", member.endpoint);
    unit::stop(&layout, Duration::from_secs(15)).await?;
    if let Some(mut config) = Kubeconfig::read(&conf)? {
        config.clusters.iter_mut().for_each(|named| named.cluster.server.clone_from(&endpoint));
        config.write(&conf)?;
    }
    servers::remember(&layout, &endpoint, &[member.typed.trim_start_matches("https://").to_owned()]);
    member.endpoint = endpoint;
    member.write()?;
    Ok(member)
}

/// Leaves the token for the next start, which asks for a certificate with it as a new node does.
async fn readmit(member: &Member, server: &str, options: &JoinOptions) -> Result<()> {
    let layout = options.node.layout();
    let found = match discovery::discover(options, server, &member.options.name()).await {
        Ok(found) => found,
        Err(faults) => return preflight::tell("this node's certificate has ended, and it gets no other", &faults),
    };
    // Not with a token of another cluster.
    if found.endpoint == member.endpoint && found.ca_pem == pki::files::read_required(&layout.pki().join("ca.crt"))? {
        say!("This node's certificate has ended: it asks for another one with the token.");
        found.credentials.write(&layout.bootstrap_conf())?;
        unit::stop(&layout, Duration::from_secs(15)).await?;
    }
    Ok(())
}

/// A node that has its credentials needs neither the token nor an answer from the cluster.
async fn again(mut known: Member, server: Option<&str>, options: &JoinOptions) -> Result<Member> {
    if let Some(server) = server
        && ![&known.endpoint, &known.typed].contains(&&discovery::url(server)?)
    {
        bail!(
            "this machine is a node of the cluster at {}. To bring it into the one at {server}, take it out first: oxikube leave",
            known.endpoint
        );
    }
    known.options = known.options.updated(&options.node);
    preflight::tell("the node cannot start", &preflight::node(&known.options).await)?;
    known.write()?;
    Ok(known)
}

/// The cluster to join. Nothing is written before all checks have passed.
async fn find(options: &JoinOptions, server: &str, layout: &Layout) -> Result<Found> {
    let mut faults = preflight::node(&options.node).await;
    if layout.kubelet_conf().exists() && !layout.entering_file().exists() {
        faults.push(anyhow!(
            "this machine is a node of another cluster, which somebody else made: there is {}. Take it out there first (kubeadm reset), or choose another --config-dir",
            layout.kubelet_conf().display()
        ));
    }
    let name = options.node.name();
    let found = match discovery::discover(options, server, &name).await {
        Ok(found) => {
            faults.extend(found.networking.addresses(options.node.node_ip.as_ref()).err());
            Some(found)
        }
        Err(more) => {
            faults.extend(more);
            None
        }
    };
    if options.control_plane {
        faults.extend(enter::faults(options, found.as_ref()));
    }
    preflight::tell("this machine cannot join", &faults)?;
    found.context("a cluster without a fault was found")
}

async fn first(options: &JoinOptions, server: &str, layout: &Layout) -> Result<Member> {
    let found = find(options, server, layout).await?;
    let node = found.with_network(&options.node);
    let Found { endpoint, ca_pem, credentials, networking, .. } = found;
    layout.claim()?;
    pki::files::write(&layout.pki().join("ca.crt"), ca_pem.as_bytes(), pki::files::CERTIFICATE_MODE)?;
    credentials.write(&layout.bootstrap_conf())?;
    let member = Member { options: node, endpoint, typed: discovery::url(server)?, networking };
    member.write()?;
    servers::remember(layout, &member.endpoint, &[member.typed.trim_start_matches("https://").to_owned()]);
    Ok(member)
}

async fn background(member: &Member) -> Result<()> {
    let layout = member.options.layout();
    let name = member.options.name();
    // It finds the rest where it was written; the token is on no command line.
    let process = progress::start(&member.options, &["join"])?;
    let mut stages = vec![("node's credentials", Stage::ApiServer), ("node Ready", Stage::NodeReady), ("cluster DNS", Stage::Dns)];
    stages.retain(|(_, stage)| *stage != Stage::NodeReady || !member.options.leaves_network());
    let (conf, domain) = (layout.kubelet_conf(), &member.networking.dns_domain);
    let reached = async |stage| probe::reached(&conf, &name, domain, stage).await;
    progress::follow(process, &layout, Duration::from_secs(member.options.wait), &stages, reached).await?;
    up::tell_notes(&member.options);
    say!("\nThis machine is the node {name} of the cluster at {}. To take it out: oxikube leave", member.endpoint);
    Ok(())
}
