//! Typos, cloned disks, wrong clocks, and machines that should have stayed off.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::membership;
use crate::api::ADMIN_CONF;
use crate::invariants::Invariant;
use crate::model::{Host, Role, World};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

/// Commands that must not affect a node.
const TYPOS: &[&str] = &[
    "down --data-dir /var/lib/oxikub",
    "down --delete-data --data-dir /var/lib/oxikub",
    "down --delete-data --data-dir /srv",
    "down --delete-data --dry-run",
    "leave --data-dir /var/lib",
    "leave --dry-run",
    "up --data-dir /var/lib/oxikub",
    "up --config /etc/kubernetes/confg.yaml",
    "up --kubelet-arg max-pod=50",
    "up --node-label rack=1 --dry-run",
    "rollback --data-dir /srv",
    "recover-quorum --data-dir /srv",
    "backup save /srv/volumes/photo.jpg",
    "backup restore /srv/volumes/photo.jpg --force",
    "backup restore BACKUP",
    "backup restore BACKUP --force --dry-run",
    "backup restore /root/truncated.tar.gz --force",
];

pub fn typos(world: &mut World) -> Result<()> {
    for _ in 0..4 {
        let (host, typo, backup) = (world.pick(Host::is_node)?, world.choose(TYPOS)?, world.choose(&world.backups.clone())?.file);
        if typo.contains("truncated") {
            world.run(host, &format!("head -c -100 {backup} >/root/truncated.tar.gz"))?;
        }
        world.without_effect(host, &format!("oxikube {}", typo.replace("BACKUP", &backup)))?;
    }
    if super::has_spare(world) {
        let flag = world.choose(&["sha256:", "--certificate-key "])?;
        let role = if flag == "sha256:" || world.cluster.is_rotating { Role::Worker } else { Role::ControlPlane };
        let (host, mut line) = (world.pick(|host| host.role == Role::Spare)?, membership::join_command(world, role)?);
        if let Some(start) = line.find(flag).map(|start| start + flag.len()) {
            line.replace_range(start..start + 8, "00000000");
            world.refused(host, &line)?;
        }
    }
    Ok(())
}

/// Creates a disposable cluster in a shell that is set up for the real one.
pub fn cluster_create(world: &mut World) -> Result<()> {
    let host = world.pick(Host::is_serving)?;
    let flags = world.choose(&["--simulated", "--simulated", "--nodes 1"])?;
    if !world.without_effect(host, &format!("KUBECONFIG={ADMIN_CONF} oxikube cluster create scratch {flags}"))?.succeeded {
        world.without_effect(host, &format!("oxikube cluster create scratch {flags}"))?.required()?;
    }
    let printed = world.run(host, "oxikube token")?;
    ensure!(world.has(|host| printed.contains(&host.machine.address())), "{}: `token` is for another cluster", Invariant::OneCluster);
    world.without_effect(host, &format!("KUBECONFIG={ADMIN_CONF} oxikube cluster delete scratch"))?.required().map(drop)
}

/// Boots an image of a node's disk on another machine, while the original runs.
pub fn clone_disk(world: &mut World) -> Result<()> {
    let (original, clone) = (world.pick(|host| host.is_running)?, world.pick(|host| host.role == Role::Spare)?);
    world.scrap(clone)?;
    world.power_off(original)?;
    world.note(clone, &format!("clone the disk of {}", world.hosts[original].label));
    world.hosts[clone].machine.clone_disk_from(&world.hosts[original].machine)?;
    (world.hosts[clone].role, world.hosts[clone].name) = (Role::Copy, world.hosts[original].name.clone());
    if world.chance(50) {
        world.note(clone, "reset the machine ID and the hostname");
        world.hosts[clone].machine.reset_machine_id()?;
        world.hosts[clone].machine.write("/etc/hostname", &world.hosts[clone].label)?;
    }
    world.ensure_booted(original)?;
    world.boot(clone)?;
    world.check_one_cluster()?;
    world.check_cluster()?;
    // Cleaning up the clone must not remove the original from the cluster.
    let line = world.choose(&["oxikube leave", "oxikube down --delete-data"])?;
    world.use_cluster()?;
    world.attempt(clone, line)?;
    world.scrap(clone)
}

/// The clock is wrong for a while, under a running daemon or at a boot.
pub fn clock_jump(world: &mut World) -> Result<()> {
    let (host, reboots) = (world.pick(|host| host.is_running)?, world.chance(60));
    let offset = world.choose(&[2 * HOUR, -2 * HOUR, 350 * DAY, 400 * DAY, 4000 * DAY, -400 * DAY])?;
    if reboots {
        world.power_off(host)?;
    }
    world.note(host, &format!("the clock jumps by {:+} hours", offset / HOUR));
    world.hosts[host].machine.set_clock_offset(offset)?;
    if reboots {
        world.boot(host)?;
    }
    sleep(Duration::from_secs(12));
    world.note(host, "the clock is corrected");
    world.hosts[host].machine.set_clock_offset(0)?;
    world.start_with(host, "oxikube up")
}

pub fn is_superseded(host: &Host) -> bool {
    matches!(host.role, Role::Superseded { .. })
}

/// The control planes that were given up boot with their old data. The operator notices, and wipes or rejoins them.
pub fn old_members_return(world: &mut World) -> Result<()> {
    let returning = world.all(is_superseded);
    returning.iter().try_for_each(|host| world.boot(*host))?;
    world.check_one_cluster()?;
    // Workers look for another API server while theirs is away.
    if world.has(|host| host.role == Role::Worker && host.is_running) && world.chance(50) {
        let host = world.pick(Host::is_serving)?;
        world.power_off(host)?;
        world.check_one_cluster()?;
        world.ensure_booted(host)?;
    }
    world.check_cluster()?;
    for host in returning {
        if world.chance(35) && world.all_control_planes_run() && !world.cluster.is_rotating {
            join_with_old_data(world, host)?;
        } else {
            membership::wipe(world, host)?;
        }
    }
    Ok(())
}

fn join_with_old_data(world: &mut World, host: usize) -> Result<()> {
    // The restore at a new address asked for this. Without it, the original's return has made the cluster a copy.
    if world.hosts[host].role == (Role::Superseded { successor: None }) {
        let serving = world.pick(Host::is_serving)?;
        world.run(serving, "oxikube take-over --force")?;
    }
    let mut line = membership::join_command(world, Role::ControlPlane)?;
    if world.has(|other| other.is_node() && other.name == world.hosts[host].name) {
        world.hosts[host].name = world.unique("node");
        line = format!("{line} --node-name {}", world.hosts[host].name);
    }
    // Its pod went with its Node, or is about to.
    world.cluster.workloads.remove(&world.hosts[host].name);
    world.hosts[host].role = Role::ControlPlane;
    world.start_with(host, &line)
}
