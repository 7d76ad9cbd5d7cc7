//! Nodes join, stop, start and leave.

use std::time::Duration;

use anyhow::{Context, Result};
use testkit::wait;

use crate::api::NODES;
use crate::invariants::Invariant;
use crate::model::{DATA, Host, Role, World};

pub fn join_command(world: &mut World, role: Role) -> Result<String> {
    let issuer = world.pick(Host::is_serving)?;
    let printed = world.run(issuer, if role == Role::ControlPlane { "oxikube token --control-plane" } else { "oxikube token" })?;
    Ok(printed.lines().find(|line| line.starts_with("oxikube join ")).context("no join command was printed")?.to_owned())
}

pub fn join_any(world: &mut World) -> Result<()> {
    let host = world.pick(|host| host.role == Role::Spare)?;
    let is_control_plane = world.chance(55) && world.all_control_planes_run() && !world.cluster.is_rotating;
    join(world, host, if is_control_plane { Role::ControlPlane } else { Role::Worker }, 60)
}

/// With a chance of `percent` the join is interrupted. The operator then repeats it, or gives up on that machine and takes another.
pub fn join(world: &mut World, host: usize, role: Role, percent: u32) -> Result<()> {
    // A restore on another machine may have taken this one's hostname as its node name.
    if world.has(|other| other.role != Role::Spare && other.name == world.hosts[host].name) {
        world.scrap(host)?;
    }
    let (line, gives_up) = (join_command(world, role)?, world.chance(50));
    if let Some(outcome) = world.interruptible(host, &line, percent)? {
        outcome.required()?;
    } else if let Some(other) = world.all(|other| other.role == Role::Spare).into_iter().find(|other| gives_up && *other != host)
        && abandon(world, host)?
    {
        return join(world, other, role, 0);
    } else {
        world.run(host, &line)?;
    }
    world.hosts[host].role = role;
    world.reported_ready(host)
}

/// False if the machine has already become the second of two voting members, which the cluster needs.
fn abandon(world: &mut World, host: usize) -> Result<bool> {
    world.power_off(host)?;
    // Lets a conversion to HA begin, which the join may have requested.
    std::thread::sleep(Duration::from_secs(5));
    let may_vote = world.all(Host::is_control_plane).len() == 1 && world.hosts[host].machine.path(DATA).join("etcd").exists();
    if may_vote && wait::until(Duration::from_secs(15), "quorum", || world.api()?.list(NODES)).is_err() {
        return Ok(false);
    }
    delete_node(world, &world.hosts[host].name)?;
    world.scrap(host)?;
    world.check_cluster()?;
    Ok(true)
}

pub fn delete_node(world: &World, name: &str) -> Result<()> {
    world.trace.note(format!("kubectl delete node {name}"));
    world.eventually(&format!("{}: a Node can be deleted", Invariant::Undisturbed), || world.api()?.delete(&format!("{NODES}/{name}")))
}

/// Reconnects a worker after a restore or a missed CA rotation: with a join command, and if that is refused, with the manual's repair.
pub fn rejoin(world: &mut World, host: usize) -> Result<()> {
    let line = join_command(world, Role::Worker)?;
    if !world.attempt(host, &line)?.succeeded {
        world.hosts[host].mark_stopped();
        world.run(host, "oxikube down && rm /etc/kubernetes/kubelet.conf")?;
        delete_node(world, &world.hosts[host].name)?;
        world.run(host, &line)?;
    }
    world.reported_ready(host)
}

pub fn stop(world: &mut World) -> Result<()> {
    let host = world.pick(|host| host.is_running)?;
    world.hosts[host].mark_stopped();
    match world.choose(&[Some("oxikube down"), Some("oxikube down --force"), None])? {
        Some(line) => world.run_carelessly(host, line).map(drop),
        None => world.power_off(host),
    }
}

/// Starts one node, or all control planes if quorum is lost.
pub fn start(world: &mut World) -> Result<()> {
    if world.has_quorum() {
        let host = world.pick(|host| host.is_node() && !host.is_running)?;
        return world.start_with(host, "oxikube up");
    }
    let stopped = world.all(|host| host.is_control_plane() && !host.is_running);
    let (last, others) = stopped.split_last().context("no control plane is stopped")?;
    others.iter().try_for_each(|host| world.boot(*host))?;
    world.start_with(*last, "oxikube up")?;
    others.iter().try_for_each(|host| world.wait_until_healthy(*host))
}

pub fn leave(world: &mut World) -> Result<()> {
    let host = world.pick(|host| host.is_running || host.role == Role::Worker)?;
    let line = world.choose(&["oxikube leave", "oxikube leave --force"])?;
    let (serving, members) = (world.all(Host::is_serving).len(), world.all(Host::is_control_plane).len());
    // The remaining members would have no quorum.
    if world.hosts[host].is_control_plane() && 2 * (serving - 1) < members {
        return world.refused(host, line);
    }
    world.hosts[host].mark_stopped();
    if let Some(outcome) = world.interruptible(host, line, 30)? {
        outcome.required()?;
    } else {
        // The last but one member must run for its own removal to commit.
        let mut outcome = world.attempt(host, line)?;
        if !outcome.succeeded && members == 2 && world.hosts[host].is_control_plane() && is_installed(world, host) {
            world.run(host, "oxikube up")?;
            outcome = world.attempt(host, line)?;
        }
        if is_installed(world, host) {
            outcome.required()?;
        }
    }
    retire(world, host)
}

fn is_installed(world: &World, host: usize) -> bool {
    world.hosts[host].machine.path(DATA).join("identity.json").exists()
}

/// The nodes without which the cluster keeps its quorum.
pub fn removable(world: &World) -> Vec<usize> {
    let (serving, members) = (world.all(Host::is_serving).len(), world.all(Host::is_control_plane).len());
    world.all(|host| host.is_node() && 2 * (serving - usize::from(host.is_serving())) > members)
}

pub fn delete_data(world: &mut World) -> Result<()> {
    let host = world.choose(&removable(world))?;
    let was_member = world.hosts[host].is_control_plane();
    wipe(world, host)?;
    // The etcd member is removed in the background.
    if was_member {
        std::thread::sleep(Duration::from_secs(10));
    }
    Ok(())
}

pub fn wipe(world: &mut World, host: usize) -> Result<()> {
    world.hosts[host].mark_stopped();
    world.hosts[host].volume_files.clear();
    world.run_carelessly(host, "oxikube down --delete-data")?;
    retire(world, host)
}

/// The machine becomes a spare, with whatever is left on its disk.
fn retire(world: &mut World, host: usize) -> Result<()> {
    let retired = &mut world.hosts[host];
    let name = std::mem::replace(&mut retired.name, retired.label.clone());
    (retired.role, retired.can_roll_back) = (Role::Spare, false);
    if world.has(|other| other.is_node() && other.name == name) {
        return Ok(());
    }
    world.cluster.workloads.remove(&name);
    delete_node(world, &name)
}
