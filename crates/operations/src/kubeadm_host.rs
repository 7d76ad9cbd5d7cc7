//! What kubeadm asks of the whole program: the image of the control plane, and the container runtime and the kernel without what its pods left there.

use std::path::{Path, PathBuf};

use anyhow::Result;
use kubeadm::{PROGRAM, Program};
use node_runtime::image;
use node_runtime::runtime::Runtime;
use node_state::layout::{self, Layout};
use steps::stop_pods::{PodShutdown, StopMode};
use steps::{cleanup, say};

pub struct Whole;

#[kubeadm::async_trait]
impl Program for Whole {
    fn other_cluster(&self) -> Option<String> {
        let data = Path::new(layout::DATA);
        let place = Layout { data: data.into(), run: PathBuf::new(), config: PathBuf::new() };
        let is_there = place.state_file().exists() || place.member_file().exists();
        is_there.then(|| {
            format!(
                "this host has a cluster created by `oxikube up` or `join` in {}. Remove it first: oxikube down --delete-data",
                data.display()
            )
        })
    }

    fn completion(&self, root: &clap::Command, shell: &str) -> String {
        etcdctl::completion_script(root, shell)
    }

    async fn check_runtime(&self, socket: &Path) -> Result<()> {
        Runtime::connect(socket).await.map(drop)
    }

    async fn give_images(&self, socket: &Path) -> Result<Vec<String>> {
        let runtime = Runtime::connect(socket).await?;
        let before = runtime.images().await?;
        image::load_program(socket).await?;
        if let Some(problem) = image::load_built_in(socket).await? {
            say!("[images] {}", image::missing(&problem));
        }
        let after = runtime.images().await?;
        Ok(after.into_iter().filter(|name| name == PROGRAM || !before.contains(name)).collect())
    }

    async fn image_id(&self, socket: &Path) -> Result<String> {
        Runtime::connect(socket).await?.image_id(PROGRAM).await
    }

    async fn clean_runtime(&self, socket: &Path, kubelet_root: &Path, images: &[String]) -> Result<usize> {
        let runtime = Runtime::connect(socket).await?;
        PodShutdown::new(socket, kubelet_root, StopMode::DEFAULT).stop_remaining().await;
        let (removed, _) = runtime.remove_pods(kubelet_root, false).await?;
        let present = runtime.images().await?;
        for name in images.iter().filter(|name| present.contains(name)) {
            runtime.remove_image(name).await?;
        }
        Ok(removed)
    }

    fn clean_kernel(&self, cgroup_root: &str) -> Result<()> {
        proxy::cleanup(&::host::LinuxNet::here()?)?;
        kubelet::remove_logind_override()?;
        // A root that somebody chose is theirs; what the kubelet made in it is not.
        match cgroup_root {
            "/" => cleanup::remove_cgroups("/"),
            told => cleanup::remove_cgroups(&format!("{}/kubepods", told.trim_end_matches('/'))),
        }
    }
}
