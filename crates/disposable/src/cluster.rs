//! A cluster's directory. Its log file marks it as ours and is also its lock: the supervisor and the nodes inherit the locked file as their standard
//! error, so the lock is free exactly when all of them have exited.

use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use node_state::{Layout, layout};
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::name::Name;
use crate::spec::Spec;

pub const DIRECTORY_VARIABLE: &str = "OXIKUBE_CLUSTERS_DIR";
const ROOT_DIRECTORY: &str = "/var/lib/oxikube-clusters";
pub const LOG: &str = "oxikube-cluster.log";

/// Written before anything else is created, so that cleanup knows where to look.
#[derive(Serialize, Deserialize)]
pub struct Record {
    /// Names the nodes' cgroups.
    pub id: u64,
    pub created: jiff::Timestamp,
    pub spec: Spec,
    /// The kubeconfig that gets the context. A temporary cluster of `cluster run` has none.
    pub kubeconfig: Option<PathBuf>,
}

impl Record {
    pub fn is_temporary(&self) -> bool {
        self.kubeconfig.is_none()
    }
}

/// An empty file in the cluster's directory.
#[derive(Clone, Copy)]
pub enum Marker {
    /// It has not been ready yet.
    Incomplete,
    /// It was shut down on request, and did not crash.
    Stopped,
}

#[derive(Clone)]
pub struct Cluster {
    pub name: Name,
    pub(crate) directory: PathBuf,
}

/// Where this user's clusters are.
pub fn parent_directory() -> Result<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let of_user =
        || Some(variable("XDG_STATE_HOME").or_else(|| Some(std::env::home_dir()?.join(".local/state")))?.join("oxikube/clusters"));
    let path = variable(DIRECTORY_VARIABLE).or_else(|| if geteuid().is_root() { Some(ROOT_DIRECTORY.into()) } else { of_user() });
    Ok(std::path::absolute(path.with_context(|| format!("this user has no home directory. Set {DIRECTORY_VARIABLE}"))?)?)
}

pub fn create_directory(path: &Path, mode: u32) -> Result<()> {
    DirBuilder::new().recursive(true).mode(mode).create(path).with_context(|| format!("cannot create {}", path.display()))
}

impl Cluster {
    pub(crate) fn named(name: &Name) -> Result<Self> {
        Ok(Self { name: name.clone(), directory: parent_directory()?.join(name.to_string()) })
    }

    pub fn find(name: &Name) -> Result<Self> {
        Some(Self::named(name)?).filter(Self::exists).ok_or_else(|| Error::NotFound(name.clone()).into())
    }

    pub fn all() -> Result<Vec<Self>> {
        let parent = parent_directory()?;
        let entries = match fs::read_dir(&parent) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.with_context(|| format!("cannot read {}", parent.display()))?,
        };
        let mut names: Vec<Name> = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        names.sort();
        Ok(names.iter().filter_map(|name| Self::find(name).ok()).collect())
    }

    /// Another user's record is never trusted, as it names files to change.
    fn is_own_directory(&self) -> bool {
        self.directory.symlink_metadata().is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw())
    }

    fn exists(&self) -> bool {
        self.is_own_directory() && self.log().exists()
    }

    pub(crate) fn is_alive(&self) -> bool {
        File::open(self.log()).is_ok_and(|log| log.try_lock_shared().is_err())
    }

    pub(crate) fn not_running(&self) -> Error {
        let name = self.name.clone();
        if self.has(Marker::Stopped) { Error::Stopped { name } } else { Error::Crashed { name, log: self.log() } }
    }

    fn marker(&self, marker: Marker) -> PathBuf {
        self.directory.join(match marker {
            Marker::Incomplete => "incomplete",
            Marker::Stopped => "stopped",
        })
    }

    pub(crate) fn has(&self, marker: Marker) -> bool {
        self.marker(marker).exists()
    }

    pub(crate) fn mark(&self, marker: Marker) -> Result<()> {
        Ok(layout::write_private(&self.marker(marker), b"")?)
    }

    pub(crate) fn unmark(&self, marker: Marker) -> Result<()> {
        layout::remove(&self.marker(marker))?;
        Ok(File::open(&self.directory)?.sync_all()?)
    }

    /// Whether it has been ready before, so that a start resumes it.
    pub(crate) fn is_formed(&self) -> bool {
        self.kubeconfig().exists() && !self.has(Marker::Incomplete)
    }

    pub(crate) fn check_restartable(&self) -> Result<()> {
        let record = self.record()?;
        let obstacles = [
            (record.is_temporary(), "it belongs to `cluster run`"),
            (!self.is_formed(), "its creation has not finished"),
            (!record.spec.kind.is_real() && !self.layout().store().exists(), "an earlier release created it with its data in memory"),
        ];
        match obstacles.into_iter().find(|(applies, _)| *applies) {
            Some((_, reason)) => bail!(Error::NotRestartable { name: self.name.clone(), reason }),
            None => Ok(()),
        }
    }

    pub fn check_name_is_free(&self) -> Result<(), Error> {
        match self.exists() {
            true if self.is_alive() => Err(Error::Exists { name: self.name.clone() }),
            true => Err(self.not_running()),
            false => Ok(()),
        }
    }

    /// Creates the directory, and returns the locked log.
    pub(crate) fn claim(&self, record: &Record) -> Result<File> {
        create_directory(&self.directory, 0o700).with_context(|| format!("set {DIRECTORY_VARIABLE} to a writable directory"))?;
        if !self.is_own_directory() || fs::read_dir(&self.directory)?.next().is_some() {
            self.check_name_is_free()?;
            bail!(Error::ForeignDirectory(self.directory.clone()));
        }
        fs::set_permissions(&self.directory, fs::Permissions::from_mode(0o700))?;
        let log = match File::options().append(true).create_new(true).mode(0o600).open(self.log()) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => bail!(Error::Exists { name: self.name.clone() }),
            log => log.with_context(|| format!("cannot create {}", self.log().display()))?,
        };
        log.lock()?;
        // Becomes durable with the record, which syncs the directory.
        File::create(self.marker(Marker::Incomplete))?;
        self.write_record(record)?;
        Ok(log)
    }

    pub(crate) fn write_record(&self, record: &Record) -> Result<()> {
        layout::write_json(&self.record_file(), record)
    }

    pub(crate) fn record(&self) -> Result<Record> {
        layout::read_json(&self.record_file())?.ok_or_else(|| self.not_running().into())
    }

    pub fn context(&self) -> String {
        self.record().ok().and_then(|record| record.spec.context).unwrap_or_else(|| format!("oxikube-{}", self.name))
    }

    /// Has only this cluster's context.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.layout().admin_conf()
    }

    /// The files of a simulated control plane. A real cluster has only its kubeconfig there.
    pub(crate) fn layout(&self) -> Layout {
        Layout { data: self.directory.join("data"), run: self.directory.join("run"), config: self.directory.join("config") }
    }

    /// The root directory of a real node, whose name is without the cluster's prefix.
    pub(crate) fn node_root(&self, node: &str) -> PathBuf {
        self.directory.join("nodes").join(format!("{}-{node}", self.name))
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.directory.join(LOG)
    }

    pub(crate) fn pid_file(&self) -> PathBuf {
        self.directory.join("supervisor.pid")
    }

    fn record_file(&self) -> PathBuf {
        self.directory.join("cluster.json")
    }

    /// A path to `name` that fits the 108 bytes of a socket address. It is valid while the returned file is open.
    pub(crate) fn socket(&self, name: &str) -> Result<(PathBuf, File)> {
        let directory = File::open(&self.directory)?;
        Ok((format!("/proc/self/fd/{}/{name}", directory.as_raw_fd()).into(), directory))
    }
}
