//! kubeadm: makes control planes and nodes out of machines, with upstream's commands, files and objects. What only the whole program can do (making its own
//! image, asking the container runtime) it is given as `Program`.

mod addons;
mod certs;
mod completion;
mod components;
mod config;
mod connection;
pub mod daemon;
pub mod discovery;
mod image;
mod init;
mod join;
pub mod joining;
mod kubeconfigs;
pub mod logs;
pub mod machine;
mod manifests;
pub mod members;
pub mod objects;
mod patches;
mod phases;
mod printed;
mod reset;
mod root;
mod service;
mod settings;
mod text;
pub mod token;
mod upgrade;
mod uploaded;
mod usage;
mod version;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;

pub use addons::dns_pod;
pub use async_trait::async_trait;
pub use config::types::{BootstrapToken, Span};
pub use image::{PROGRAM, Program};
pub use reset::unmount_below;
pub use uploaded::{cipher, decrypt, encrypt, fetch, share};

const NAME: &str = "kubeadm";

/// Makes a cluster out of machines.
#[derive(Debug, Parser)]
#[command(name = NAME, disable_version_flag = true)]
struct Cli {
    /// Path to the host's root file system
    #[arg(long, global = true)]
    rootfs: Option<PathBuf>,
    /// Log verbosity, 0 to 10
    #[arg(short = 'v', long = "v", global = true, default_value_t = 0)]
    verbosity: u8,
    /// Per-file log levels (ignored)
    #[arg(long, global = true, hide = true)]
    vmodule: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Manage certificates
    #[command(alias = "certificates")]
    Certs(certs::command::Options),
    /// Output shell completion code for the specified shell (bash or zsh)
    Completion(completion::Options),
    /// Print, check and convert configurations
    Config(config::command::Options),
    /// Set up the control plane of a new cluster on this host
    Init(Box<init::Options>),
    /// Join this host to a cluster, as a worker or a control plane
    Join(Box<join::Options>),
    /// Generate kubeconfig files
    Kubeconfig(kubeconfigs::Options),
    /// Revert the changes that 'kubeadm init' or 'kubeadm join' made to this host
    Reset(reset::Options),
    /// Manage bootstrap tokens
    Token(token::command::Options),
    /// Upgrade your cluster smoothly to a newer version with this command
    Upgrade(Box<upgrade::Options>),
    /// Print the version of kubeadm
    Version(version::Options),
}

/// Whether `init` or `join`, of this program or of upstream's, has made this machine a node.
pub fn has_node() -> bool {
    let root = root::Root::default();
    root.has(service::CONFIG) || root.has(service::FLAGS)
}

/// Runs kubeadm if the program is called as that, or its first argument says so; nothing else of the program runs then.
pub fn run_tool(arguments: &[OsString], program: &'static dyn Program) -> Option<ExitCode> {
    let called_as = Path::new(arguments.first()?).file_name()?;
    let rest = if called_as == NAME {
        &arguments[1..]
    } else if arguments.get(1).is_some_and(|word| word == NAME) {
        &arguments[2..]
    } else {
        return None;
    };
    let cli = match usage::parse(rest) {
        Ok(cli) => cli,
        Err(code) => return Some(code),
    };
    reset_umask();
    base::logging::init(cli.verbosity.into());
    Some(match run(cli, program) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}", words(&error));
            ExitCode::from(code_of(&error))
        }
    })
}

/// Makes file modes independent of the caller, also in child processes: 000 would expose files, and 077 would hide volumes from non-root containers.
pub fn reset_umask() {
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
}

/// The error and its causes; of what the API server says only the sentence.
pub fn words(error: &anyhow::Error) -> String {
    let mut words: Vec<String> = Vec::new();
    for cause in error.chain() {
        if let Some(kube::Error::Api(status)) = cause.downcast_ref() {
            words.push(status.message.clone());
            break;
        }
        let text = cause.to_string();
        // Some libraries put the words of the cause into their own.
        if words.last().is_none_or(|last| !last.contains(&text)) {
            words.push(text);
        }
    }
    words.join(": ")
}

/// Upstream's codes (cmd/kubeadm/app/util/error.go).
fn code_of(error: &anyhow::Error) -> u8 {
    const PREFLIGHT: u8 = 2;
    const VALIDATION: u8 = 3;
    if error.downcast_ref::<phases::preflight::Failed>().is_some() {
        PREFLIGHT
    } else if error.downcast_ref::<config::validate::Invalid>().is_some() {
        VALIDATION
    } else {
        1
    }
}

fn run(cli: Cli, program: &'static dyn Program) -> Result<()> {
    if let Some(root) = &cli.rootfs {
        rustix::process::chroot(root).with_context(|| format!("--rootfs {}", root.display()))?;
        std::env::set_current_dir("/").context("--rootfs")?;
    }
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().context("starting the async runtime")?;
    runtime.block_on(async {
        match cli.command {
            Command::Certs(options) => certs::command::run(options).await,
            Command::Completion(options) => completion::run(&options, program),
            Command::Config(options) => config::command::run(options, program).await,
            Command::Init(options) => init::start(*options, program).await,
            Command::Join(options) => join::start(*options, program).await,
            Command::Kubeconfig(options) => kubeconfigs::run(options),
            Command::Reset(options) => reset::start(options, program).await,
            Command::Token(options) => token::command::run(options).await,
            Command::Upgrade(options) => upgrade::run(*options, program).await,
            Command::Version(options) => version::run(&options),
        }
    })
}
