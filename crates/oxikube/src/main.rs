//! The multi-call binary: parses the command line and composes components. Holds no logic of theirs.

#![forbid(unsafe_code)]

mod commands;
mod component;
mod memory;
mod removed_flags;
mod signals;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Result;
use clap::{CommandFactory, Parser, Subcommand};

/// Kubernetes in one binary.
#[derive(Parser)]
#[command(
    name = "oxikube",
    version,
    propagate_version = true,
    after_help = "Bundled tools, available as subcommands or by their own names: kubectl, kubeadm, etcdctl, etcdutl"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create or start a cluster on this host, or apply changes to the running node
    Up(Box<commands::up::Options<false>>),
    /// Join this host to an existing cluster
    Join(Box<commands::up::Options<true>>),
    /// Drain this node and remove it from its cluster
    Leave(commands::leave::Options),
    /// Manage disposable clusters for development and CI
    #[command(subcommand)]
    Cluster(Box<commands::cluster::Command>),
    /// Run a command of kind on disposable clusters; a link named kind does the same
    Kind(Box<commands::kind::Options>),
    /// Print a join command for another host
    Token(commands::token::Options),
    /// Manage the cluster's certificates
    #[command(subcommand)]
    Certificate(commands::certificate::Command),
    /// Upgrade the whole cluster to another binary, or change its Kubernetes version
    Upgrade(commands::upgrade::Options),
    #[command(hide = true)]
    UpgradeNode(commands::upgrade::NodeOptions),
    /// Return to the binary that ran before the last upgrade
    Rollback(commands::Planned),
    /// Stop this node and its pods, and clean up the host
    Down(commands::down::Options),
    /// Check this node and its cluster; exits with 1 if a check fails
    Status(commands::status::Options),
    /// Find the root cause of a failure, and suggest a fix
    Why(commands::why::Options),
    /// Collect status, findings, configuration and logs in an archive, without secrets
    SupportBundle(commands::support_bundle::Options),
    /// Save, restore, list and verify backups
    #[command(subcommand)]
    Backup(Box<commands::backup::Command>),
    /// Make this control plane the only one, after the others are permanently lost
    RecoverQuorum(commands::Planned),
    /// Make a cluster that was restored at a new address replace its original
    TakeOver(commands::take_over::Options),
    /// Take over a kubeadm cluster from its etcd snapshot and certificates
    Migrate(Box<commands::migrate::Options>),
    /// Inspect the encryption of Secrets at rest, or rotate its keys
    #[command(subcommand)]
    SecretsEncrypt(commands::secrets_encrypt::Command),
    /// Inspect the configuration
    #[command(subcommand)]
    Config(commands::config::Command),
    /// Serve a web dashboard for the cluster of a kubeconfig
    Dashboard(commands::dashboard::Options),
    /// Provide the binaries of controller-runtime's envtest, as setup-envtest does
    #[command(alias = "setup-envtest")]
    Envtest(commands::envtest::Options),
    /// Work with container images
    Image {
        #[command(subcommand)]
        command: commands::image::Command,
    },
    /// Print the version, the commit and the Kubernetes version
    Version(commands::version::Options),
    /// Print a shell completion script
    Completion(commands::completion::Options),
    /// Write the manual pages to a directory
    Man(commands::man::Options),
    #[command(flatten)]
    Component(component::Component),
}

fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let tool = component::run_plugin(&arguments)
        .or_else(|| kubectl::run_tool(&arguments))
        .or_else(|| etcdctl::run_tool(&arguments))
        .or_else(|| kubeadm::run_tool(&arguments, &operations::kubeadm_host::Whole));
    if let Some(code) = tool {
        return code;
    }
    // `cluster run` restores it for its command.
    let umask = rustix::process::umask(rustix::fs::Mode::empty());
    kubeadm::reset_umask();
    memory::disable_huge_pages();
    connections::raise_file_limit();
    let cli = match up_to_date(component::spread_name(arguments)).and_then(component::etcd_line) {
        Ok(Some(arguments)) => Cli::parse_from(arguments),
        Ok(None) => return ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {error:#}");
            return ExitCode::FAILURE;
        }
    };
    if matches!(cli.command, Command::Component(component::Component::Hollow(_))) {
        // Real nodes are other machines. These would take the processor from the API server at each of its answers.
        host::turns::never_interrupt();
    }
    if let Command::Cluster(command) = &cli.command
        && let Err(error) = commands::cluster::before_threads(command)
    {
        eprintln!("Error: {error:#}");
        return ExitCode::FAILURE;
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.on_thread_park(allocator::trim_if_requested);
    let runtime = match runtime.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("Error: starting the async runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    match runtime.block_on(run(cli.command, umask)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            base::logging::failed(&with_causes(&error));
            ExitCode::FAILURE
        }
    }
}

/// Like `{error:#}`, but without the causes that an error's own message already ends with.
fn with_causes(error: &anyhow::Error) -> String {
    let append = |text: String, cause: String| if text.ends_with(&cause) { text } else { format!("{text}: {cause}") };
    error.chain().map(ToString::to_string).reduce(append).unwrap_or_default()
}

/// Says what has become of flags of earlier versions, and leaves them out.
fn up_to_date(arguments: Vec<OsString>) -> Result<Vec<OsString>> {
    let component = arguments.get(1).cloned().unwrap_or_default();
    let has = |name: &str| {
        let program = Cli::command();
        let flags = program.find_subcommand(&component).into_iter().flat_map(|component| component.get_arguments());
        flags.into_iter().any(|flag| flag.get_long() == Some(name))
    };
    let (arguments, told) = removed_flags::modernize(arguments, has)?;
    told.iter().for_each(|line| eprintln!("{line}"));
    Ok(arguments)
}

async fn run(command: Command, umask: rustix::fs::Mode) -> Result<()> {
    match command {
        Command::Up(options) => commands::up::run(*options).await,
        Command::Join(options) => commands::up::run(*options).await,
        Command::Leave(options) => commands::leave::run(options).await,
        Command::Cluster(command) => commands::cluster::run(*command, umask).await,
        Command::Kind(options) => commands::kind::run(*options).await,
        Command::Certificate(command) => commands::certificate::run(command).await,
        Command::Token(options) => commands::token::run(options).await,
        Command::Upgrade(options) => commands::upgrade::run(options).await,
        Command::UpgradeNode(options) => commands::upgrade::run_on_node(options).await,
        Command::Rollback(options) => operations::rollback::run(&options.directories.layout(), options.dry_run).await,
        Command::Down(options) => commands::down::run(options).await,
        Command::Status(options) => commands::status::run(options).await,
        Command::Why(options) => commands::why::run(options).await,
        Command::SupportBundle(options) => commands::support_bundle::run(options).await,
        Command::Backup(command) => commands::backup::run(*command).await,
        Command::RecoverQuorum(options) => commands::backup::recover_quorum(options).await,
        Command::TakeOver(options) => commands::take_over::run(options).await,
        Command::Migrate(options) => commands::migrate::run(*options).await,
        Command::SecretsEncrypt(command) => commands::secrets_encrypt::run(command).await,
        Command::Config(command) => commands::config::run(command),
        Command::Dashboard(options) => commands::dashboard::run(options).await,
        Command::Envtest(options) => commands::envtest::run(options),
        Command::Image { command } => commands::image::run(command).await,
        Command::Version(options) => {
            commands::version::run(&options);
            Ok(())
        }
        Command::Completion(options) => commands::completion::run(&options, Cli::command()),
        Command::Man(options) => commands::man::run(&options, Cli::command()),
        Command::Component(component) => component.run().await,
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    /// "Kubernetes The Hard Way" for v1.10 to v1.21, and what others made of it.
    const APISERVER: &str = "kube-apiserver --advertise-address=192.0.2.1 --allow-privileged=true --apiserver-count=3 --audit-log-maxage=30 --audit-log-maxbackup=3 --audit-log-maxsize=100 \
        --audit-log-path=/var/log/audit.log --authorization-mode=Node,RBAC --bind-address=0.0.0.0 --client-ca-file=/k/ca.pem --enable-swagger-ui=true --etcd-cafile=/k/ca.pem \
        --etcd-certfile=/k/kubernetes.pem --etcd-keyfile=/k/kubernetes-key.pem --etcd-servers=https://192.0.2.1:2379,https://192.0.2.2:2379 --event-ttl=1h \
        --kubelet-certificate-authority=/k/ca.pem --kubelet-client-certificate=/k/kubernetes.pem --kubelet-client-key=/k/kubernetes-key.pem --kubelet-https=true \
        --service-account-key-file=/k/service-account.pem --service-cluster-ip-range=10.32.0.0/24 --service-node-port-range=30000-32767 --tls-cert-file=/k/kubernetes.pem \
        --tls-private-key-file=/k/kubernetes-key.pem --v=2";
    const OTHERS: &[&str] = &[
        "kube-controller-manager --address=0.0.0.0 --cluster-cidr=10.200.0.0/16 --cluster-name=kubernetes --cluster-signing-cert-file=/k/ca.pem --cluster-signing-key-file=/k/ca-key.pem \
         --kubeconfig=/k/c.kubeconfig --leader-elect=true --root-ca-file=/k/ca.pem --service-account-private-key-file=/k/sa-key.pem --service-cluster-ip-range=10.32.0.0/24 \
         --use-service-account-credentials=true --v=2",
        "kube-controller-manager --bind-address=0.0.0.0 --port=0 --horizontal-pod-autoscaler-use-rest-clients=true --experimental-cluster-signing-duration=87600h --kubeconfig=/k/c \
         --pod-eviction-timeout=5m0s --feature-gates=RotateKubeletServerCertificate=true --logtostderr=true --allocate-node-cidrs=true --cluster-cidr=10.200.0.0/16",
        "kube-scheduler --config=/etc/kubernetes/config/kube-scheduler.yaml --v=2",
        "kube-scheduler --address=127.0.0.1 --kubeconfig=/k/s.kubeconfig --leader-elect=true --alsologtostderr=true --logtostderr=false --log-dir=/var/log/kubernetes --v=2",
        "kubelet --config=/k/kubelet-config.yaml --container-runtime=remote --container-runtime-endpoint=unix:///var/run/containerd/containerd.sock --image-pull-progress-deadline=2m \
         --kubeconfig=/k/kubeconfig --network-plugin=cni --register-node=true --v=2",
        "kubelet --allow-privileged=true --anonymous-auth=false --authorization-mode=Webhook --client-ca-file=/k/ca.pem --cluster-dns=10.32.0.10 --cluster-domain=cluster.local \
         --container-runtime=remote --container-runtime-endpoint=unix:///var/run/crio/crio.sock --kubeconfig=/k/k --cni-conf-dir=/etc/cni/net.d --cni-bin-dir=/opt/cni/bin --pod-cidr=10.20.0.0/16 \
         --runtime-request-timeout=10m --tls-cert-file=/k/c --tls-private-key-file=/k/k --fail-swap-on=false --cgroup-driver=systemd --pod-infra-container-image=k8s.gcr.io/pause:3.2 --v=2",
        "kube-proxy --config=/var/lib/kube-proxy/kube-proxy-config.yaml",
        "kube-proxy --cluster-cidr=10.200.0.0/16 --kubeconfig=/k/p.kubeconfig --masquerade-all=true --proxy-mode=iptables --v=2",
        "etcd --name controller-0 --cert-file=/e/k.pem --key-file=/e/k-key.pem --peer-cert-file=/e/k.pem --peer-key-file=/e/k-key.pem --trusted-ca-file=/e/ca.pem --peer-trusted-ca-file=/e/ca.pem \
         --peer-client-cert-auth --client-cert-auth --initial-advertise-peer-urls https://192.0.2.1:2380 --listen-peer-urls https://192.0.2.1:2380 \
         --listen-client-urls https://192.0.2.1:2379,https://127.0.0.1:2379 --advertise-client-urls https://192.0.2.1:2379 --initial-cluster-token etcd-cluster-0 \
         --initial-cluster controller-0=https://192.0.2.1:2380 --initial-cluster-state new --data-dir=/var/lib/etcd",
    ];

    #[test]
    fn a_cause_is_printed_once() {
        let error = anyhow::anyhow!("not a CA").context("ca.crt: not a CA").context("starting the signer");
        assert_eq!(with_causes(&error), "starting the signer: ca.crt: not a CA");
    }

    fn parse(line: &str) -> Result<Command, String> {
        let words = std::iter::once("oxikube").chain(line.split_whitespace()).map(OsString::from).collect();
        let words = up_to_date(words).map_err(|error| error.to_string())?;
        Cli::try_parse_from(words).map(|cli| cli.command).map_err(|error| error.to_string())
    }

    #[test]
    fn command_lines_of_courses_start() {
        let further = [
            "--experimental-encryption-provider-config=/k/encryption-config.yaml --runtime-config=api/all",
            "--encryption-provider-config=/k/encryption-config.yaml --runtime-config=api/all=true --insecure-port=0 --storage-backend=etcd3",
            "--enable-admission-plugins=Initializers,NamespaceLifecycle,NodeRestriction,LimitRanger,ServiceAccount,DefaultStorageClass,ResourceQuota",
            "--admission-control=NamespaceLifecycle,LimitRanger,ServiceAccount,DefaultStorageClass,ResourceQuota",
            "--enable-admission-plugins=NamespaceLifecycle,LimitRanger,ServiceAccount,TaintNodesByCondition,Priority,DefaultTolerationSeconds,PersistentVolumeClaimResize",
        ];
        for more in further {
            let Command::Component(component::Component::KubeApiserver(options)) = parse(&format!("{APISERVER} {more}")).unwrap() else {
                panic!("another command")
            };
            assert_eq!(options.check(), Ok(()), "{more}");
        }
        for line in OTHERS {
            assert!(parse(line).is_ok(), "{line}: {:?}", parse(line).err());
        }
    }
}
