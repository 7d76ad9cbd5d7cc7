//! Detects alternative OCI runtimes, and creates their RuntimeClasses.

use std::path::{Path, PathBuf};

use anyhow::Context;
use api::node::v1::RuntimeClass;
use client::{Api, Client};
use kube::api::PostParams;
use serde_json::{Value, json};

const RUNC_SHIM: &str = "io.containerd.runc.v2";
/// Each handler with the binary that provides it. gVisor has its own shim; the others take runc's command line.
const KNOWN: [(&str, &str); 3] = [("crun", "crun"), ("nvidia", "nvidia-container-runtime"), ("runsc", "containerd-shim-runsc-v1")];
/// The GPU Operator creates the RuntimeClasses for these itself.
const NVIDIA_MODES: [(&str, &str); 2] =
    [("nvidia-cdi", "nvidia-container-runtime.cdi"), ("nvidia-legacy", "nvidia-container-runtime.legacy")];
/// Where NVIDIA's GPU Operator installs its runtime.
const NVIDIA_TOOLKIT: &str = "/usr/local/nvidia/toolkit";

/// The installed handlers besides runc.
pub fn detect() -> Vec<(&'static str, PathBuf)> {
    let find = |binary| Some(Path::new(NVIDIA_TOOLKIT).join(binary)).filter(|path| path.is_file()).or_else(|| host::programs::find(binary));
    KNOWN.into_iter().chain(NVIDIA_MODES).filter_map(|(handler, binary)| Some((handler, find(binary)?))).collect()
}

/// containerd's table of runtimes.
pub fn handlers(run: &Path) -> Value {
    // The default state directory is shared by every containerd of the host.
    let root = run.join("runc");
    let like_runc =
        |root: &Path| json!({ "runtime_type": RUNC_SHIM, "options": { "SystemdCgroup": false, "Root": root.to_string_lossy() } });
    let mut handlers = json!({ "runc": like_runc(&root) });
    for (handler, binary) in detect() {
        if handler == "runsc" {
            handlers[handler] = json!({ "runtime_type": "io.containerd.runsc.v1" });
        } else {
            handlers[handler] = like_runc(&root.join(handler));
            handlers[handler]["options"]["BinaryName"] = json!(binary.to_string_lossy());
        }
    }
    handlers
}

/// Creates a class for every known handler, as k3s does: the runtime may be installed only on a worker, which may not create one. Existing classes are kept.
pub async fn create_classes(client: &Client) -> anyhow::Result<()> {
    let create = |(handler, _): (&'static str, &'static str)| async move {
        let mut class = RuntimeClass { handler: handler.to_owned(), ..RuntimeClass::default() };
        class.metadata.name = Some(handler.to_owned());
        match Api::all(client.clone()).create(&PostParams::default(), &class).await {
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            result => result.map(drop).with_context(|| format!("creating RuntimeClass {handler}")),
        }
    };
    futures::future::try_join_all(KNOWN.map(create)).await.map(drop)
}
