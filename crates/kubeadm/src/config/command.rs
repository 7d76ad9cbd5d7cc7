//! `kubeadm config`: printing defaults, checking and converting configuration files, listing images.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use serde_json::json;

use super::documents::{self, Documents, KUBELET, PROXY};
use super::types::{ResetConfiguration, UpgradeConfiguration};
use super::validate::Check;
use super::{ClusterConfiguration, InitConfiguration, JoinConfiguration, to_yaml, yaml};
use crate::image::Program;
use crate::printed::Printed;
use crate::settings::{Flags, Settings};
use crate::text::{print, say};
use crate::{components, image, machine};

#[derive(Debug, clap::Args)]
pub struct Options {
    /// Ignored: these commands do not contact a cluster
    #[arg(long, global = true, hide = true)]
    kubeconfig: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Print configuration
    Print {
        #[command(subcommand)]
        what: Print,
    },
    /// Validate a configuration file
    Validate {
        /// The file; - is the standard input
        #[arg(long)]
        config: Option<PathBuf>,
        /// Ignored: there is no experimental API version
        #[arg(long, hide = true)]
        allow_experimental_api: bool,
    },
    /// Convert a configuration file to the newest version
    Migrate {
        /// The file to read
        #[arg(long)]
        old_config: Option<PathBuf>,
        /// Output file; defaults to standard output
        #[arg(long)]
        new_config: Option<PathBuf>,
        /// Ignored: there is no experimental API version
        #[arg(long, hide = true)]
        allow_experimental_api: bool,
    },
    /// Interact with container images used by kubeadm
    Images {
        #[command(subcommand)]
        what: Images,
    },
}

#[derive(Debug, clap::Subcommand)]
#[expect(clippy::enum_variant_names, reason = "they are upstream's names of commands")]
enum Print {
    /// Print a configuration with all defaults for 'kubeadm init'
    InitDefaults(Parts),
    /// Print a configuration with all defaults for 'kubeadm join'
    JoinDefaults(Parts),
    /// Print a configuration with all defaults for 'kubeadm reset'
    ResetDefaults,
    /// Print a configuration with all defaults for 'kubeadm upgrade'
    UpgradeDefaults,
}

#[derive(Debug, clap::Args)]
struct Parts {
    /// Print these too: KubeProxyConfiguration, KubeletConfiguration
    #[arg(long, value_delimiter = ',')]
    component_configs: Vec<String>,
}

#[derive(Debug, clap::Subcommand)]
enum Images {
    /// Print the images of the control plane
    List {
        #[command(flatten)]
        told: ImageOptions,
        #[command(flatten)]
        printed: Printed,
    },
    /// Build the control-plane images locally and import them into the container runtime
    Pull {
        #[command(flatten)]
        told: ImageOptions,
        /// The container runtime's socket [default: unix:///var/run/containerd/containerd.sock]
        #[arg(long)]
        cri_socket: Option<String>,
    },
}

/// What could ask for images that are not there.
#[derive(Debug, clap::Args)]
struct ImageOptions {
    /// A kubeadm configuration file; - is the standard input
    #[arg(long)]
    config: Option<PathBuf>,
    /// Feature gates as name=true,...; none are supported, so enabling one is an error
    #[arg(long)]
    feature_gates: Option<String>,
    /// Image repository; ignored with a warning, because images are built locally
    #[arg(long)]
    image_repository: Option<String>,
    /// Kubernetes version; only this binary's version is supported
    #[arg(long)]
    kubernetes_version: Option<String>,
}

impl ImageOptions {
    fn settings(self, cri_socket: Option<String>) -> Result<Settings> {
        let Self { config, feature_gates, image_repository, kubernetes_version } = self;
        Flags { config, feature_gates, image_repository, kubernetes_version, cri_socket, ..Flags::default() }.settings()
    }
}

pub async fn run(options: Options, program: &dyn Program) -> Result<()> {
    match options.command {
        Command::Print { what: Print::InitDefaults(parts) } => {
            let documents = [to_yaml(&InitConfiguration::example())?, to_yaml(&ClusterConfiguration::example())?];
            print(&[&documents[..], &parts.texts()?].concat().join("---\n"));
        }
        Command::Print { what: Print::JoinDefaults(parts) } => {
            print(&[&[to_yaml(&JoinConfiguration::example())?], &parts.texts()?[..]].concat().join("---\n"));
        }
        Command::Print { what: Print::ResetDefaults } => print(&to_yaml(&ResetConfiguration::example())?),
        Command::Print { what: Print::UpgradeDefaults } => print(&to_yaml(&UpgradeConfiguration::example())?),
        Command::Validate { config, .. } => {
            let found = documents::read_strictly(&config.context("the --config flag is mandatory")?)?;
            check(complete(found)?)?;
            say!("ok");
        }
        Command::Migrate { old_config, new_config, .. } => {
            let found = documents::read_old(&old_config.context("the --old-config flag is mandatory")?)?;
            found.notes.iter().for_each(|note| eprintln!("[config] {note}"));
            let text = migrated(&check(complete(found)?)?)?;
            match new_config {
                Some(path) => std::fs::File::options()
                    .write(true)
                    .create(true)
                    .truncate(true)
                    .mode(0o600)
                    .open(&path)
                    .and_then(|mut file| file.write_all(text.as_bytes()))
                    .with_context(|| format!("failed to write the new configuration to the file {}", path.display()))?,
                None => print(&text),
            }
        }
        Command::Images { what: Images::List { told, printed } } => {
            told.settings(None)?;
            if printed.is_text() {
                say!("{}", image::PROGRAM);
            } else {
                printed.objects("Images", vec![json!({ "images": [image::PROGRAM] })])?;
            }
        }
        Command::Images { what: Images::Pull { told, cri_socket } } => {
            let settings = told.settings(cri_socket)?;
            let given = program.give_images(machine::socket_path(&settings.init.node_registration.cri_socket)).await?;
            given.iter().for_each(|name| say!("[config/images] Made {name}"));
        }
    }
    Ok(())
}

impl Parts {
    fn texts(&self) -> Result<Vec<String>> {
        let mut cluster = ClusterConfiguration::example();
        cluster.fill();
        let text = |kind: &String| match kind.as_str() {
            "KubeletConfiguration" => yaml(&components::kubelet(None, &cluster)?),
            "KubeProxyConfiguration" => yaml(&components::proxy(None, &cluster)),
            _ => bail!("--component-configs needs to contain some of [KubeProxyConfiguration KubeletConfiguration]"),
        };
        self.component_configs.iter().map(text).collect()
    }
}

/// With defaults, and with a name and an address where the file leaves them to the machine that it is for.
fn complete(mut found: Documents) -> Result<Documents> {
    let is_empty = found.init.is_none() && found.cluster.is_none() && found.join.is_none();
    if is_empty && found.reset.is_none() && found.upgrade.is_none() {
        bail!(
            "no InitConfiguration, ClusterConfiguration, JoinConfiguration, ResetConfiguration or UpgradeConfiguration is in the file: kubeadm has nothing to read there"
        );
    }
    found.reset.iter_mut().for_each(ResetConfiguration::fill);
    found.upgrade.iter_mut().for_each(UpgradeConfiguration::fill);
    if let Some(init) = &mut found.init {
        init.fill();
        crate::settings::complete_tokens(&mut init.bootstrap_tokens);
        crate::settings::complete_node(&mut init.node_registration);
        crate::settings::complete_endpoint(&mut init.local_api_endpoint);
    }
    if let Some(cluster) = &mut found.cluster {
        cluster.fill();
    }
    if let Some(join) = &mut found.join {
        join.fill();
        crate::settings::complete_node(&mut join.node_registration);
    }
    Ok(found)
}

fn check(found: Documents) -> Result<Documents> {
    let mut check = Check::default();
    check.documents(&found);
    check.finish()?;
    Ok(found)
}

fn migrated(found: &Documents) -> Result<String> {
    let mut texts = Vec::new();
    texts.extend(found.init.as_ref().map(to_yaml).transpose()?);
    texts.extend(found.cluster.as_ref().map(to_yaml).transpose()?);
    texts.extend(found.join.as_ref().map(to_yaml).transpose()?);
    texts.extend(found.reset.as_ref().map(to_yaml).transpose()?);
    texts.extend(found.upgrade.as_ref().map(to_yaml).transpose()?);
    for (value, (version, kind)) in [(&found.kubelet, KUBELET), (&found.proxy, PROXY)] {
        let Some(mut value) = value.clone() else { continue };
        (value["apiVersion"], value["kind"]) = (json!(version), json!(kind));
        texts.push(yaml(&value)?);
    }
    Ok(texts.join("---\n"))
}
