//! `oxikube migrate`.

use std::path::PathBuf;

use anyhow::Result;

use super::backup::{TargetOptions, print_summary};

#[derive(clap::Args)]
pub struct Options {
    /// File from `etcdctl snapshot save`
    snapshot: PathBuf,
    /// Copy of /etc/kubernetes from a kubeadm control plane, with pki/ and, if possible, manifests/
    #[arg(long, value_name = "DIR", value_parser = |path: &str| std::fs::canonicalize(path))]
    from: PathBuf,
    #[command(flatten)]
    target: TargetOptions,
}

pub async fn run(options: Options) -> Result<()> {
    print_summary(operations::migrate::run(&options.snapshot, &options.from, &options.target.into()).await?).await
}
