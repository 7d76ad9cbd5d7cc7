//! Rotations, upgrades and rollbacks.

use anyhow::Result;

use super::membership;
use crate::model::{Host, Role, World};

pub fn rotate_ca(world: &mut World) -> Result<()> {
    let absent = world.all(|host| host.role == Role::Worker && !host.is_running);
    world.cluster.is_rotating = world.chance(25) && !world.cluster.is_rotating && absent.is_empty();
    let mut line = format!("oxikube certificate rotate-ca{}", if world.cluster.is_rotating { " --keep-old-ca" } else { "" });
    line.extend(absent.iter().map(|host| format!(" --skip-node {}", world.hosts[*host].name)));
    rotate(world, &line)?;
    absent.into_iter().try_for_each(|host| membership::rejoin(world, host))
}

pub fn rotate_keys(world: &mut World) -> Result<()> {
    rotate(world, "oxikube secrets-encrypt rotate-keys")
}

/// After an interruption the cluster must work, and any control plane can resume.
fn rotate(world: &mut World, line: &str) -> Result<()> {
    let (first, second) = (world.pick(Host::is_serving)?, world.pick(Host::is_serving)?);
    if let Some(outcome) = world.interruptible(first, line, 40)? {
        return outcome.required().map(drop);
    }
    world.ensure_booted(first)?;
    world.check_cluster()?;
    world.run(second, line).map(drop)
}

pub fn upgrade(world: &mut World, host: usize) -> Result<()> {
    world.note(host, "install the current release");
    world.hosts[host].machine.install(&world.options.binary)?;
    let outcome = world.interruptible(host, "oxikube up", 30)?;
    // Only a running daemon's binary can be kept.
    world.hosts[host].can_roll_back = world.hosts[host].is_running;
    outcome.map_or_else(|| world.attempt(host, "oxikube up"), Ok)?.required()?;
    world.reported_ready(host)
}

/// Takes one node back to the older release, uses the mixed cluster, and upgrades the node again.
pub fn roll_back(world: &mut World) -> Result<()> {
    let host = world.pick(|host| host.is_running)?;
    let rolls_back = world.hosts[host].can_roll_back;
    if rolls_back {
        // Repeating it could swap the binaries back.
        world.interruptible(host, "oxikube rollback", 30)?.map_or_else(|| world.attempt(host, "oxikube up"), Ok)?.required()?;
    } else {
        world.note(host, "install the older release");
        world.hosts[host].machine.install(world.options.older.as_ref().unwrap_or(&world.options.binary))?;
        world.run(host, "oxikube up")?;
    }
    world.reported_ready(host)?;
    world.check_cluster()?;
    world.use_cluster()?;
    if rolls_back || world.chance(50) {
        return upgrade(world, host);
    }
    world.run(host, "oxikube rollback")?;
    world.hosts[host].can_roll_back = true;
    world.reported_ready(host)
}
