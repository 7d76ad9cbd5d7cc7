//! Asking a node's container runtime directly, where no kubelet does: what it is, its images, where it looks for pod networks, and removing our pods.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use container_api::cri::{
    ContainerState, ImageFsInfoRequest, ImageSpec, ImageStatusRequest, ListContainersRequest, ListImagesRequest, ListPodSandboxRequest,
    PodSandbox, PodSandboxState, RemoveImageRequest, RemovePodSandboxRequest, StatusRequest, StopPodSandboxRequest, VersionRequest,
};
use kubelet::runtime::calls::ask;
use node_state::layout::NetworkFolders;
use serde::Deserialize;
use tonic::transport::Channel;

/// containerd opens its socket a moment before it serves, and has no code for that (pkg/cri/instrument/instrumented_service.go, checkInitialized).
const INITIALIZING: &str = "server is not initialized yet";
const START_LIMIT: Duration = Duration::from_secs(20);
/// What a call that reads may take.
const PATIENCE: Duration = Duration::from_secs(10);

/// The label that every sandbox made by a kubelet carries, and that of the pod's UID.
const POD_NAME_LABEL: &str = "io.kubernetes.pod.name";
const POD_UID_LABEL: &str = "io.kubernetes.pod.uid";

/// A runtime that answers.
#[derive(Clone)]
pub struct Runtime {
    pub(crate) socket: PathBuf,
    pub(crate) channel: Channel,
    /// `containerd`, `cri-o`.
    pub name: String,
}

impl Runtime {
    /// Connects, and waits for a runtime that is just starting.
    pub async fn connect(socket: &Path) -> Result<Self> {
        let channel = wire::grpc(wire::unnamed(), wire::unix(socket.to_owned())).await;
        let channel = channel.with_context(|| format!("connecting to {}", socket.display()))?;
        let started = base::clock::monotonic();
        loop {
            let request = VersionRequest { version: "v1".into() };
            let answer = tokio::time::timeout(PATIENCE, ask(&channel, request)).await;
            match answer.with_context(|| format!("{} does not respond within {} s", socket.display(), PATIENCE.as_secs()))? {
                Ok(answer) => return Ok(Self { socket: socket.to_owned(), channel, name: answer.into_inner().runtime_name }),
                Err(status) if status.message().contains(INITIALIZING) && started.elapsed() < START_LIMIT => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                Err(status) if status.code() == tonic::Code::Unimplemented => bail!(
                    "{} does not implement the container runtime interface (CRI v1). It may be a containerd before 1.6, or one whose configuration has cri in disabled_plugins, as that of Docker's package: remove that entry and restart containerd",
                    socket.display()
                ),
                Err(status) => return Err(anyhow!("{}: {}", socket.display(), status.message())),
            }
        }
    }

    /// The tags of the images that it has.
    pub async fn images(&self) -> Result<Vec<String>> {
        let answer = ask(&self.channel, ListImagesRequest::default()).await;
        Ok(answer.context("listing images")?.into_inner().images.into_iter().flat_map(|image| image.repo_tags).collect())
    }

    pub async fn image_id(&self, name: &str) -> Result<String> {
        let image = Some(ImageSpec { image: name.to_owned(), ..ImageSpec::default() });
        let answer = ask(&self.channel, ImageStatusRequest { image, verbose: false }).await;
        let found = answer.with_context(|| format!("getting the image {name}"))?.into_inner().image;
        Ok(found.with_context(|| format!("the runtime has no image {name}"))?.id)
    }

    /// Where unpacked images are stored.
    pub async fn image_directory(&self) -> Result<PathBuf> {
        let response = ask(&self.channel, ImageFsInfoRequest {}).await.context("getting the image file system")?;
        let first = response.into_inner().image_filesystems.into_iter().find_map(|usage| usage.fs_id);
        Ok(first.context("the container runtime reports no image file system")?.mountpoint.into())
    }

    /// The name of a pod that is running the image with this ID.
    pub async fn pod_using(&self, image_id: &str) -> Result<Option<String>> {
        let containers = ask(&self.channel, ListContainersRequest::default()).await.context("listing containers")?.into_inner().containers;
        let mut running = containers.into_iter().filter(|container| container.state == i32::from(ContainerState::ContainerRunning));
        let user = running.find(|container| container.image_ref == image_id || container.image_id == image_id);
        Ok(user.and_then(|mut container| container.labels.remove(POD_NAME_LABEL)))
    }

    pub async fn remove_image(&self, name: &str) -> Result<()> {
        let image = Some(ImageSpec { image: name.to_owned(), ..ImageSpec::default() });
        let removed = ask(&self.channel, RemoveImageRequest { image }).await;
        removed.map(drop).with_context(|| format!("removing the image {name}"))
    }

    /// The pods that kubelets made, with whether the one with the folder `kubelet_root` made them.
    async fn pods(&self, kubelet_root: &Path) -> Result<Vec<(PodSandbox, bool)>> {
        let answer = ask(&self.channel, ListPodSandboxRequest::default()).await.context("listing pod sandboxes")?;
        let pods = answer.into_inner().items.into_iter().filter(|pod| pod.labels.contains_key(POD_NAME_LABEL));
        Ok(pods.map(|pod| (is_of(&pod.labels, kubelet_root), pod)).map(|(ours, pod)| (pod, ours)).collect())
    }

    /// How many pods of others run.
    pub async fn others_pods(&self, kubelet_root: &Path) -> Result<usize> {
        let ready = i32::from(PodSandboxState::SandboxReady);
        Ok(self.pods(kubelet_root).await?.into_iter().filter(|(pod, ours)| !ours && pod.state == ready).count())
    }

    /// Stops and removes pod sandboxes: all on a runtime of our own, else those of the kubelet with this folder. Returns how many went and how many stay.
    pub async fn remove_pods(&self, kubelet_root: &Path, all: bool) -> Result<(usize, usize)> {
        let mut gone = 0;
        loop {
            let (ours, others): (Vec<_>, Vec<_>) = self.pods(kubelet_root).await?.into_iter().partition(|(_, ours)| all || *ours);
            if ours.is_empty() {
                return Ok((gone, others.len()));
            }
            futures::future::try_join_all(ours.iter().map(|(pod, _)| self.remove_pod(&pod.id))).await?;
            gone += ours.len();
            // One that was being made when its kubelet ended shows up late.
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }

    /// Tries for a while: containerd removes no container that is just starting, and 1.6 answers "ttrpc: closed" when a shim ends while it is told to.
    async fn remove_pod(&self, id: &str) -> Result<()> {
        let mut tries = 0;
        loop {
            let ended = self.end_pod(id).await;
            tries += 1;
            if ended.is_ok() || tries == 25 {
                return ended;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    async fn end_pod(&self, id: &str) -> Result<()> {
        let pod_sandbox_id = id.to_owned();
        let stopped = ask(&self.channel, StopPodSandboxRequest { pod_sandbox_id: pod_sandbox_id.clone() }).await;
        stopped.with_context(|| format!("stopping sandbox {id}"))?;
        let removed = ask(&self.channel, RemovePodSandboxRequest { pod_sandbox_id }).await;
        removed.map(drop).with_context(|| format!("removing sandbox {id}"))
    }

    /// Asks the running process, whose flags and files may be anywhere.
    pub async fn network_folders(&self) -> Result<NetworkFolders> {
        let status =
            ask(&self.channel, StatusRequest { verbose: true }).await.context("asking the container runtime for its configuration")?;
        if let Some(text) = status.into_inner().info.get("cniconfig") {
            return containerds_folders(text);
        }
        if self.name == "cri-o" {
            return crios_folders(&crios_configuration(&self.socket).await.context("asking CRI-O for its configuration")?);
        }
        // What all others have unless told. Source: the flags of cri-dockerd.
        Ok(NetworkFolders { config: "/etc/cni/net.d".into(), plugins: "/opt/cni/bin".into(), only: None })
    }
}

/// CRI-O serves its configuration beside CRI, for `crio status config` (server/inspect.go).
async fn crios_configuration(socket: &Path) -> Result<String> {
    let socket = socket.to_owned();
    let builder = outbound::Client::builder("oxikube").proxies(outbound::Proxies::Direct).timeout(PATIENCE);
    let response = builder.dialer(move |_, _| wire::unix(socket.clone())()).build().get("http://crio/config", 1 << 20).await?;
    ensure!(response.status().is_success(), "it responded with {}", response.status());
    Ok(String::from_utf8_lossy(response.body()).into_owned())
}

fn is_of(labels: &HashMap<String, String>, kubelet_root: &Path) -> bool {
    let marked = labels.get(kubelet::runtime::owner::KUBELET_ROOT).map(String::as_str);
    let uid = labels.get(POD_UID_LABEL).filter(|uid| !uid.is_empty());
    kubelet::runtime::owner::owns(marked, kubelet_root, || uid.is_some_and(|uid| kubelet::paths::pod(kubelet_root, uid).is_dir()))
}

/// Source: go-cni, `ConfigResult`, which containerd 1.6 to 2.1 put into their verbose status.
fn containerds_folders(text: &str) -> Result<NetworkFolders> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Loaded {
        plugin_dirs: Vec<PathBuf>,
        plugin_conf_dir: PathBuf,
    }
    let loaded: Loaded = serde_json::from_str(text).context("containerd's network configuration")?;
    let plugins = loaded.plugin_dirs.into_iter().next().context("containerd has no directory for network plugins (bin_dir)")?;
    Ok(NetworkFolders { config: loaded.plugin_conf_dir, plugins, only: None })
}

/// The section `crio.network` of a file that CRI-O wrote itself: one key a line, strings as JSON has them too.
fn crios_folders(toml: &str) -> Result<NetworkFolders> {
    let section =
        toml.lines().map(str::trim).skip_while(|line| *line != "[crio.network]").skip(1).take_while(|line| !line.starts_with('['));
    let keys: HashMap<&str, &str> =
        section.filter_map(|line| line.split_once('=')).map(|(key, value)| (key.trim(), value.trim())).collect();
    let key = |name: &str| keys.get(name).with_context(|| format!("CRI-O's configuration has no {name} in [crio.network]"));
    let config = serde_json::from_str(key("network_dir")?).context("CRI-O's network_dir")?;
    let plugins: Vec<PathBuf> = serde_json::from_str(key("plugin_dirs")?).context("CRI-O's plugin_dirs")?;
    let plugins = plugins.into_iter().next().context("CRI-O has no directory for network plugins (plugin_dirs)")?;
    let only = key("cni_default_network").ok().and_then(|name| serde_json::from_str(name).ok());
    Ok(NetworkFolders { config, plugins, only: only.filter(|name: &String| !name.is_empty() && name != network::NETWORK) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folders(config: &str, plugins: &str) -> NetworkFolders {
        NetworkFolders { config: config.into(), plugins: plugins.into(), only: None }
    }

    #[test]
    fn folders_of_containerd() {
        let text = r#"{"PluginDirs":["/usr/lib/cni","/opt/cni/bin"],"PluginConfDir":"/etc/cni/net.d","PluginMaxConfNum":1,"Prefix":"eth","Networks":[]}"#;
        assert_eq!(containerds_folders(text).unwrap(), folders("/etc/cni/net.d", "/usr/lib/cni"));
        assert!(containerds_folders(r#"{"PluginDirs":[],"PluginConfDir":"/x"}"#).unwrap_err().to_string().contains("bin_dir"));
        assert!(containerds_folders("{").is_err());
    }

    #[tokio::test]
    async fn crio_is_asked_over_its_socket() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("crio.sock");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let answers = async {
            for answer in ["200 OK\r\ncontent-length: 6\r\n\r\n[crio]", "404 Not Found\r\ncontent-length: 0\r\n\r\n"] {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = vec![0; 1000];
                let length = stream.read(&mut request).await.unwrap();
                assert!(request[..length].starts_with(b"GET /config HTTP/1.1\r\n"));
                stream.write_all(format!("HTTP/1.1 {answer}").as_bytes()).await.unwrap();
            }
        };
        let asks = async { (crios_configuration(&socket).await, crios_configuration(&socket).await) };
        let ((), (first, second)) = futures::future::join(answers, asks).await;
        assert_eq!(first.unwrap(), "[crio]");
        assert!(second.unwrap_err().to_string().contains("404"));
    }

    #[test]
    fn folders_of_crio() {
        let text = "[crio]\n  root = \"/x\"\n  [crio.network]\n    cni_default_network = \"\"\n    network_dir = \"/etc/cni/net.d/\"\n    plugin_dirs = [\"/opt/cni/bin/\", \"/usr/libexec/cni\"]\n  [crio.metrics]\n    network_dir = \"/no\"\n";
        assert_eq!(crios_folders(text).unwrap(), folders("/etc/cni/net.d/", "/opt/cni/bin/"));
        let named = crios_folders(&text.replace("network = \"\"", "network = \"mine\"")).unwrap();
        assert_eq!(named.only.as_deref(), Some("mine"));
        assert!(crios_folders("[crio]\n").unwrap_err().to_string().contains("network_dir"));
    }
}
