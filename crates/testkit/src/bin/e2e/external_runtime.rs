//! `oxikube up` on a containerd that others own and use: their pods and their network stay, ours come and go.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use container_api::cri as pb;
use hyper_util::rt::TokioIo;
use pb::runtime_service_client::RuntimeServiceClient;
use testkit::host::{output, run as done};
use testkit::{Cluster, TestHost, wait};
use tonic::transport::{Channel, Endpoint};

use crate::manifests;

/// The runtime of others: folders of its own, nothing of oxikube's in its configuration but an image that is there without a registry.
struct Theirs {
    folder: PathBuf,
    tokio: tokio::runtime::Runtime,
}

impl Theirs {
    fn start(host: &TestHost) -> Result<Self> {
        let folder = host.path("theirs");
        std::fs::create_dir_all(&folder)?;
        let shown = folder.display();
        let config = format!(
            r#"version = 2
root = "{shown}/root"
state = "{shown}/state"
[grpc]
  address = "{shown}/containerd.sock"
[plugins."io.containerd.nri.v1.nri"]
  disable = true
[plugins."io.containerd.internal.v1.opt"]
  path = "{shown}/opt"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "oxikube.io/pause:1"
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{shown}/plugins"
    conf_dir = "{shown}/networks"
"#
        );
        std::fs::write(folder.join("config.toml"), config)?;
        let log = std::fs::File::create(folder.join("log"))?;
        // It ends with the host.
        host.command("containerd").arg("--config").arg(folder.join("config.toml")).stdout(Stdio::null()).stderr(log).spawn()?;
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let this = Self { folder, tokio };
        wait::until(Duration::from_secs(20), "their containerd", || this.pods().map(drop))?;
        Ok(this)
    }

    fn endpoint(&self) -> String {
        format!("unix://{}/containerd.sock", self.folder.display())
    }

    async fn client(&self) -> Result<RuntimeServiceClient<Channel>> {
        let socket = self.folder.join("containerd.sock");
        let connector = tower::service_fn(move |_| {
            let socket = socket.clone();
            async move { tokio::net::UnixStream::connect(socket).await.map(TokioIo::new) }
        });
        Ok(RuntimeServiceClient::new(Endpoint::from_static("http://cri").connect_with_connector(connector).await?))
    }

    /// The names of the pods that run.
    fn pods(&self) -> Result<Vec<String>> {
        self.tokio.block_on(async {
            let answer = self.client().await?.list_pod_sandbox(pb::ListPodSandboxRequest::default()).await?.into_inner();
            let ready = answer.items.into_iter().filter(|pod| pod.state() == pb::PodSandboxState::SandboxReady);
            Ok(ready.filter_map(|pod| pod.metadata).map(|metadata| metadata.name).collect())
        })
    }

    /// A pod as another kubelet makes it, on the host's network.
    fn start_pod(&self, name: &str) -> Result<String> {
        let labels = [("io.kubernetes.pod.name", name), ("io.kubernetes.pod.namespace", "default"), ("io.kubernetes.pod.uid", "their-uid")];
        let options = pb::NamespaceOption { network: pb::NamespaceMode::Node.into(), ..Default::default() };
        let security = pb::LinuxSandboxSecurityContext { namespace_options: Some(options), ..Default::default() };
        let config = pb::PodSandboxConfig {
            metadata: Some(pb::PodSandboxMetadata { name: name.into(), uid: "their-uid".into(), namespace: "default".into(), attempt: 0 }),
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            linux: Some(pb::LinuxPodSandboxConfig { security_context: Some(security), ..Default::default() }),
            ..Default::default()
        };
        let request = pb::RunPodSandboxRequest { config: Some(config), runtime_handler: String::new() };
        self.tokio.block_on(async { Ok(self.client().await?.run_pod_sandbox(request).await?.into_inner().pod_sandbox_id) })
    }

    fn remove_pod(&self, id: &str) -> Result<()> {
        self.tokio.block_on(async {
            let mut client = self.client().await?;
            client.stop_pod_sandbox(pb::StopPodSandboxRequest { pod_sandbox_id: id.into() }).await?;
            client.remove_pod_sandbox(pb::RemovePodSandboxRequest { pod_sandbox_id: id.into() }).await?;
            Ok(())
        })
    }

    fn files(&self, folder: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.folder.join(folder)).into_iter().flatten().flatten();
        let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }
}

pub fn run(binary: &Path) -> Result<()> {
    let host = TestHost::new("guest", 7)?;
    let theirs = Theirs::start(&host)?;
    let cluster = Cluster::on(host, binary);
    let endpoint = theirs.endpoint();
    let flags = ["--container-runtime-endpoint", endpoint.as_str()];
    with_our_network(&cluster, &theirs, &flags).with_context(|| cluster.log_tail(30))?;
    with_their_network(&cluster, &theirs, &flags).with_context(|| cluster.log_tail(30))
}

fn with_our_network(cluster: &Cluster, theirs: &Theirs, flags: &[&str]) -> Result<()> {
    let told = cluster.start(flags)?;
    ensure!(told.contains("networks/10-oxikube.conflist") && told.contains("plugins/oxikube"), "it says what it wrote: {told}");
    let alien = theirs.start_pod("theirs")?;
    for name in ["stays", "goes"] {
        cluster.apply(&manifests::sleeper(name, ""))?;
        cluster.wait_ready(name, 30)?;
    }
    // What the kubelet finds after a crash, and nobody wants, it removes: but only its own.
    cluster.kubectl(&["delete", "pod", "goes", "--grace-period=0", "--force", "--wait=false"])?;
    done(cluster.host.command("kill").args(["-KILL", &cluster.pid()?.to_string()]))?;
    cluster.start(flags)?;
    wait::until(Duration::from_secs(30), "our deleted pod goes, theirs stays", || {
        let mut pods = theirs.pods()?;
        pods.sort();
        if pods == ["stays", "theirs"] { Ok(()) } else { bail!("{pods:?}") }
    })?;
    let told = cluster.down()?;
    ensure!(told.contains(", 1 of others stay"), "{told}");
    ensure!(theirs.pods()? == ["theirs"], "after down: {:?}", theirs.pods()?);
    ensure!(theirs.files("plugins").is_empty() && theirs.files("networks").is_empty(), "down takes its files away");
    theirs.remove_pod(&alien)
}

const THEIR_NETWORK: &str = r#"{"cniVersion": "1.0.0", "name": "alien", "plugins": [{"type": "alien", "bridge": "alien0", "subnets": ["10.77.0.0/24"], "dataDir": "STATE"}]}"#;

/// Another tool's network comes first in the folder, so it was there for pods before us. Our plugin under another name plays the other tool.
fn with_their_network(cluster: &Cluster, theirs: &Theirs, flags: &[&str]) -> Result<()> {
    for name in ["alien", "loopback"] {
        std::os::unix::fs::symlink(cluster.binary(), theirs.folder.join("plugins").join(name))?;
    }
    let state = theirs.folder.join("allocations").display().to_string();
    std::fs::write(theirs.folder.join("networks/10-alien.conflist"), THEIR_NETWORK.replace("STATE", &state))?;
    let told = cluster.start(flags)?;
    ensure!(told.contains("10-alien.conflist in "), "{told}");
    cluster.apply(&manifests::sleeper("here", ""))?;
    cluster.wait_ready("here", 30)?;
    let address = cluster.jsonpath(&["pod", "here"], "{.status.podIP}")?;
    ensure!(address.starts_with("10.77.0."), "the pod is on their network: {address}");
    cluster.down()?;
    ensure!(theirs.files("networks") == ["10-alien.conflist"] && theirs.files("plugins") == ["alien", "loopback"], "their files stay");
    output(cluster.host.command("ip").args(["link", "delete", "alien0"])).map(drop)
}
