//! Adds a cluster's context to the user's kubeconfig and removes it, with kind's choice of file and kubectl's lock.

use std::fs::File;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, lchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use pki::Kubeconfig;

use crate::cluster::{Cluster, create_directory};
use crate::error::Error;
use crate::node_files::is_node_file;
use crate::progress::report;
use crate::user::{SUDO_USER, create_directories, give_to_user};

const LOCK_ATTEMPTS: usize = 1000;
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// The kubeconfig that gets a cluster's context. It is never a node's own.
#[derive(Debug, PartialEq)]
pub struct Destination {
    pub path: PathBuf,
    /// A node's kubeconfig, from which kubectl still takes its current context.
    pub shadowed_by: Option<PathBuf>,
}

impl Destination {
    /// `flag`, or the first existing file of `$KUBECONFIG`, or its last entry, or `~/.kube/config`.
    pub fn find(flag: Option<PathBuf>) -> Result<Self> {
        if let Some(path) = flag {
            ensure!(!is_node_file(&path), Error::NodeKubeconfig(path));
            return Ok(Self { path, shadowed_by: None });
        }
        let variable = crate::sudo::kubeconfig_variable();
        let listed: Vec<PathBuf> = std::env::split_paths(&variable).filter_map(|path| std::path::absolute(path).ok()).collect();
        let home =
            SUDO_USER.as_ref().map(|user| user.home.clone()).or_else(std::env::home_dir).and_then(|home| std::path::absolute(home).ok());
        Self::choose(&listed, home.as_deref()).context("this user has no home directory for a kubeconfig. Pass --kubeconfig")
    }

    fn choose(listed: &[PathBuf], home: Option<&Path>) -> Option<Self> {
        // The second is for users whose ~/.kube/config is a link to admin.conf.
        let in_home = home.into_iter().flat_map(|home| [".kube/config", ".kube/disposable.conf"].map(|name| home.join(name)));
        let candidates: Vec<PathBuf> = listed.iter().filter(|path| path.exists()).chain(listed.last()).cloned().chain(in_home).collect();
        let path = candidates.iter().find(|path| !is_node_file(path))?.clone();
        Some(Self { shadowed_by: candidates.into_iter().next().filter(|first| *first != path), path })
    }

    pub fn warning(&self) -> Option<String> {
        let (skipped, path) = (self.shadowed_by.as_ref()?.display(), self.path.display().to_string());
        Some(format!(
            "Warning: {skipped} belongs to a node and was not changed, so kubectl still uses that node's cluster.\n\
             The new context is in {path}. To use it: export KUBECONFIG='{}'",
            path.replace('\'', r"'\''")
        ))
    }
}

/// Writes the cluster's own kubeconfig: the credentials of `admin`, for the API server at `address` of the host.
pub fn publish(cluster: &Cluster, admin: &Path, address: SocketAddr) -> Result<String> {
    let (mut config, name, server) = (read(admin)?, cluster.context(), format!("https://{address}"));
    let ([entry], [user], [context]) = (&mut config.clusters[..], &mut config.users[..], &mut config.contexts[..]) else {
        bail!("{} does not have exactly one context", admin.display())
    };
    entry.cluster.server.clone_from(&server);
    for field in [&mut entry.name, &mut user.name, &mut context.name, &mut context.context.cluster, &mut context.context.user] {
        field.clone_from(&name);
    }
    config.current_context = name;
    create_directory(&cluster.layout().config, 0o700)?;
    config.write(&cluster.kubeconfig())?;
    Ok(server)
}

/// Where the API was served last.
pub fn published_address(cluster: &Cluster) -> Option<SocketAddr> {
    read(&cluster.kubeconfig()).ok()?.current()?.0.server.strip_prefix("https://")?.parse().ok()
}

pub fn has_context(path: &Path, context: &str) -> Result<bool> {
    let config = read(path).context("fix the kubeconfig, or name another with --kubeconfig")?;
    Ok(config.contexts.iter().any(|entry| entry.name == context))
}

pub fn add(path: &Path, cluster: &Cluster) -> Result<()> {
    merge(path, read(&cluster.kubeconfig())?)
}

pub fn merge(path: &Path, own: Kubeconfig) -> Result<()> {
    path.parent().iter().try_for_each(|directory| create_directories(directory, 0o700))?;
    edit(path, |config| config.merge(own))
}

/// False if the entries were never added, or belong to another cluster by now.
fn has_entries(path: &Path, cluster: &Cluster) -> Result<bool> {
    let name = cluster.context();
    let ca = |config: Kubeconfig| config.clusters.into_iter().find(|entry| entry.name == name)?.cluster.certificate_authority_data;
    let own = ca(read(&cluster.kubeconfig())?);
    Ok(own.is_some() && own == ca(read(path)?))
}

/// After a restart, which may change the port and renew the certificate. Keeps the current context and its namespace.
pub fn refresh(path: &Path, cluster: &Cluster) -> Result<()> {
    if is_node_file(path) || !has_entries(path, cluster)? {
        return Ok(());
    }
    let own = Kubeconfig { contexts: Vec::new(), current_context: String::new(), ..read(&cluster.kubeconfig())? };
    edit(path, |config| config.merge(own))
}

/// Does not select another context: the next command would silently run against that cluster.
pub fn remove(path: &Path, cluster: &Cluster) -> Result<()> {
    if !has_entries(path, cluster)? {
        return Ok(());
    }
    let name = cluster.context();
    edit(path, |config| {
        config.clusters.retain(|entry| entry.name != name);
        config.users.retain(|entry| entry.name != name);
        config.contexts.retain(|entry| entry.name != name);
        if config.current_context == name {
            // 0.3.0 added contexts to a node's kubeconfig too. The node needs its own back.
            let original = config.contexts.first().filter(|_| is_node_file(path));
            config.current_context = original.map(|entry| entry.name.clone()).unwrap_or_default();
        }
    })
}

fn read(path: &Path) -> Result<Kubeconfig> {
    // Writing replaces the file, which must not happen to /dev/null.
    ensure!(path.is_file() || !path.exists(), "{} is not a regular file", path.display());
    let Some(text) = pki::files::read(path)?.filter(|text| !text.trim().is_empty()) else { return Ok(Kubeconfig::default()) };
    Kubeconfig::from_yaml(&text).with_context(|| path.display().to_string())
}

/// Keeps the file's owner and a symbolic link to it. The mode becomes 0600, as the file holds an administrator's key.
fn edit(path: &Path, change: impl FnOnce(&mut Kubeconfig)) -> Result<()> {
    let _lock = Lock::acquire(path.with_added_extension("lock"))?;
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let (mut config, previous) = (read(&path)?, path.metadata());
    change(&mut config);
    config.write(&path)?;
    match previous {
        Ok(previous) if rustix::process::geteuid().is_root() => Ok(lchown(&path, Some(previous.uid()), Some(previous.gid()))?),
        _ => give_to_user(&path),
    }
}

struct Lock(PathBuf);

impl Lock {
    fn acquire(path: PathBuf) -> Result<Self> {
        for _ in 0..LOCK_ATTEMPTS {
            match File::options().write(true).create_new(true).mode(0o600).open(&path) {
                Ok(_) => return Ok(Self(path)),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => std::thread::sleep(LOCK_PAUSE),
                Err(error) => bail!("cannot create {}: {error}. Name a writable file with --kubeconfig", path.display()),
            }
        }
        bail!(Error::KubeconfigLocked(path))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.0) {
            report(&format!("Warning: cannot remove {}: {error}", self.0.display()));
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn cluster(root: &Path, ca: &str) -> Cluster {
        let (cluster, admin) = (Cluster { name: "dev".parse().unwrap(), directory: root.join(ca) }, root.join("admin"));
        Kubeconfig::with_certificate("kubernetes", "", ca, "admin", "certificate", "key").write(&admin).unwrap();
        publish(&cluster, &admin, ([127, 0, 0, 1], 1).into()).unwrap();
        cluster
    }

    #[test]
    fn other_entries_and_a_symbolic_link_are_preserved() {
        let root = tempfile::tempdir().unwrap();
        let (file, link, own) = (root.path().join("file"), root.path().join("link"), cluster(root.path(), "own"));
        let text = "clusters: null\nusers:\n- name: u\n  user: {exec: {command: c, args: ['yes', '007', '1e3'], env: null}}\n";
        std::fs::write(&file, text).unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        add(&link, &own).unwrap();
        assert!(has_context(&link, "oxikube-dev").unwrap());
        remove(&link, &cluster(root.path(), "namesake")).unwrap();
        assert_eq!(read(&file).unwrap().current().unwrap().0.server, "https://127.0.0.1:1");
        remove(&link, &own).unwrap();
        let left = yaml::value(&std::fs::read_to_string(&file).unwrap()).unwrap();
        assert_eq!(left["users"], yaml::value(text).unwrap()["users"]);
        assert!(link.is_symlink() && left["current-context"] == "" && !has_context(&link, "oxikube-dev").unwrap());
    }

    #[test]
    fn a_kubeconfig_of_a_node_is_skipped_and_repaired() {
        let root = tempfile::tempdir().unwrap();
        let [admin, other, config, spare] =
            ["node/admin.conf", "other", ".kube/config", ".kube/disposable.conf"].map(|name| root.path().join(name));
        ["node/pki", ".kube"].iter().for_each(|name| create_directory(&root.path().join(name), 0o700).unwrap());
        Kubeconfig::with_certificate("kubernetes", "https://node", "ca", "admin", "certificate", "key").write(&admin).unwrap();
        let check = |listed: &[&PathBuf], path: &PathBuf, skipped: Option<&PathBuf>| {
            let found = Destination::choose(&listed.iter().copied().cloned().collect::<Vec<_>>(), Some(root.path()));
            assert_eq!(found, Some(Destination { path: path.clone(), shadowed_by: skipped.cloned() }));
        };
        check(&[], &config, None);
        check(&[&other], &other, None);
        check(&[&admin], &config, Some(&admin));
        check(&[&admin, &other], &other, Some(&admin));
        std::os::unix::fs::symlink(&admin, &config).unwrap();
        check(&[], &spare, Some(&config));
        assert!(Destination::find(Some(config)).is_err());

        let own = cluster(root.path(), "own");
        add(&admin, &own).and_then(|()| remove(&admin, &own)).unwrap();
        assert_eq!(read(&admin).unwrap().current().unwrap().0.server, "https://node");
    }
}
