//! What kind's users do through Docker: run a command on a node, load images into it, and fetch its logs.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Seek;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use namespaces::Handle;

use crate::cluster::Cluster;
use crate::error::Error;
use crate::protocol::Request;
use crate::spec::Kind;
use crate::{engine, real, user};

impl Cluster {
    /// Of real nodes, also while they are stopped.
    pub fn node_names(&self) -> Result<Vec<String>> {
        let spec = self.record()?.spec;
        let Kind::Real(real) = spec.kind else { return Ok(Vec::new()) };
        Ok((0..spec.nodes as usize).map(|index| format!("{}-{}", self.name, real.node_name(index))).collect())
    }

    /// The name may omit the cluster's prefix.
    async fn running_node(&self, name: &str) -> Result<(usize, Handle)> {
        let (nodes, known) = (self.request(&Request::Status).await?.nodes, self.node_names()?.join(", "));
        ensure!(!nodes.is_empty(), Error::NeedsRealNodes(self.name.clone()));
        let index = nodes.iter().position(|node| node.name == name || node.name == format!("{}-{name}", self.name));
        let index = index.ok_or_else(|| Error::UnknownNode { name: name.to_owned(), known })?;
        Ok((index, nodes[index].handle().ok_or_else(|| Error::NodeStopped { cluster: self.name.clone(), node: name.to_owned() })?))
    }

    pub async fn exec(&self, node: &str, program: &OsStr) -> Result<Command> {
        Ok(real::exec(self.running_node(node).await?.1, program))
    }

    /// Loads an image of Docker or Podman into `nodes`, or into all if there are none.
    pub async fn load_image(&self, image: &str, nodes: &[String], progress: fn(&str)) -> Result<()> {
        let mut saving = engine::save(image).await?;
        progress(&format!("Loading image {image:?} ..."));
        self.load_archive(saving.stdout.take().context("no output")?.into_owned_fd()?.into(), nodes, progress).await?;
        ensure!(saving.wait().await?.success(), "cannot export image {image}");
        Ok(())
    }

    pub async fn load_archive(&self, mut archive: File, nodes: &[String], progress: fn(&str)) -> Result<()> {
        if nodes.is_empty() {
            return load(self.command(&["image", "load", "-"]).await?, archive, progress).await;
        }
        let nodes = futures::future::try_join_all(nodes.iter().map(|name| self.running_node(name))).await?;
        // A pipe can be read only once.
        let mut copy = tempfile::tempfile_in(&self.directory)?;
        std::io::copy(&mut archive, &mut copy).context("reading the archive")?;
        for (index, node) in nodes {
            copy.rewind()?;
            let command = real::command(node, &real::data_directory(self.record()?.id, index), &["image", "load", "--local", "-"]);
            load(command, copy.try_clone()?, progress).await?;
        }
        Ok(())
    }

    /// Also works on a cluster that is stopped or failed to start. The layout is that of `kind export logs`.
    pub fn export_logs(&self, directory: Option<PathBuf>) -> Result<PathBuf> {
        let temporary = || std::env::temp_dir().join(format!("{}-logs-{:016x}", self.name, rand::random::<u64>()));
        let directory = std::path::absolute(directory.unwrap_or_else(temporary))?;
        user::create_directories(&directory, 0o700)?;
        copy_tree(&self.log(), &directory.join("supervisor.log"))?;
        for (index, name) in self.node_names()?.iter().enumerate() {
            let (root, target) = (self.directory.join("nodes").join(name), directory.join(name));
            let data = real::inside(&root, real::data_directory(self.record()?.id, index));
            user::create_directories(&target, 0o755)?;
            copy_tree(&root.join("var/log"), &target)?;
            // One process is the kubelet and all other components.
            copy_tree(&data.join("oxikube.log"), &target.join("kubelet.log"))?;
            copy_tree(&data.join("containerd.log"), &target.join("containerd.log"))?;
        }
        Ok(directory)
    }
}

async fn load(command: Command, archive: File, progress: fn(&str)) -> Result<()> {
    let child = tokio::process::Command::from(command).stdin(archive).stdout(Stdio::piped()).spawn().context("cannot run nsenter")?;
    let output = child.wait_with_output().await?;
    String::from_utf8_lossy(&output.stdout).lines().for_each(progress);
    ensure!(output.status.success(), "failed to load image");
    Ok(())
}

/// Skips symbolic links, which on the host would lead out of the node, and logs that are removed meanwhile.
fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    let Ok(metadata) = from.symlink_metadata() else { return Ok(()) };
    if metadata.is_dir() {
        user::create_directories(to, 0o755)?;
        return fs::read_dir(from)
            .into_iter()
            .flatten()
            .flatten()
            .try_for_each(|entry| copy_tree(&entry.path(), &to.join(entry.file_name())));
    }
    let Some(Ok(mut source)) = metadata.is_file().then(|| File::options().read(true).custom_flags(libc::O_NOFOLLOW).open(from)) else {
        return Ok(());
    };
    let target = File::options().write(true).create(true).truncate(true).mode(0o600).custom_flags(libc::O_NOFOLLOW).open(to);
    target.and_then(|mut target| std::io::copy(&mut source, &mut target)).with_context(|| format!("cannot write {}", to.display()))?;
    user::give_to_user(to)
}
