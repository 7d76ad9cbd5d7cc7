//! `oxikube backup` and `oxikube recover-quorum`.

use std::path::PathBuf;

use anyhow::Result;
use backup::catalog::Entry;
use backup::human_bytes;
use node_state::Installation;
use operations::install::Target;
use operations::restore;
use serde_json::{Value, json};
use steps::backups::{self, Input};
use steps::say;

use super::settings::{BackupSettings, Settings};
use super::{Directories, Format};

#[derive(clap::Subcommand)]
pub enum Command {
    /// Save the datastore, CAs, keys and configuration in one file
    Save {
        /// File to write [default: a new file in the backup directory, also uploaded if S3 is configured]
        #[arg(conflicts_with_all = ["backup-s3-url", "backup-dir"])]
        file: Option<PathBuf>,
        /// Replace FILE if it exists
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        directories: Directories,
        #[command(flatten)]
        settings: BackupSettings<true>,
    },
    /// Restore a backup on this host, and start it as the cluster's only control plane
    Restore {
        #[command(flatten)]
        source: Source,
        /// Restore even if the node is not expected to start, or cannot decrypt some objects
        #[arg(long)]
        ignore_preflight_errors: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Let a restored or cloned host write to the S3 bucket and backup directory of its original
    Resume {
        /// Show the suspended destinations, without changing anything
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        directories: Directories,
    },
    /// List the backups in the backup directory and in S3
    #[command(alias = "ls")]
    List {
        /// Output format
        #[arg(short, long, default_value = "text")]
        output: Format,
        #[command(flatten)]
        directories: Directories,
        #[command(flatten)]
        settings: BackupSettings<false>,
    },
    /// Read a whole backup and check its integrity
    Verify {
        #[command(flatten)]
        source: Source,
        #[command(flatten)]
        directories: Directories,
        #[command(flatten)]
        settings: BackupSettings<false>,
    },
}

#[derive(clap::Args)]
pub struct Source {
    /// Path or s3:// URL of the backup
    file: PathBuf,
    /// File with the age private key of an encrypted backup
    #[arg(short, long, value_name = "FILE")]
    identity: Option<PathBuf>,
}

impl From<Source> for Input {
    fn from(source: Source) -> Self {
        Self { location: source.file, identity: source.identity }
    }
}

#[derive(clap::Args)]
pub struct TargetOptions {
    /// Replace existing data on this host; it is kept in replaced/ in the data directory
    #[arg(long)]
    force: bool,
    /// Check and report, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    directories: Directories,
    #[command(flatten)]
    settings: Settings<false>,
}

impl From<TargetOptions> for Target {
    fn from(options: TargetOptions) -> Self {
        Self {
            layout: options.directories.layout(),
            changes: options.settings.0,
            force: options.force,
            dry_run: options.dry_run,
            ignore_preflight_errors: false,
        }
    }
}

pub async fn run(command: Command) -> Result<()> {
    match command {
        Command::Save { file, force, directories, settings } => {
            let node = Installation::require(&directories.layout())?;
            let node = Installation { config: backups::settings(&node.layout, &settings.0)?, ..node };
            steps::preflight::as_root("backup save")?;
            tokio::task::block_in_place(|| backups::save(&node, file.as_deref(), force))
        }
        Command::Restore { source, ignore_preflight_errors, target } => {
            print_summary(restore::restore(&source.into(), &Target { ignore_preflight_errors, ..target.into() }).await?).await
        }
        Command::Resume { dry_run, directories } => backups::resume(&Installation::require(&directories.layout())?, dry_run),
        Command::List { output, directories, settings } => {
            let layout = directories.layout();
            let listings = backups::list(&layout, &backups::settings(&layout, &settings.0)?);
            print_list(listings.iter().flatten().flatten().collect(), output);
            listings.into_iter().try_for_each(|listing| listing.map(drop))
        }
        Command::Verify { source, directories, settings } => {
            let contents = Input::from(source).read(&backups::settings(&directories.layout(), &settings.0)?, None)?;
            say!(
                "The backup is intact.\nnode:       {}\ncreated:    {:.0}",
                contents.manifest.node.escape_debug(),
                contents.manifest.created
            );
            say!(
                "datastore:  {}\nfiles:      {}\nvolumes:    {}",
                human_bytes(contents.snapshot_bytes),
                contents.files.0.len(),
                contents.volumes.count
            );
            if contents.volumes.count > 0 {
                say!("their size: {}", human_bytes(contents.volume_bytes));
            }
            contents.volumes.warnings().for_each(|warning| say!("Warning: {warning}"));
            Ok(())
        }
    }
}

pub async fn recover_quorum(options: super::Planned) -> Result<()> {
    print_summary(restore::recover_quorum(&options.directories.layout(), options.dry_run).await?).await
}

/// `None` after a dry run.
pub async fn print_summary(started: Option<Installation>) -> Result<()> {
    let Some(node) = started else { return Ok(()) };
    super::up::print_summary(&node, &[]).await
}

fn print_list(mut entries: Vec<&Entry>, format: Format) {
    entries.sort_by_key(|entry| entry.name.created);
    if format == Format::Json {
        let item = |Entry { name, location, bytes }: &Entry| json!({"location": location, "created": name.created, "trigger": name.trigger.as_str(), "encrypted": name.encrypted, "bytes": bytes});
        return say!("{:#}", entries.into_iter().map(item).collect::<Value>());
    }
    say!("{:<22}{:<13}{:<12}LOCATION", "CREATED", "TRIGGER", "SIZE");
    for Entry { name, location, bytes } in entries {
        say!("{}  {:<13}{:<12}{location}", name.created, name.trigger.as_str(), human_bytes(*bytes));
    }
}
