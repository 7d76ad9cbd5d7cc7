//! `oxikube envtest`, with the command line of controller-runtime's `setup-envtest use`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use api::release::Release;
use kubelet::node::info::architecture;
use steps::say;

#[derive(clap::Args)]
pub struct Options {
    #[command(subcommand)]
    command: Command,
    /// What to print
    #[arg(short, long, global = true, value_enum, default_value = "overview")]
    print: Print,
    /// The links go in DIR/k8s/oxikube [default: ~/.local/share/oxikube/envtest]
    #[arg(long, global = true, value_name = "DIR", value_parser = super::absolute)]
    bin_dir: Option<PathBuf>,
    /// Use $KUBEBUILDER_ASSETS if it has the binaries
    #[arg(long, global = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    use_env: Option<bool>,
    /// Never download; always in effect
    #[arg(short, long, global = true)]
    installed_only: bool,
    /// Ignored with a warning unless it is this host's
    #[arg(long, global = true, default_value = "linux")]
    os: String,
    /// Ignored with a warning unless it is this host's
    #[arg(long, global = true, default_value = architecture())]
    arch: String,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Link etcd, kube-apiserver and kubectl to this binary, and print their directory
    Use {
        /// Kubernetes version, such as 1.36.x; an unsupported one gets the default and a warning
        #[arg(value_name = "VERSION")]
        selector: Option<String>,
        /// Like VERSION, but an unsupported one is an error
        #[arg(long, value_name = "VERSION", conflicts_with = "selector")]
        kubernetes_version: Option<Release>,
    },
}

#[derive(clap::ValueEnum, Clone, Copy)]
enum Print {
    Overview,
    Path,
    Env,
}

/// Followed by the version. envtest passes only its own flags, so the directory of the link selects it.
const VERSIONED: &str = "oxikube-";
const TOOLS: &[&str] = &["etcd", "kube-apiserver", "kubectl"];

pub fn run(options: Options) -> Result<()> {
    let Command::Use { selector, kubernetes_version } = options.command;
    let release = kubernetes_version.unwrap_or_else(|| select(&selector.unwrap_or_default()));
    if options.os != "linux" || options.arch != architecture() {
        eprintln!("Warning: ignoring {}/{}: the binaries are for linux/{}", options.os, options.arch, architecture());
    }
    let is_usable = |path: &PathBuf| options.use_env == Some(true) && TOOLS.iter().all(|tool| path.join(tool).exists());
    let directory = variable("KUBEBUILDER_ASSETS").filter(is_usable).map_or_else(|| install(options.bin_dir, release), Ok)?;
    let path = directory.to_string_lossy();
    match options.print {
        Print::Overview => {
            say!("Version: {}\nOS/Arch: linux/{}\nPath: {path}", release.git_version().trim_start_matches('v'), architecture())
        }
        // Without a newline, as Go programs use the output as it is.
        Print::Path => print!("{path}"),
        Print::Env => say!("export KUBEBUILDER_ASSETS='{}'", path.replace('\'', r"'\''")),
    }
    Ok(())
}

fn variable(name: &str) -> Option<PathBuf> {
    std::path::absolute(std::env::var_os(name)?).ok()
}

fn install(bin_dir: Option<PathBuf>, release: Release) -> Result<PathBuf> {
    let data = variable("XDG_DATA_HOME").or_else(|| Some(std::env::home_dir()?.join(".local/share")));
    let parent = bin_dir.or(data.map(|data| data.join("oxikube/envtest"))).context("this user has no home directory. Pass --bin-dir")?;
    // Kubebuilder's test suites look in bin/k8s when they run without make.
    let directory = parent.join("k8s").join(if release == Release::DEFAULT { "oxikube".into() } else { format!("{VERSIONED}{release}") });
    disposable::tools::link(&directory, TOOLS)?;
    Ok(directory)
}

/// The version of the envtest directory that `program` was started from.
pub fn release_of(program: &Path) -> Option<Release> {
    let link = if program.components().count() > 1 { program.to_owned() } else { host::programs::find(program.to_str()?)? };
    link.parent()?.canonicalize().ok()?.file_name()?.to_str()?.strip_prefix(VERSIONED)?.parse().ok()
}

/// The default if it matches, or else the newest that does.
fn select(selector: &str) -> Release {
    let mut candidates = [Release::DEFAULT].into_iter().chain(Release::all().rev());
    candidates.find(|release| selects(selector, release.git_version())).unwrap_or_else(|| {
        eprintln!("Warning: {}. The tests will run against {}", api::release::UnknownRelease(selector.into()), Release::DEFAULT);
        Release::DEFAULT
    })
}

/// Patch releases have the same API, so only the minor version counts.
fn selects(selector: &str, version: &str) -> bool {
    let minor = |text: &str| text.trim_start_matches('v').strip_prefix("1.")?.split('.').next()?.parse::<u32>().ok();
    let number = selector.trim_start_matches(['<', '>', '=', '~']);
    let (operator, number) = (&selector[..selector.len() - number.len()], number.trim_end_matches('!'));
    match minor(version).zip(minor(number)) {
        None => matches!(number, "" | "latest" | "latest-on-disk"),
        Some((own, wanted)) if own == wanted => !matches!(operator, "<" | ">"),
        Some((own, wanted)) => operator.starts_with(if own < wanted { '<' } else { '>' }),
    }
}
