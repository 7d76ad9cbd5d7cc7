//! `kubeadm reset`: takes this machine out of its cluster and removes what `init` or `join` made on it, also after one that failed half-way. Other files stay.

use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use futures::future::{BoxFuture, FutureExt};
use serde_json::Value;

use crate::config::defaults::{CRI_SOCKET, ETCD_DATA};
use crate::config::documents;
use crate::config::types::ResetConfiguration;
use crate::config::validate::Check;
use crate::image::Program;
use crate::manifests::{COMPONENTS, ETCD, data_dir, flag};
use crate::phases::{Phase, Shared, listing, preflight, run, run_named};
use crate::root::{KUBELET, MANIFESTS, Root, TEMPORARY, conf, manifest};
use crate::text::{print, say};
use crate::{connection, machine, members, service};

const LEAVE: &str = "remove-etcd-member";
const CLEAN: &str = "cleanup-node";
const CONFIGS: [&str; 6] = ["admin", "super-admin", "kubelet", "bootstrap-kubelet", "controller-manager", "scheduler"];

#[derive(Debug, clap::Args)]
pub struct Options {
    /// `phase` and a phase, to run that alone
    words: Vec<String>,
    /// Directory of the certificates [default: /etc/kubernetes/pki]
    #[arg(long)]
    cert_dir: Option<String>,
    /// Remove the directory /etc/kubernetes/tmp, with what upgrades saved there
    #[arg(long)]
    cleanup_tmp_dir: bool,
    /// A kubeadm configuration file; - is the standard input
    #[arg(long)]
    config: Option<PathBuf>,
    /// CRI socket; defaults to the one that the kubelet uses
    #[arg(long)]
    cri_socket: Option<String>,
    /// Print the steps without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
    /// Checks whose errors are shown as warnings
    #[arg(long, value_delimiter = ',')]
    ignore_preflight_errors: Vec<String>,
    /// Kubeconfig file for connecting to the cluster
    #[arg(long, default_value = connection::ADMIN)]
    kubeconfig: PathBuf,
    /// Phases to skip
    #[arg(long, value_delimiter = ',')]
    skip_phases: Vec<String>,
}

impl Options {
    /// With what the file says where a flag says nothing.
    fn configuration(&self) -> Result<ResetConfiguration> {
        let mut told = ResetConfiguration::default();
        if let Some(path) = &self.config {
            let found = documents::read(path)?;
            told = found.reset.with_context(|| format!("no ResetConfiguration found in {}", path.display()))?;
        }
        told.fill();
        told.certificates_dir = self.cert_dir.clone().unwrap_or(told.certificates_dir);
        told.cri_socket = self.cri_socket.clone().unwrap_or(told.cri_socket);
        told.cleanup_tmp_dir |= self.cleanup_tmp_dir;
        told.dry_run |= self.dry_run;
        told.force |= self.force;
        told.ignore_preflight_errors.extend(self.ignore_preflight_errors.iter().cloned());
        if !self.skip_phases.is_empty() {
            told.skip_phases.clone_from(&self.skip_phases);
        }
        let mut check = Check::default();
        check.reset(&told);
        check.finish()?;
        Ok(told)
    }
}

/// What the phases share.
struct Reset {
    told: ResetConfiguration,
    kubeconfig: PathBuf,
    root: Root,
    program: &'static dyn Program,
    plan: Plan,
    /// Whether the phase `CLEAN` is to come.
    cleans: bool,
}

impl Shared for Reset {}

/// Upstream's names and order (cmd/kubeadm/app/cmd/reset.go).
fn phases() -> Vec<Phase<Reset>> {
    vec![
        Phase::one("preflight", "Prompt for confirmation and run preflight checks", &[], &[], check),
        Phase::one(LEAVE, "Remove the local etcd member and its data", &[], &[], leave_etcd),
        Phase::one(CLEAN, "Stop the kubelet and its pods, and remove the files", &[], &[], clean),
    ]
}

/// The end of `kubeadm reset --help`.
pub fn help() -> String {
    listing(&phases())
}

pub async fn start(options: Options, program: &'static dyn Program) -> Result<()> {
    let (told, root) = (options.configuration()?, Root::default());
    let runs = |name: &str| options.words.get(1).map_or_else(|| !told.skip_phases.iter().any(|phase| phase == name), |phase| phase == name);
    let (plan, cleans) = (Plan::of(&root, &told, runs(LEAVE))?, runs(CLEAN));
    let reset = Reset { told, kubeconfig: options.kubeconfig, root, program, plan, cleans };
    match options.words.split_first() {
        None => run(&phases(), &reset.told.skip_phases, &reset).await,
        Some((word, phase)) if word == "phase" => run_named(&phases(), phase, &reset).await,
        Some((word, _)) => bail!("unknown command {word:?} for \"kubeadm reset\""),
    }
}

fn check(reset: &Reset) -> BoxFuture<'_, Result<()>> {
    let checked = || {
        if !reset.told.force && !reset.told.dry_run {
            confirm()?;
        }
        say!("[preflight] Running pre-flight checks");
        preflight::of_reset(reset.program, &reset.told.ignore_preflight_errors)
    };
    std::future::ready(checked()).boxed()
}

fn leave_etcd(reset: &Reset) -> BoxFuture<'_, Result<()>> {
    async {
        let Some(url) = &reset.plan.peer_url else { return Ok(()) };
        if reset.told.dry_run {
            say!("[dryrun] Would remove the etcd member with the peer URL {url}, where there are others");
            return Ok(());
        }
        members::leave(&reset.root, &reset.kubeconfig, &reset.told.certificates_dir, url).await;
        // Else it goes when etcd has ended.
        if let Some(folder) = reset.plan.etcd_data.as_ref().filter(|_| !reset.cleans) {
            say!("[reset] Deleting the data of etcd: {folder}");
            remove_folder(&reset.root.at(folder))?;
        }
        Ok(())
    }
    .boxed()
}

fn clean(reset: &Reset) -> BoxFuture<'_, Result<()>> {
    async {
        let Reset { told, root, program, plan, .. } = reset;
        if told.dry_run {
            say!("[dryrun] Would stop the kubelet, end its pods and delete:\n{}", plan.listing());
            return Ok(());
        }
        say!("[reset] Stopping the kubelet service");
        service::stop(root).await?;
        let endpoint = if told.cri_socket.is_empty() { known_socket(root) } else { told.cri_socket.clone() };
        let socket = machine::socket_path(&endpoint);
        if plan.had_kubelet || socket.exists() {
            match program.clean_runtime(socket, &service::folder(root), &service::given_images(root)?).await {
                Ok(count) => say!("[reset] Removed {count} pods from the container runtime"),
                Err(error) => {
                    say!(
                        "[reset] Could not remove pods from the container runtime at {}: {error:#}. Start it, then: kubeadm reset",
                        socket.display()
                    )
                }
            }
        }
        say!("[reset] Unmounting mounted directories in {KUBELET:?}");
        unmount_below(&service::folder(root))?;
        if plan.had_kubelet {
            program.clean_kernel(&service::cgroup_root(root)?)?;
        }
        say!("[reset] Deleting:\n{}", plan.listing());
        plan.carry_out(root)?;
        service::remove(root)?;
        say!("\nThis host has been reset. The pod network's configuration (/etc/cni/net.d) and your $HOME/.kube/config were not removed.");
        Ok(())
    }
    .boxed()
}

fn confirm() -> Result<()> {
    print(
        "[reset] WARNING: Changes made to this host by 'kubeadm init' or 'kubeadm join' will be reverted.\n[reset] Are you sure you want to proceed? [y/N]: ",
    );
    std::io::stdout().flush().context("asking")?;
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer).context("reading the answer")?;
    if !matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        bail!("aborted reset operation");
    }
    Ok(())
}

/// The runtime that the kubelet was started with.
fn known_socket(root: &Root) -> String {
    let flags = root.read(service::FLAGS).ok().flatten().unwrap_or_default();
    let told = flags.split(['"', ' ', '\n']).find_map(|word| word.strip_prefix("--container-runtime-endpoint="));
    told.unwrap_or(CRI_SOCKET).to_owned()
}

/// What is there and goes.
struct Plan {
    folders: Vec<String>,
    files: Vec<String>,
    had_kubelet: bool,
    /// Where other members of etcd reached the one that ran here.
    peer_url: Option<String>,
    etcd_data: Option<String>,
}

impl Plan {
    /// `leaves_etcd`: who leaves that phase out keeps etcd's data.
    fn of(root: &Root, told: &ResetConfiguration, leaves_etcd: bool) -> Result<Self> {
        let etcd = root.read(manifest(ETCD))?;
        let had_kubelet = root.has(service::CONFIG) || root.has(service::FLAGS);
        let mut folders = vec![KUBELET.to_owned(), told.certificates_dir.clone()];
        if told.cleanup_tmp_dir {
            folders.push(TEMPORARY.to_owned());
        }
        let (mut peer_url, mut etcd_data) = (None, None);
        if let Some(text) = &etcd {
            let pod: Value = yaml::value(text).unwrap_or_default();
            etcd_data = leaves_etcd.then(|| data_dir(&pod).unwrap_or(ETCD_DATA).to_owned());
            folders.extend(etcd_data.clone());
            peer_url = flag(&pod, "initial-advertise-peer-urls").map(str::to_owned);
        }
        let configs = CONFIGS.iter().map(|name| conf(name));
        // The folder of manifests may have pods of others.
        let manifests = COMPONENTS.iter().chain([&ETCD]).map(|name| manifest(name));
        let files: Vec<String> = configs.chain(manifests).filter(|path| root.has(path)).collect();
        // Without files of kubeadm's in it, a link there leads to the kubelet of somebody else.
        folders.retain(|path| root.has(path) && (had_kubelet || path != KUBELET || !root.at(path).is_symlink()));
        Ok(Self { folders, files, had_kubelet, peer_url, etcd_data })
    }

    fn listing(&self) -> String {
        let lines: Vec<String> = self.folders.iter().chain(&self.files).map(|path| format!("  {path}")).collect();
        if lines.is_empty() { "  nothing: there is nothing of kubeadm here".into() } else { lines.join("\n") }
    }

    fn carry_out(&self, root: &Root) -> Result<()> {
        remove_logs(root)?;
        self.files.iter().try_for_each(|path| root.remove(path).map(drop))?;
        self.folders.iter().try_for_each(|path| remove_folder(&root.at(path)))?;
        // Empty folders are nobody's.
        for folder in [MANIFESTS, crate::root::KUBERNETES] {
            let path = root.at(folder);
            if std::fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_none()) {
                remove_folder(&path)?;
            }
        }
        Ok(())
    }
}

/// The logs of the kubelet's pods, in folders that end with the pods' UIDs, and the links by which log collectors find them.
fn remove_logs(root: &Root) -> Result<()> {
    let entries =
        |folder: &Path| -> Vec<PathBuf> { std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect() };
    let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let pods: Vec<String> = entries(&root.at(KUBELET).join("pods")).iter().map(|path| name(path)).collect();
    // A kubelet that was stopped early has no folder for a static pod yet, which has written all the same.
    let is_static =
        |folder: &str| COMPONENTS.iter().chain([&ETCD]).any(|component| folder.starts_with(&format!("kube-system_{component}-")));
    let is_ours = |folder: &Path| {
        let folder = name(folder);
        is_static(&folder) || folder.rsplit('_').next().is_some_and(|uid| pods.iter().any(|pod| pod == uid))
    };
    for link in entries(&root.at("/var/log/containers")) {
        if std::fs::read_link(&link).is_ok_and(|file| file.ancestors().any(is_ours)) {
            std::fs::remove_file(&link).with_context(|| format!("removing {}", link.display()))?;
        }
    }
    entries(&root.at("/var/log/pods")).iter().filter(|folder| is_ours(folder)).try_for_each(|folder| remove_folder(folder))
}

fn remove_folder(folder: &Path) -> Result<()> {
    // A link to another disk, or a disk of its own, stays and is emptied.
    if folder.is_symlink() || host::mounts::is_mount_point(folder)? {
        return std::fs::read_dir(folder).into_iter().flatten().try_for_each(|entry| Ok(trash::remove(&entry?.path())?));
    }
    Ok(trash::remove(folder)?)
}

/// Unmounts what is mounted below `folder`, deepest first.
pub fn unmount_below(folder: &Path) -> Result<()> {
    // The mount table knows no links, and what is deleted next would be deleted in the mounts that were missed.
    let folder = match folder.canonicalize() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        real => real.with_context(|| format!("finding {}", folder.display()))?,
    };
    for point in host::mounts::below(&folder).context("reading the mount table")?.into_iter().filter(|point| *point != folder) {
        rustix::mount::unmount(&point, rustix::mount::UnmountFlags::DETACH).with_context(|| format!("unmounting {}", point.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_checked_as_files_are() {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            reset: Options,
        }
        let read = |line: &str| <Line as clap::Parser>::parse_from(line.split(' ')).reset.configuration();
        assert_eq!(read("reset --cert-dir /srv/pki").unwrap().certificates_dir, "/srv/pki");
        assert!(read("reset --cert-dir pki").unwrap_err().to_string().contains("path is not absolute"));
    }

    #[test]
    fn mounts_behind_a_link_are_unmounted() {
        assert!(rustix::process::geteuid().is_root(), "this test needs root: it mounts a file system");
        let folder = tempfile::tempdir().unwrap();
        let (link, point) = (folder.path().join("link"), folder.path().join("real/volume"));
        std::fs::create_dir_all(&point).unwrap();
        std::os::unix::fs::symlink("real", &link).unwrap();
        host::mounts::mount_tmpfs(&point, None).unwrap();
        let done = unmount_below(&link);
        let is_left = host::mounts::is_mount_point(&point);
        host::mounts::unmount(&point).unwrap();
        assert!(done.is_ok() && !is_left.unwrap(), "{done:?}");
    }

    #[test]
    fn what_was_made_goes_and_the_rest_stays() {
        let folder = tempfile::tempdir().unwrap();
        let root = Root(folder.path().to_owned());
        let ours = [
            "/etc/kubernetes/admin.conf",
            "/etc/kubernetes/pki/etcd/ca.crt",
            "/var/lib/kubelet/config.yaml",
            "/etc/kubernetes/manifests/kube-scheduler.yaml",
        ];
        let theirs = ["/etc/kubernetes/policy.yaml", "/etc/kubernetes/manifests/mine.yaml"];
        ours.iter().chain(&theirs).for_each(|path| root.write(path, "x", 0o600).unwrap());
        let pod = "spec:\n  containers: [{command: [etcd, '--initial-advertise-peer-urls=https://a:2380']}]\n  volumes: [{name: etcd-data, hostPath: {path: /data/etcd}}]\n";
        root.write(manifest(ETCD), pod, 0o600).unwrap();
        root.write("/data/etcd/member/db", "x", 0o600).unwrap();
        root.write("/data/mine", "x", 0o600).unwrap();
        root.write(format!("{TEMPORARY}/x/snapshot.db"), "x", 0o600).unwrap();
        let mut told = ResetConfiguration::default();
        told.fill();
        let plan = Plan::of(&root, &told, true).unwrap();
        assert!(plan.had_kubelet && plan.peer_url.as_deref() == Some("https://a:2380"));
        plan.carry_out(&root).unwrap();
        assert!(ours.iter().all(|path| !root.has(path)) && !root.has("/data/etcd"));
        assert!(theirs.iter().all(|path| root.has(path)) && root.has("/data/mine") && root.has(TEMPORARY));
        // A second time there is nothing to do, but what is asked for now.
        let again = Plan::of(&root, &told, true).unwrap();
        assert!(!again.had_kubelet && again.listing().contains("nothing"));
        again.carry_out(&root).unwrap();
        Plan::of(&root, &ResetConfiguration { cleanup_tmp_dir: true, ..told }, true).unwrap().carry_out(&root).unwrap();
        assert!(!root.has(TEMPORARY));
    }

    #[test]
    fn the_data_of_etcd_behind_a_link() {
        let folder = tempfile::tempdir().unwrap();
        let root = Root(folder.path().to_owned());
        root.write("/disk/etcd/member/db", "x", 0o600).unwrap();
        root.write("/var/lib/other", "x", 0o600).unwrap();
        std::os::unix::fs::symlink(root.at("/disk/etcd"), root.at(ETCD_DATA)).unwrap();
        for leaves_etcd in [false, true] {
            root.write(manifest(ETCD), "spec: {}", 0o600).unwrap();
            Plan::of(&root, &ResetConfiguration::example(), leaves_etcd).unwrap().carry_out(&root).unwrap();
            assert_eq!((root.has("/disk/etcd/member"), root.at(ETCD_DATA).is_symlink()), (!leaves_etcd, true));
        }
    }
}
