//! The kubelet's process: a unit of systemd, or where there is none a background process of this program.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use host::systemd::systemctl;
use serde_json::Value;

use crate::components::has_systemd;
use crate::config::types::Arg;
use crate::root::{KUBELET, Root, conf};
use crate::text::say;
use crate::{daemon, logs};

pub const CONFIG: &str = "/var/lib/kubelet/config.yaml";
pub const FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";
/// The flag for the cluster's version. It is not in [`FLAGS`], which upstream's kubelet reads too, and would reject.
const VERSION: &str = "/var/lib/kubelet/kubeadm-version.env";
const UNIT: &str = "/etc/systemd/system/kubelet.service";
/// By this line a unit of ours is told from one that a package brought.
const MARK: &str = "# Written by kubeadm, which removes it, too.";
const OF_ADMIN: &str = "/etc/default/kubelet";
const PID: &str = "/run/kubelet.pid";
const LOG: &str = "/var/log/kubelet.log";
const PROGRAM: &str = "kubelet";
const GRACE: Duration = Duration::from_secs(20);

/// The kubelet's flags for kubeadm's files.
fn arguments() -> Vec<String> {
    vec![
        format!("--bootstrap-kubeconfig={}", conf("bootstrap-kubelet")),
        format!("--kubeconfig={}", conf("kubelet")),
        format!("--config={CONFIG}"),
    ]
}

/// The text of the file with what is particular about this node.
pub fn environment(flags: &[Arg]) -> String {
    let words: Vec<String> = flags.iter().map(|arg| format!("--{}={}", arg.name, arg.value)).collect();
    format!("KUBELET_KUBEADM_ARGS=\"{}\"\n", words.join(" "))
}

/// The words behind `KEY=` in a file of variables; quotes around all of them are systemd's.
fn words(text: &str, key: &str) -> Vec<String> {
    let value = text.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix('='));
    value.unwrap_or_default().trim_matches(['"', '\'']).split_whitespace().map(str::to_owned).collect()
}

fn executable() -> Result<PathBuf> {
    std::env::current_exe().context("locating the oxikube binary")
}

fn unit() -> Result<String> {
    Ok(format!(
        "{MARK}\n[Unit]\nDescription=kubelet: runs the pods of this node\nWants=network-online.target\nAfter=network-online.target containerd.service\nStartLimitIntervalSec=0\n\n\
         [Service]\nEnvironmentFile=-{VERSION}\nEnvironmentFile=-{FLAGS}\nEnvironmentFile=-{OF_ADMIN}\nExecStart={} kubelet {} $KUBELET_VERSION_ARGS $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS\n\
         Restart=always\nRestartSec=10\n\n[Install]\nWantedBy=multi-user.target\n",
        executable()?.display(),
        arguments().join(" ")
    ))
}

pub fn write_version(root: &Root, cluster: &crate::config::ClusterConfiguration) -> Result<()> {
    match cluster.version_flag() {
        Some(flag) => root.write(VERSION, &format!("KUBELET_VERSION_ARGS=\"{flag}\"\n"), 0o644),
        None => root.remove(VERSION).map(drop),
    }
}

/// Starts the kubelet, or starts it again with the files that are there now.
pub async fn start(root: &Root) -> Result<()> {
    if has_systemd() {
        // A unit that a package brought knows the files by itself.
        if systemctl(&["cat", "kubelet.service"]).is_err() || root.read(UNIT)?.is_some_and(|text| text.starts_with(MARK)) {
            root.write(UNIT, &unit()?, 0o644)?;
            systemctl(&["daemon-reload"])?;
            systemctl(&["enable", "--quiet", "kubelet.service"])?;
        }
        systemctl(&["restart", "kubelet.service"])?;
        return Ok(());
    }
    stop(root).await?;
    let mut command = Command::new(executable()?);
    command.arg0(PROGRAM).args(arguments()).args(further_arguments(root)?);
    let log = root.at(LOG);
    std::fs::create_dir_all(log.parent().unwrap_or(&root.0)).with_context(|| format!("creating the directory of {}", log.display()))?;
    command.env(logs::ROTATE_VARIABLE, &log);
    daemon::spawn_detached(&mut command, &log, Some(&root.at(PID)))?;
    Ok(())
}

/// Ends the kubelet; its pods go on.
pub async fn stop(root: &Root) -> Result<()> {
    if has_systemd() {
        if systemctl(&["is-active", "--quiet", "kubelet.service"]).is_ok() {
            systemctl(&["stop", "kubelet.service"])?;
        }
        return Ok(());
    }
    daemon::stop(&root.at(PID), PROGRAM, GRACE).await.map(drop)
}

/// Takes away what makes the kubelet start, where kubeadm made that.
pub fn remove(root: &Root) -> Result<()> {
    if root.read(UNIT)?.is_some_and(|text| text.starts_with(MARK)) {
        if has_systemd() {
            systemctl(&["disable", "--quiet", "kubelet.service"])?;
        }
        root.remove(UNIT)?;
        if has_systemd() {
            systemctl(&["daemon-reload"])?;
        }
    }
    if !has_systemd() {
        root.remove(PID)?;
        root.remove(LOG)?;
        (1..=logs::BACKUPS).try_for_each(|number| root.remove(format!("{LOG}.{number}")).map(drop))?;
    }
    Ok(())
}

/// What to look at when the kubelet does not come up.
pub fn where_to_look(root: &Root) -> String {
    if has_systemd() {
        return "systemctl status kubelet; journalctl -xeu kubelet".into();
    }
    format!("{}; it ends with:\n{}", root.at(LOG).display(), daemon::tail(&root.at(LOG), 8))
}

/// `None` where it is told to listen nowhere.
fn health_address(root: &Root) -> Result<Option<String>> {
    let config: Value = yaml::value(&root.read(CONFIG)?.unwrap_or_default()).unwrap_or_default();
    let port = config["healthzPort"].as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or(10248);
    let host = crate::manifests::reachable(config["healthzBindAddress"].as_str());
    Ok((port != 0).then(|| crate::machine::join_host_port(&host, port)))
}

/// Waits until the kubelet says that it is well.
pub async fn wait(root: &Root, limit: Duration) -> Result<()> {
    let Some(address) = health_address(root)? else { return Ok(()) };
    let shown = base::duration::format(limit);
    say!("[kubelet-check] Waiting for a healthy kubelet at http://{address}/healthz. This can take up to {shown}");
    let started = base::clock::monotonic();
    loop {
        match is_well(&address).await {
            Ok(true) => {
                say!(
                    "[kubelet-check] The kubelet is healthy after {}",
                    base::duration::format(Duration::from_millis(started.elapsed().as_millis() as u64))
                );
                return Ok(());
            }
            _ if started.elapsed() > limit => bail!("the kubelet is not healthy after {shown}. Look at {}", where_to_look(root)),
            // systemd would start it again.
            _ if !has_systemd() && daemon::running(&root.at(PID), PROGRAM).is_none() => {
                bail!("the kubelet has exited. Look at {}", where_to_look(root))
            }
            _ => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn is_well(address: &str) -> Result<bool> {
    let client = outbound::Client::builder("kubeadm").proxies(outbound::Proxies::Direct).timeout(Duration::from_secs(5)).build();
    Ok(client.get(&format!("http://{address}/healthz"), 64 << 10).await?.status() == 200)
}

/// The kubelet's flags beside `arguments`: kubeadm's, then those of the machine's admin.
fn further_arguments(root: &Root) -> Result<Vec<String>> {
    let text = |file: &str| Ok::<_, anyhow::Error>(root.read(file)?.unwrap_or_default());
    Ok([
        words(&text(VERSION)?, "KUBELET_VERSION_ARGS"),
        words(&text(FLAGS)?, "KUBELET_KUBEADM_ARGS"),
        words(&text(OF_ADMIN)?, "KUBELET_EXTRA_ARGS"),
    ]
    .concat())
}

/// What a flag of the kubelet is on this machine.
pub fn flag(root: &Root, name: &str) -> Result<Option<String>> {
    let flags = further_arguments(root)?;
    Ok(flags.iter().rev().find_map(|flag| flag.strip_prefix("--")?.strip_prefix(name)?.strip_prefix('=').map(str::to_owned)))
}

/// The control group below which the kubelet puts its pods.
pub fn cgroup_root(root: &Root) -> Result<String> {
    let flags = further_arguments(root)?;
    let config: Value = yaml::value(&root.read(CONFIG)?.unwrap_or_default()).unwrap_or_default();
    let flag = flags.iter().rev().find_map(|flag| flag.strip_prefix("--cgroup-root="));
    let told = flag.or_else(|| config["cgroupRoot"].as_str()).unwrap_or_default();
    Ok(if told.is_empty() { "/" } else { told }.to_owned())
}

/// The images that kubeadm gave the runtime: `reset` takes them away.
const IMAGES: &str = "/var/lib/kubelet/kubeadm-images";

pub fn remember_images(root: &Root, names: &[String]) -> Result<()> {
    let mut known = given_images(root)?;
    known.extend(names.iter().cloned());
    known.sort();
    known.dedup();
    root.write(IMAGES, &format!("{}\n", known.join("\n")), 0o644)
}

pub fn given_images(root: &Root) -> Result<Vec<String>> {
    Ok(root.read(IMAGES)?.unwrap_or_default().lines().map(str::to_owned).collect())
}

/// The folder that pods' volumes are mounted below.
pub fn folder(root: &Root) -> PathBuf {
    root.at(KUBELET)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_read_as_they_are_written() {
        let flags = [Arg { name: "node-ip".into(), value: "192.0.2.1".into() }, Arg { name: "v".into(), value: "2".into() }];
        let text = environment(&flags);
        assert_eq!(text, "KUBELET_KUBEADM_ARGS=\"--node-ip=192.0.2.1 --v=2\"\n");
        assert_eq!(words(&text, "KUBELET_KUBEADM_ARGS"), ["--node-ip=192.0.2.1", "--v=2"]);
        assert!(words(&environment(&[]), "KUBELET_KUBEADM_ARGS").is_empty());
        assert!(words("OTHER=1\n", "KUBELET_KUBEADM_ARGS").is_empty());
    }

    #[test]
    fn systemd_has_no_objection() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("kubelet.service");
        std::fs::write(&file, unit().unwrap()).unwrap();
        let Ok(checked) = Command::new("systemd-analyze").arg("verify").arg(&file).output() else {
            return println!("SKIPPED: unit file verification: systemd-analyze is not installed");
        };
        assert!(checked.status.success() && checked.stderr.is_empty(), "{}", String::from_utf8_lossy(&checked.stderr));
    }

    #[tokio::test]
    async fn whether_the_kubelet_is_well() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let answers = async {
            for status in ["200 OK", "500 Internal Server Error"] {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
                stream.write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").as_bytes()).await.unwrap();
            }
        };
        let asks = async { (is_well(&address).await.unwrap(), is_well(&address).await.unwrap()) };
        assert_eq!(futures::future::join(answers, asks).await.1, (true, false));
    }

    #[test]
    fn the_kubelet_is_asked_where_it_listens() {
        let folder = tempfile::tempdir().unwrap();
        let root = Root(folder.path().to_owned());
        for (config, expected) in [
            ("maxPods: 3", Some("127.0.0.1:10248")),
            ("{healthzBindAddress: '::1', healthzPort: 7}", Some("[::1]:7")),
            ("healthzPort: 0", None),
        ] {
            root.write(CONFIG, config, 0o644).unwrap();
            assert_eq!(health_address(&root).unwrap().as_deref(), expected);
        }
    }
}
