//! The user namespace: the user is its root, and their subordinate IDs are all other users.

#![allow(unsafe_code, reason = "unshare")]

use std::fs;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use rustix::process::{getgid, getuid};

/// Images use IDs up to `nobody`.
const MIN_IDS: u32 = 65535;
const FILES: [&str; 2] = ["/etc/subuid", "/etc/subgid"];
/// Each with the value that forbids user namespaces, and one that allows them.
const SWITCHES: [(&str, &str, &str); 3] = [
    ("user.max_user_namespaces", "0", "15000"),
    ("kernel.unprivileged_userns_clone", "0", "1"),
    ("kernel.apparmor_restrict_unprivileged_userns", "1", "0"),
];

fn user_name() -> String {
    Command::new("id").arg("-un").output().map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default()
}

/// The first ID and the count.
fn range(text: &str, name: &str, uid: u32) -> Option<(u32, u32)> {
    text.lines().find_map(|line| {
        let [owner, first, count] = line.trim().split(':').collect::<Vec<_>>()[..] else { return None };
        let (first, count) = (first.parse().ok()?, count.parse().ok()?);
        ((owner == name || owner.parse() == Ok(uid)) && count >= MIN_IDS).then_some((first, count))
    })
}

fn ranges() -> [Option<(u32, u32)>; 2] {
    let name = user_name();
    FILES.map(|file| range(&fs::read_to_string(file).ok()?, &name, getuid().as_raw()))
}

/// What the host lacks, each with its fix.
pub fn missing() -> Vec<String> {
    let read = |path: String| fs::read_to_string(path).unwrap_or_default().trim().to_owned();
    // An AppArmor profile can exempt this binary.
    let has_profile = read("/proc/self/attr/current".into()).ends_with(')');
    let switches = SWITCHES.into_iter().filter(|(name, ..)| !(has_profile && name.contains("apparmor")));
    let closed = switches.filter(|(name, forbids, _)| read(format!("/proc/sys/{}", name.replace('.', "/"))) == *forbids);
    let mut missing: Vec<String> = closed.map(|(name, _, allows)| format!("user namespaces: sudo sysctl {name}={allows}")).collect();
    if ["newuidmap", "newgidmap"].iter().any(|program| host::programs::find(program).is_none()) {
        missing.push("newuidmap and newgidmap: install the package uidmap, or shadow-utils".into());
    }
    if ranges().contains(&None) {
        let fix = format!("sudo usermod --add-subuids 1000000-1065535 --add-subgids 1000000-1065535 {}", user_name());
        missing.push(format!("subordinate IDs in {}, in an unused range: {fix}", FILES.join(" and ")));
    }
    missing
}

/// Also gives the process its own mount and cgroup namespaces. It must have one thread.
pub fn become_root() -> Result<()> {
    let [Some(users), Some(groups)] = ranges() else { anyhow::bail!("this user has no subordinate IDs in {}", FILES.join(" and ")) };
    let map = |own: u32, (first, count): (u32, u32)| format!("{} 0 {own} 1 1 {first} {count}", std::process::id());
    // The setuid helpers must run outside the namespace, and after it exists.
    let script = format!("read -r never; newuidmap {} && newgidmap {}", map(getuid().as_raw(), users), map(getgid().as_raw(), groups));
    let mut mapper = Command::new("sh").args(["-c", &script]).stdin(Stdio::piped()).spawn().context("cannot run sh")?;
    // SAFETY: these flags do not affect file descriptors or memory.
    let result = unsafe { libc::unshare(libc::CLONE_NEWUSER | libc::CLONE_NEWNS | libc::CLONE_NEWCGROUP) };
    ensure!(result == 0, "cannot create a user namespace: {}. Run this command with sudo", std::io::Error::last_os_error());
    ensure!(mapper.wait()?.success(), "cannot map the subordinate IDs");
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_large_enough_range_is_found_by_name_or_id() {
        let text = "junk\nann:1:10\nann:100000:65536\n7:200000:65536\n";
        let found = [("ann", 1), ("bob", 7), ("an", 1)].map(|(name, uid)| super::range(text, name, uid));
        assert_eq!(found, [Some((100_000, 65536)), Some((200_000, 65536)), None]);
    }
}
