//! The table of what the operator does, and the loop that draws from it.

mod backups;
mod maintenance;
mod membership;
mod mishaps;
mod settings;

use anyhow::{Context, Result};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::model::{Encryption, Host, Role, World};

/// Name, weight, precondition, action. Steps with a rare precondition weigh more.
type Step = (&'static str, u32, fn(&World) -> bool, fn(&mut World) -> Result<()>);

const STEPS: &[Step] = &[
    ("join", 8, has_spare, membership::join_any),
    ("leave", 5, |world| world.has_quorum(), membership::leave),
    ("down", 4, |world| world.has(|host| host.is_running), membership::stop),
    ("up", 15, |world| world.has(|host| host.is_node() && !host.is_running), membership::start),
    ("delete data", 3, |world| !membership::removable(world).is_empty(), membership::delete_data),
    ("reconfigure", 4, |world| world.has_quorum(), settings::reconfigure),
    ("misconfigure", 5, |world| world.has_quorum(), settings::misconfigure),
    ("unapplied edit", 5, |world| world.has_quorum(), settings::unapplied_edit),
    ("half-written add-on", 2, |world| world.has_quorum(), settings::half_written_addon),
    ("backup", 3, |world| world.has_quorum(), backups::save),
    ("restore", 7, |world| !backups::restorable(world).is_empty(), backups::restore),
    ("restore drill", 3, has_spare, backups::drill),
    ("recover quorum", 12, |world| world.all(Host::is_control_plane).len() > 1 && world.has(Host::is_serving), backups::recover_quorum),
    ("old members return", 50, |world| world.has_quorum() && world.has(mishaps::is_superseded), mishaps::old_members_return),
    ("rotate CA", 4, |world| world.all_control_planes_run(), maintenance::rotate_ca),
    ("rotate keys", 5, |world| world.has_quorum() && world.cluster.encryption == Encryption::Managed, maintenance::rotate_keys),
    ("rollback and upgrade", 5, |world| world.has_quorum(), maintenance::roll_back),
    ("cluster create", 3, |world| world.has_quorum(), mishaps::cluster_create),
    ("typos", 7, |_| true, mishaps::typos),
    ("cloned disk", 5, has_spare, mishaps::clone_disk),
    ("clock jump", 5, |world| world.has_quorum(), mishaps::clock_jump),
];

fn has_spare(world: &World) -> bool {
    world.has_quorum() && world.has(|host| host.role == Role::Spare)
}

/// Returns the names of the steps that were drawn.
pub fn play(world: &mut World, seed: u64) -> Result<Vec<&'static str>> {
    perform(world, "setup", set_up)?;
    let mut names = Vec::new();
    for number in 1..=world.options.steps {
        // Timing decides how many numbers a step draws, which must not change the later steps.
        world.rng = StdRng::seed_from_u64(seed ^ (number << 48));
        let possible: Vec<_> = STEPS.iter().filter(|(_, _, is_possible, _)| is_possible(world)).collect();
        let (name, _, _, action) = possible.choose_weighted(&mut world.rng, |(_, weight, ..)| *weight)?;
        perform(world, &format!("step {number} ({name})"), *action)?;
        names.push(*name);
    }
    // Without quorum, the objects have not been checked.
    if !world.has_quorum() {
        perform(world, "final start", membership::start)?;
    }
    Ok(names)
}

fn perform(world: &mut World, title: &str, action: fn(&mut World) -> Result<()>) -> Result<()> {
    let describe =
        |host: &Host| format!("{} {:?}{}", host.label, host.role, if host.is_node() && !host.is_running { " (down)" } else { "" });
    world.trace.note(format!(
        "=== {title} at {:.0}: {}",
        base::clock::now(),
        world.hosts.iter().map(describe).collect::<Vec<_>>().join(", ")
    ));
    action(world).and_then(|()| world.check_cluster()).and_then(|()| world.use_cluster()).with_context(|| title.to_owned())
}

/// Creates the cluster, sometimes with the older release, which it then upgrades. That release gets no rough treatment: its faults are known.
fn set_up(world: &mut World) -> Result<()> {
    use Role::{ControlPlane, Worker};
    let shapes: [&[Role]; 7] =
        [&[], &[Worker], &[Worker], &[Worker], &[ControlPlane], &[ControlPlane, ControlPlane], &[ControlPlane, ControlPlane, Worker]];
    let others: Vec<_> = world.choose(&shapes)?.iter().take(world.hosts.len() - 1).collect();
    let starts_older = world.chance(25);
    let older = world.options.older.as_ref().filter(|_| starts_older);
    for (host, older) in (0..=others.len()).filter_map(|host| Some((host, older?))) {
        world.note(host, "install the older release");
        world.hosts[host].machine.install(older)?;
    }
    let line = format!("oxikube up{}", settings::choose_encryption(world, 0)?);
    if older.is_some() { world.run(0, &line) } else { world.run_carelessly(0, &line) }?;
    world.hosts[0].role = ControlPlane;
    world.reported_ready(0)?;
    for role in others {
        let host = world.all(|host| host.role == Role::Spare)[0];
        membership::join(world, host, *role, if older.is_some() { 0 } else { 15 })?;
    }
    world.use_cluster()?;
    backups::save_on(world, 0, 0)?;
    world.all(|host| host.is_running && older.is_some()).into_iter().try_for_each(|host| maintenance::upgrade(world, host))
}
