//! `oxikube support-bundle`: a fixed list of diagnostics in one archive. Must never include keys, kubeconfigs, Secrets or container output.

mod logs;

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use flate2::write::GzEncoder;
use kubeadm::logs::Log;
use node_state::Installation;
use serde_json::{Value, json};
use steps::{probe, say};

use crate::status;

const LOG_BYTES: u64 = 2 << 20;
const JOURNAL_LINES: usize = 10_000;

fn redact(value: &mut Value) {
    match value {
        Value::String(text) => *text = why::redact::credentials(text),
        Value::Array(items) => items.iter_mut().for_each(redact),
        Value::Object(fields) => fields.values_mut().for_each(redact),
        _ => {}
    }
}

/// A part that cannot be collected is replaced by its error: bundles are needed most when the node is down.
pub async fn write(node: &Installation, path: &Path) -> Result<()> {
    ensure!(!path.exists(), "{} already exists", path.display());
    say!("Collecting status, findings, configuration and logs...");
    let parts = [
        ("host.json", Ok(host())),
        ("status.json", Ok(node_status(node).await)),
        ("findings.json", findings(node).await),
        (
            "config.json",
            Installation::effective_config(&node.layout, None).map(|(file, settings)| json!({"file": file, "settings": settings})),
        ),
        ("oxikube.log", tail(&node_state::logs::log(&node.layout)).map(|log| self::logs::oxikube(&log).into())),
        ("containerd.log", tail(&node_state::logs::containerd_log(&node.layout)).map(|log| self::logs::containerd(&log).into())),
    ];
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), flate2::Compression::default()));
    for (name, content) in parts {
        let mut content = content.unwrap_or_else(|error| {
            say!("Warning: {name} could not be collected: {}", probe::explain(&error));
            json!({"error": probe::explain(&error)})
        });
        redact(&mut content);
        let text = if let Value::String(text) = content { text } else { format!("{content:#}\n") };
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(base::clock::now().as_second().unsigned_abs());
        archive.append_data(&mut header, format!("oxikube-support/{name}"), text.as_bytes())?;
    }
    let bytes = archive.into_inner()?.finish()?;
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(&bytes)).with_context(|| format!("writing {}", path.display()))
}

fn host() -> Value {
    let files = ["/etc/os-release", "/proc/version", "/proc/loadavg", "/proc/meminfo", "/proc/cgroups"];
    let files: Value =
        files.into_iter().map(|path| (path, json!(fs::read_to_string(path).unwrap_or_default().lines().collect::<Vec<_>>()))).collect();
    json!({"version": env!("CARGO_PKG_VERSION"), "architecture": std::env::consts::ARCH, "time": base::clock::now(), "files": files})
}

async fn node_status(node: &Installation) -> Value {
    let mut status = status::collect(node).await;
    // After the name of the file comes an error that may quote a Secret in it.
    for check in status.checks.iter_mut().filter(|check| check.name == "addons") {
        if let Some((file, _)) = check.message.split_once(": ") {
            check.message = format!("{file}: {}", why::redact::HIDDEN);
        }
    }
    json!(status)
}

async fn findings(node: &Installation) -> Result<Value> {
    // A worker's credentials cover little more than its own Node.
    let query = if node.is_control_plane() { why::Query::Cluster } else { why::Query::Object(why::Ref::new("Node", "", node.name())) };
    let client = probe::connect(&node.kubeconfig()).await?;
    let mut report = why::diagnose(&client, &query).await?;
    report.strip_application_data();
    Ok(json!(report))
}

fn tail(log: &Log) -> Result<String> {
    let Log::File(path) = log else { return Ok(log.tail(JOURNAL_LINES)) };
    let mut file = File::open(path).with_context(|| format!("reading {}", path.display()))?;
    let start = file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(LOG_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(LOG_BYTES).read_to_end(&mut bytes)?;
    // A credential in a truncated line could escape its pattern.
    Ok(String::from_utf8_lossy(&bytes).split_inclusive('\n').skip(usize::from(start > 0)).collect())
}
