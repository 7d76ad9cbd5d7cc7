//! Living on a container runtime that belongs to others (`--container-runtime-endpoint`): gives it our pod network and the examples' images, says so, and takes
//! them away again. Must never change a file of others, nor take a pod network from pods that use it.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use network::cni::directories;
use node_runtime::image;
use node_runtime::runtime::Runtime;
use node_state::layout::{Layout, NetworkFolders};
use node_state::{Installation, notes};
use serde::{Deserialize, Serialize};

/// What we put on a runtime, for whoever takes it away.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Left {
    socket: PathBuf,
    /// `None`: the pods use the network that the runtime had.
    network: Option<NetworkFolders>,
    images: Vec<String>,
}

/// Prepares the runtime for our pods. Returns the folder for the pod network's configuration; `None` if others bring it.
pub async fn settle(node: &Installation, executable: &Path) -> Result<Option<PathBuf>> {
    let layout = node.layout.clone();
    let socket = node.runtime_socket();
    let before = match read(&layout)? {
        Some(former) if former.socket != socket => {
            move_out(&layout, &former, executable).await?;
            None
        }
        before => before,
    };
    let runtime = Runtime::connect(&socket).await?;
    let folders = runtime.network_folders().await?;
    let others = directories::others(&folders.config).with_context(|| format!("reading {}", folders.config.display()))?;
    let settled = before.as_ref().is_some_and(|before| before.network.as_ref() == Some(&folders));
    let in_use = !settled && runtime.others_pods(&layout.kubelet()).await? > 0;
    let theirs = folders.only.as_ref().or_else(|| kept(&others, in_use));
    let is_ours = theirs.is_none() && !node.config.has_external_cni();
    if let Some(former) = before.as_ref().and_then(|before| before.network.as_ref()).filter(|_| !is_ours || !settled) {
        take_network(former, executable)?;
    }
    let network = is_ours.then(|| folders.clone());
    let mut left = Left { socket, network, images: before.map(|before| before.images).unwrap_or_default() };
    // Written down first: what is half done when the power fails is found again.
    write(&layout, &left)?;
    match theirs {
        _ if node.config.has_external_cni() => {}
        Some(theirs) => notes::tell(&layout, &uses(theirs, &folders.config)),
        None => give_network(&layout, &folders, others.first(), executable)?,
    }
    left.images.extend(give_images(&layout, &runtime, &left.socket).await?);
    write(&layout, &left)?;
    Ok(left.network.map(|folders| folders.config))
}

fn uses(theirs: &str, folder: &Path) -> String {
    format!(
        "The container runtime already has a pod network, {theirs} in {}, which this cluster's pods will use. NetworkPolicies apply only if that network enforces them. To use the built-in network, remove that configuration and restart the cluster.",
        folder.display()
    )
}

/// The configuration of others that stays in use: one that the runtime takes before ours, or one that pods of others are on.
fn kept(others: &[String], in_use: bool) -> Option<&String> {
    others.first().filter(|first| in_use || first.as_str() < directories::CONFLIST)
}

fn give_network(layout: &Layout, folders: &NetworkFolders, hidden: Option<&String>, executable: &Path) -> Result<()> {
    directories::install(&folders.plugins, executable).with_context(|| {
        format!("installing the network plugin in {}, where the container runtime looks for it", folders.plugins.display())
    })?;
    let mut text = format!(
        "The container runtime gets this cluster's pod network: {} and {}. `oxikube down` removes them.",
        folders.plugins.join("oxikube").display(),
        folders.config.join(directories::CONFLIST).display()
    );
    if let Some(hidden) = hidden {
        text += &format!(
            " Until then it takes precedence over {}, also for pods that others start there.",
            folders.config.join(hidden).display()
        );
    }
    notes::tell(layout, &text);
    Ok(())
}

/// The images that it did not have.
async fn give_images(layout: &Layout, runtime: &Runtime, socket: &Path) -> Result<Vec<String>> {
    let present = runtime.images().await?;
    let missing: Vec<String> =
        [image::PAUSE, image::BUSYBOX].map(str::to_owned).into_iter().filter(|name| !present.contains(name)).collect();
    // On containerd, images that are present are verified too.
    if missing.is_empty() && runtime.name != "containerd" {
        return Ok(missing);
    }
    let problem = match runtime.name.as_str() {
        "containerd" => image::load_built_in(socket).await.unwrap_or_else(|error| Some(format!("{error:#}"))),
        other => Some(format!("oxikube cannot load images into {other}")),
    };
    if let Some(problem) = problem {
        notes::tell(layout, &image::missing(&problem));
    }
    let now = runtime.images().await?;
    Ok(missing.into_iter().filter(|name| now.contains(name)).collect())
}

/// Leaves the runtime of an earlier start, if that was another one than this start's.
pub async fn leave_former(layout: &Layout, executable: &Path) -> Result<()> {
    match read(layout)? {
        Some(left) => move_out(layout, &left, executable).await,
        None => Ok(()),
    }
}

/// Takes away what `settle` left; nothing where the cluster had a runtime of its own. Pods must be gone before: their network goes here.
pub async fn leave(layout: &Layout, executable: &Path) -> Result<()> {
    match read(layout)? {
        Some(left) => take_away(layout, &left, executable).await,
        None => Ok(()),
    }
}

async fn move_out(layout: &Layout, left: &Left, executable: &Path) -> Result<()> {
    match Runtime::connect(&left.socket).await {
        Ok(runtime) => drop(runtime.remove_pods(&layout.kubelet(), false).await?),
        Err(error) => notes::tell(layout, &format!("Pods of this cluster may be left on its former container runtime: {error:#}")),
    }
    take_away(layout, left, executable).await
}

async fn take_away(layout: &Layout, left: &Left, executable: &Path) -> Result<()> {
    if let Some(folders) = &left.network {
        take_network(folders, executable)?;
    }
    if !left.images.is_empty() {
        match Runtime::connect(&left.socket).await {
            Ok(runtime) => {
                for name in &left.images {
                    runtime.remove_image(name).await?;
                }
            }
            Err(error) => say!("cannot remove images from the container runtime: {}: {error:#}", left.images.join(", ")),
        }
    }
    std::fs::remove_file(layout.guest_file()).with_context(|| format!("removing {}", layout.guest_file().display()))
}

fn take_network(folders: &NetworkFolders, executable: &Path) -> Result<()> {
    let gone = directories::remove(&folders.plugins, &folders.config, executable)
        .context("removing the built-in CNI configuration from the container runtime")?;
    gone.iter().for_each(|path| say!("removed {}", path.display()));
    Ok(())
}

fn read(layout: &Layout) -> Result<Option<Left>> {
    node_state::layout::read_json(&layout.guest_file())
}

fn write(layout: &Layout, left: &Left) -> Result<()> {
    Ok(node_state::layout::write_private(&layout.guest_file(), &serde_json::to_vec_pretty(left)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whose_network_pods_get() {
        let check = |others: &[&str], in_use: bool, theirs: Option<&str>| {
            let others: Vec<String> = others.iter().map(|name| (*name).to_owned()).collect();
            assert_eq!(kept(&others, in_use).map(String::as_str), theirs, "{others:?}");
        };
        check(&[], false, None);
        check(&[], true, None);
        check(&["87-podman-bridge.conflist"], false, None);
        check(&["87-podman-bridge.conflist"], true, Some("87-podman-bridge.conflist"));
        check(&["10-flannel.conflist", "87-podman-bridge.conflist"], false, Some("10-flannel.conflist"));
    }
}
