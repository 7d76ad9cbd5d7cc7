//! Backups, restores, restore drills and quorum recovery.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use testkit::machine::SHARED;

use super::membership;
use crate::api::{self, NODES};
use crate::invariants::Invariant;
use crate::model::{Backup, Host, Role, World};

pub fn save(world: &mut World) -> Result<()> {
    let host = world.pick(Host::is_serving)?;
    save_on(world, host, 30)
}

/// `percent`: the chance of an interruption.
pub fn save_on(world: &mut World, host: usize, percent: u32) -> Result<()> {
    let (file, with_volumes) = (format!("{SHARED}/{}.tar.gz", world.unique("backup")), world.chance(50));
    let line = format!("oxikube backup save {file}{}", if with_volumes { " --backup-volumes" } else { "" });
    world.interruptible(host, &line, percent)?.map_or_else(|| world.attempt(host, &format!("{line} --force")), Ok)?.required()?;
    let volume_files = if with_volumes { world.hosts[host].volume_files.clone() } else { Vec::new() };
    world.backups.push(Backup { file, node: world.hosts[host].name.clone(), cluster: world.cluster.clone(), volume_files });
    world.ensure_booted(host)
}

/// A restored node keeps the name that it has in the backup, so no worker may have that.
pub fn restorable(world: &World) -> Vec<Backup> {
    world.backups.iter().filter(|backup| !world.has(|host| host.role == Role::Worker && host.name == backup.node)).cloned().collect()
}

/// Restores production on one of its control planes, on a replacement at the same address, or at a new address.
pub fn restore(world: &mut World) -> Result<()> {
    let backup = world.choose(&restorable(world))?;
    let moves = world.chance(25) && world.has(|host| host.role == Role::Spare);
    let host = world.pick(|host| host.role == if moves { Role::Spare } else { Role::ControlPlane })?;
    supersede_others(world, host)?;
    if !moves && world.chance(25) {
        world.scrap(host)?;
    }
    // Pods that the backup does not have will be stopped.
    world.hosts.iter_mut().for_each(|host| host.pod = None);
    restore_on(world, host, &backup)?;
    (world.hosts[host].role, world.cluster) = (Role::ControlPlane, backup.cluster);
    world.reported_ready(host)?;
    delete_lost_nodes(world)?;
    world.all(|host| host.role == Role::Worker).into_iter().try_for_each(|worker| membership::rejoin(world, worker))
}

fn restore_on(world: &mut World, host: usize, backup: &Backup) -> Result<()> {
    let is_replaced = |file: &String| backup.volume_files.iter().any(|saved| Path::new(saved).parent() == Path::new(file).parent());
    world.hosts[host].volume_files.retain(|file| !is_replaced(file));
    world.hosts[host].was_restored = true;
    world.run_carelessly(host, &format!("oxikube backup restore {} --force", backup.file))?;
    world.hosts[host].volume_files.extend_from_slice(&backup.volume_files);
    world.hosts[host].name.clone_from(&backup.node);
    world.check_objects(host, &backup.cluster)?;
    world.check_hosts()
}

fn supersede_others(world: &mut World, survivor: usize) -> Result<()> {
    let successor = world.hosts[survivor].is_control_plane().then_some(survivor);
    for host in world.all(Host::is_control_plane).into_iter().filter(|host| *host != survivor) {
        world.power_off(host)?;
        world.hosts[host].role = Role::Superseded { successor };
    }
    Ok(())
}

fn delete_lost_nodes(world: &World) -> Result<()> {
    let nodes = world.eventually("listing the Nodes", || world.api()?.list(NODES))?;
    let mut lost = nodes.iter().map(api::name).filter(|name| !world.has(|host| host.is_node() && host.name == *name));
    lost.try_for_each(|name| membership::delete_node(world, name))
}

pub fn recover_quorum(world: &mut World) -> Result<()> {
    const LINE: &str = "oxikube recover-quorum";
    let host = world.pick(Host::is_serving)?;
    // The survivor keeps only what it has received, and a read proves that it has received everything.
    world.check_cluster()?;
    if world.all(Host::is_serving).len() > 1 {
        world.refused(host, LINE)?;
    }
    supersede_others(world, host)?;
    let outcome = match world.interruptible(host, LINE, 30)? {
        Some(outcome) => outcome,
        None => match world.attempt(host, LINE)? {
            repeated if !repeated.succeeded && repeated.text.contains("`oxikube up`") => world.attempt(host, "oxikube up")?,
            repeated => repeated,
        },
    };
    outcome.required()?;
    world.reported_ready(host)?;
    delete_lost_nodes(world)?;
    // One that was down may know none of the remaining addresses.
    world.all(|host| host.role == Role::Worker && !host.is_running).into_iter().try_for_each(|worker| membership::rejoin(world, worker))
}

/// Restores a backup on a spare machine while production runs.
pub fn drill(world: &mut World) -> Result<()> {
    let host = world.pick(|host| host.role == Role::Spare)?;
    let (backup, kept) = if world.chance(60) { scheduled_backup(world)? } else { (world.choose(&world.backups.clone())?, Vec::new()) };
    world.hosts[host].role = Role::Copy;
    restore_on(world, host, &backup)?;
    world.check_one_cluster()?;
    for path in kept {
        ensure!(path.exists(), "{}: the drill deleted production's {}", Invariant::Durable, path.display());
    }
    world.check_cluster()?;
    world.scrap(host)
}

/// Has production take scheduled backups on the file server for a while. Returns one, which carries that schedule, and the paths of all.
fn scheduled_backup(world: &mut World) -> Result<(Backup, Vec<PathBuf>)> {
    let (host, name) = (world.pick(Host::is_serving)?, world.unique("scheduled"));
    let directory = world.shared.join(&name);
    let list = || -> Result<Vec<PathBuf>> {
        Ok(fs::read_dir(&directory)?.flatten().map(|entry| entry.path()).filter(|path| path.extension() == Some("gz".as_ref())).collect())
    };
    world.run(host, &format!("oxikube up --backup-dir {SHARED}/{name} --backup-interval 4s --backup-retention 1"))?;
    world.eventually(&format!("{}: a scheduled backup is taken", Invariant::Ready), || list()?.pop().context("there is none"))?;
    world.start_with(host, "oxikube up --unset backup-interval")?;
    let kept = list()?;
    let file =
        Path::new(SHARED).join(kept.last().context("no scheduled backup is left")?.strip_prefix(world.shared)?).display().to_string();
    Ok((Backup { file, node: world.hosts[host].name.clone(), cluster: world.cluster.clone(), volume_files: Vec::new() }, kept))
}
