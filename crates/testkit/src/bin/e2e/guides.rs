//! Runs the `sh` blocks of the README and the guides as a reader types them, with the default directories.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use testkit::TestHost;
use testkit::host::run as execute;
use testkit::lan::Lans;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// Skips the block on the next line. A reason follows.
const SKIP: &str = "<!-- not run: ";
/// Mount points outside /etc, which the test may have to create on the real host.
const MOUNT_POINTS: [&str; 4] = ["/var/lib/oxikube", "/run/oxikube", "/run/containerd", "/opt/cni"];

const ETCD: &[&str] = &["oxikube etcd --data-dir etcd >etcd.log 2>&1 &", "oxikube etcdctl endpoint health"];
const CLUSTER: &[&str] = &["export KUBECONFIG=/etc/kubernetes/admin.conf"];
const DISPOSABLE: &[&str] = &["export OXIKUBE_CLUSTERS_DIR=$HOME/clusters", "trap 'oxikube cluster delete --all' EXIT"];

/// Each page, with the setup that it assumes. The pages after the README use its cluster and its Deployment.
const GUIDES: &[(&str, &[&str])] = &[
    ("docs/quick-start.md", &[]),
    ("docs/moving-etcd-data.md", ETCD),
    ("docs/reference/etcdctl.md", ETCD),
    ("docs/reference/etcd-http.md", ETCD),
    ("docs/reference/etcd-authentication.md", ETCD),
    ("README.md", &["oxikube up"]),
    ("docs/ingress.md", CLUSTER),
    ("docs/autoscaling.md", CLUSTER),
    ("docs/addons.md", CLUSTER),
    ("docs/configuration.md", CLUSTER),
    ("docs/services-and-dns.md", CLUSTER),
    ("docs/registries-and-images.md", CLUSTER),
    ("docs/monitoring.md", CLUSTER),
    ("docs/nodes.md", CLUSTER),
    ("docs/high-availability.md", CLUSTER),
    ("docs/secrets-encryption.md", CLUSTER),
    ("docs/certificates.md", CLUSTER),
    ("docs/backup-and-restore.md", CLUSTER),
    ("docs/ipv6.md", CLUSTER),
    ("docs/hollow-nodes.md", CLUSTER),
    ("docs/disposable-clusters.md", DISPOSABLE),
    ("docs/ci.md", DISPOSABLE),
];

/// Gives the host private default directories. Guides also write elsewhere in /etc, hence the overlay; its upper layer is on tmpfs because
/// /tmp may itself be on overlayfs.
const ISOLATE: &str = r#"
cd "$0"
mkdir -m 0700 overlay
mount -t tmpfs overlay overlay
mkdir -m 0755 overlay/upper overlay/work
mount -t overlay -o "lowerdir=/etc,upperdir=$0/overlay/upper,workdir=$0/overlay/work" etc /etc
for directory in /etc/kubernetes "$@"; do
    mkdir -p -m 0755 "$directory" "$0$directory"
    mount --bind "$0$directory" "$directory"
done
"#;

/// Runs its arguments in one shell. A failed command is retried, because a reader is slower than the controllers and a script is not.
const SESSION: &str = r#"
set -o pipefail
export HOME=$0 PATH=$0/bin:$PATH
unset KUBECONFIG
cd "$1" && shift || exit
sudo() { "$@"; }
trap 'kill $(jobs -p) 2>/dev/null; wait' EXIT
for step in "$@"; do
    deadline=$((SECONDS + 60))
    until eval "$step" >"$HOME/output" 2>&1; do
        if ((SECONDS > deadline)); then echo "failed: $step"; cat "$HOME/output"; exit 1; fi
        sleep 1
    done
done
"#;

pub fn run(binary: &Path) -> Result<()> {
    let created: Vec<&str> = MOUNT_POINTS.into_iter().filter(|path| !Path::new(path).exists()).collect();
    let result = follow(binary);
    created.into_iter().for_each(|path| drop(fs::remove_dir(path)));
    result
}

fn follow(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let host = TestHost::on_lan("guide", &lans, 0, 1)?;
    execute(host.command("sh").args(["-ec", ISOLATE]).arg(host.folder()).args(MOUNT_POINTS))?;
    fs::create_dir(host.path("bin"))?;
    symlink(binary.canonicalize()?, host.path("bin/oxikube"))?;
    let result = GUIDES.iter().try_for_each(|&(page, setup)| follow_page(&host, page, setup).context(page));
    result.and(session(&host, &["oxikube down --force --delete-data"]))
}

fn follow_page(host: &TestHost, page: &str, setup: &[&str]) -> Result<()> {
    let commands = commands(&fs::read_to_string(Path::new(REPOSITORY).join(page))?)?;
    ensure!(!commands.is_empty(), "the page has no commands to run");
    session(host, &setup.iter().copied().chain(commands.iter().map(String::as_str)).collect::<Vec<_>>())
}

/// Runs `commands` in a new directory that contains only the examples.
fn session(host: &TestHost, commands: &[&str]) -> Result<()> {
    let directory = tempfile::tempdir_in(host.folder())?;
    symlink(Path::new(REPOSITORY).join("examples"), directory.path().join("examples"))?;
    execute(host.command("timeout").args(["10m", "bash", "-c", SESSION]).arg(host.folder()).arg(directory.path()).args(commands))
}

/// Splits a page's blocks into commands, keeping continuation lines and `<<END` here-documents together.
fn commands(page: &str) -> Result<Vec<String>> {
    let (mut commands, mut lines, mut previous) = (Vec::new(), page.lines(), "");
    while let Some(line) = lines.next() {
        if line.trim() == "```sh" && !previous.trim().starts_with(SKIP) {
            let mut command = String::new();
            for line in lines.by_ref().take_while(|line| line.trim() != "```") {
                command.extend([line, "\n"]);
                let continues = if command.contains("<<END") { line != "END" } else { line.ends_with('\\') };
                if !continues {
                    commands.push(std::mem::take(&mut command));
                }
            }
            ensure!(command.is_empty(), "unterminated command: {command}");
        }
        previous = line;
    }
    Ok(commands)
}
