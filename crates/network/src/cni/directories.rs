//! The folders in which a container runtime looks for network plugins and their configuration: what is ours in them. Must never change a file of others.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The name of our configuration file; runtimes take the first of the folder.
pub const CONFLIST: &str = "10-oxikube.conflist";
pub const PLUGIN: &str = "oxikube";
/// The plugin's names: its own, and that of the one that runtimes call for each pod's `lo`.
const NAMES: [&str; 2] = [PLUGIN, "loopback"];

/// Where distributions keep the plugins that other networks have in common.
const COMMON: [&str; 2] = ["/usr/lib/cni", "/usr/libexec/cni"];
/// By this line what was lent is known again.
const LENT: &str = "# Lent by oxikube, which takes it away again.";

/// Puts the plugin under its names into a plugin folder, as links to `executable`. An existing file that is not such a link
/// stays: another `loopback` is as good as ours.
pub fn install(bin_dir: &Path, executable: &Path) -> io::Result<Vec<PathBuf>> {
    std::fs::create_dir_all(bin_dir)?;
    let mut made = Vec::new();
    // `loopback` first: it is recognized by the previous target of the other link.
    for name in NAMES.into_iter().rev() {
        let path = bin_dir.join(name);
        match std::fs::read_link(&path) {
            Ok(target) if target == executable => continue,
            Ok(target) if name == "loopback" && !is_own_binary(&target, bin_dir, executable) => continue,
            Ok(_) => std::fs::remove_file(&path)?,
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(_) if name == "loopback" => continue,
            Err(_) => std::fs::remove_file(&path)?,
        }
        std::os::unix::fs::symlink(executable, &path)?;
        made.push(path);
    }
    Ok(made)
}

/// The previous binary may have had another path and another name.
fn is_own_binary(target: &Path, bin_dir: &Path, executable: &Path) -> bool {
    target.file_name() == executable.file_name() || std::fs::read_link(bin_dir.join(NAMES[0])).is_ok_and(|previous| previous == target)
}

/// Takes away what `install` and the agent put into the folders of a runtime that stays.
pub fn remove(bin_dir: &Path, conf_dir: &Path, executable: &Path) -> io::Result<Vec<PathBuf>> {
    let is_ours = |path: &PathBuf| std::fs::read_link(path).is_ok_and(|target| is_own_binary(&target, bin_dir, executable));
    let links = NAMES.iter().rev().map(|name| bin_dir.join(name)).filter(is_ours);
    let mut gone = Vec::new();
    for path in links.chain([conf_dir.join(CONFLIST)]) {
        match std::fs::remove_file(&path) {
            Ok(()) => gone.push(path),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
        }
    }
    Ok(gone)
}

/// Makes the machine's common plugins and `loopback` callable in the folder of another network, which calls them and does not bring them. What is there already stays.
/// They are scripts, not links: to an installer in a container a link would lead nowhere.
pub fn lend(bin_dir: &Path, executable: &Path) -> io::Result<()> {
    std::fs::create_dir_all(bin_dir)?;
    let mut plugins = BTreeMap::from([(OsString::from("loopback"), executable.to_owned())]);
    let common = COMMON.iter().filter_map(|folder| std::fs::read_dir(folder).ok()).flatten().flatten();
    plugins.extend(common.map(|entry| (entry.file_name(), entry.path())));
    for (name, program) in plugins {
        let path = bin_dir.join(name);
        // A power cut can leave a new script empty.
        if !path.metadata().is_ok_and(|file| file.len() > 0) || is_lent(&path) {
            wrap(&path, &program)?;
        }
    }
    Ok(())
}

/// Writes a script that runs `program`, and that [`take_back`] removes. The rename is safe for a concurrent call, and follows no symlink.
pub fn wrap(path: &Path, program: &Path) -> io::Result<()> {
    let script = format!("#!/bin/sh\n{LENT}\nexec '{}' \"$@\"\n", program.to_string_lossy().replace('\'', r"'\''"));
    if is_lent(path) && std::fs::read(path)? == script.as_bytes() {
        return Ok(());
    }
    let new = path.with_file_name(".oxikube.new");
    std::fs::OpenOptions::new().create(true).truncate(true).write(true).mode(0o755).open(&new)?.write_all(script.as_bytes())?;
    std::fs::rename(new, path)
}

pub fn is_lent(path: &Path) -> bool {
    let mut start = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(100).read_to_end(&mut start));
    read.is_ok() && String::from_utf8_lossy(&start).contains(LENT)
}

pub fn take_back(bin_dir: &Path) -> io::Result<()> {
    let entries = match std::fs::read_dir(bin_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    let mut lent: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).filter(|path| is_lent(path)).collect();
    // Our own plugin marks the directory until the others are gone.
    lent.sort_by_key(|path| path.ends_with(PLUGIN));
    lent.into_iter().try_for_each(std::fs::remove_file)
}

/// The pod networks of others that the folder has, in the order in which runtimes take them. Source: libcni, `ConfFiles`. That of `lo` alone, which CRI-O and
/// many guides put there, is none.
pub fn others(conf_dir: &Path) -> io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(conf_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    let is_network = |name: &String| [".conf", ".conflist", ".json"].iter().any(|end| name.ends_with(end)) && !name.contains("loopback");
    let mut names: Vec<String> = names.filter(|name| is_network(name) && name != CONFLIST).collect();
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn installing_leaves_a_foreign_loopback() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("loopback"), "another").unwrap();
        let made = install(dir.path(), Path::new("/usr/bin/oxikube")).unwrap();
        assert_eq!(made, [dir.path().join("oxikube")]);
        assert_eq!(install(dir.path(), Path::new("/usr/bin/oxikube")).unwrap(), [] as [PathBuf; 0]);
    }

    #[test]
    fn links_follow_a_renamed_binary() {
        let dir = tempfile::tempdir().unwrap();
        for binary in ["/opt/oxikube-1", "/usr/bin/oxikube"].map(Path::new) {
            install(dir.path(), binary).unwrap();
            assert_eq!(NAMES.map(|name| std::fs::read_link(dir.path().join(name)).unwrap()), [binary; 2]);
        }
        assert_eq!(remove(dir.path(), dir.path(), Path::new("/opt/oxikube-3")).unwrap().len(), 2);
    }

    #[test]
    fn removing_takes_only_what_is_ours() {
        let dir = tempfile::tempdir().unwrap();
        let place = dir.path();
        for name in ["bridge", "loopback", "10-oxikube.conflist", "87-podman-bridge.conflist"] {
            std::fs::write(place.join(name), "").unwrap();
        }
        install(place, Path::new("/old/oxikube")).unwrap();
        let gone = remove(place, place, Path::new("/usr/bin/oxikube")).unwrap();
        assert_eq!(gone, [place.join("oxikube"), place.join("10-oxikube.conflist")]);
        assert_eq!(remove(place, place, Path::new("/usr/bin/oxikube")).unwrap(), [] as [PathBuf; 0]);
        assert!(["bridge", "loopback", "87-podman-bridge.conflist"].iter().all(|name| place.join(name).exists()));
    }

    #[test]
    fn what_is_lent_comes_back_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let names = || {
            let mut names: Vec<_> = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
            names.sort();
            names
        };
        std::fs::write(dir.path().join("calico"), "theirs").unwrap();
        let gone = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(gone.path().join("oxikube"), dir.path().join("loopback")).unwrap();
        lend(dir.path(), Path::new("/old")).unwrap();
        lend(dir.path(), Path::new("/bin/true")).unwrap();
        assert!(names().contains(&"loopback".into()) && !gone.path().join("oxikube").exists());
        assert!(std::process::Command::new(dir.path().join("loopback")).status().unwrap().success());
        // Its installer has replaced one.
        std::fs::write(dir.path().join("loopback"), "theirs").unwrap();
        lend(dir.path(), Path::new("/bin/true")).unwrap();
        take_back(dir.path()).unwrap();
        assert_eq!(names(), ["calico", "loopback"]);
        take_back(&dir.path().join("none")).unwrap();
    }

    #[test]
    fn configurations_of_others_in_their_order() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["87-podman-bridge.conflist", "10-flannel.conflist", "10-oxikube.conflist", "README", "99-loopback.conf", ".x.new"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        assert_eq!(others(dir.path()).unwrap(), ["10-flannel.conflist", "87-podman-bridge.conflist"]);
        assert_eq!(others(&dir.path().join("none")).unwrap(), [] as [String; 0]);
    }
}
