//! The arguments and output of the lifecycle commands, one file each.

pub mod backup;
pub mod certificate;
pub mod cluster;
mod cluster_spec;
pub mod completion;
pub mod config;
pub mod dashboard;
pub mod down;
pub mod envtest;
pub mod image;
pub mod kind;
pub mod leave;
pub mod man;
pub mod migrate;
pub mod secrets_encrypt;
mod settings;
pub mod status;
pub mod support_bundle;
pub mod take_over;
pub mod token;
pub mod up;
pub mod upgrade;
pub mod version;
pub mod why;

use std::path::PathBuf;

use node_state::{Layout, layout};

/// The directories of a node; every command takes them.
#[derive(clap::Args, Clone, Debug)]
pub struct Directories {
    /// Directory for the datastore, images and volumes
    #[arg(long, default_value = layout::DATA, value_parser = absolute)]
    data_dir: PathBuf,
    /// Directory for sockets and pid files
    #[arg(long, default_value = layout::RUN, value_parser = absolute)]
    run_dir: PathBuf,
    /// Directory for config.yaml, certificates, kubeconfigs and static pod manifests
    #[arg(long, default_value = layout::CONFIG, value_parser = absolute)]
    config_dir: PathBuf,
}

/// The options of a command that only needs to know the node.
#[derive(clap::Args)]
pub struct Planned {
    /// Run the checks and print the steps, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub directories: Directories,
}

impl Directories {
    pub fn layout(&self) -> Layout {
        Layout { data: self.data_dir.clone(), run: self.run_dir.clone(), config: self.config_dir.clone() }
    }
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Text,
    Json,
}

fn absolute(path: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(path)
}
