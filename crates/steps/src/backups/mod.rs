//! Backups of a control plane: what goes into them, where they are kept, and reading them. The `backup` crate owns format and storage.

pub mod automatic;
pub mod reserve;
pub mod save;
pub mod store;

use std::fs::{DirBuilder, File};
use std::io::Read;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use backup::catalog::{self, Entry};
use backup::{AtPath, Contents, Destination, Identities, Progress, Recipients, s3};
use node_state::backup_ledger::Ledger;
use node_state::config::{Changes, Config};
use node_state::{Installation, Layout, installation};

pub use self::save::{request, save};

/// The settings of the node, or of a host that has none yet, with those of one command on top.
pub fn settings(layout: &Layout, changes: &Changes) -> Result<Config> {
    // Damaged state is a reason to restore, so it must not prevent that.
    let mut sources = match Installation::load(layout) {
        Ok(Some(node)) => node.sources,
        _ => installation::desired_sources(layout, None).unwrap_or_default(),
    };
    sources.change(changes)?;
    Ok(sources.config()?)
}

/// Refuses settings with which scheduled backups would fail later.
pub fn validate(config: &Config) -> Result<()> {
    automatic::interval(config)?;
    ensure!(config.backup_retention > 0, "--backup-retention must be at least 1. To turn scheduled backups off: --backup-interval 0s");
    Recipients::parse(&config.backup_recipient).context("--backup-recipient")?;
    let has_credentials = config.backup_s3_url.is_none() || config.backup_s3_credentials_file.is_some();
    ensure!(has_credentials, "--backup-s3-url needs --backup-s3-credentials-file: the daemon does not keep this shell's environment");
    for path in config.backup_include.iter().chain(&config.backup_dir) {
        ensure!(path.is_absolute(), "--backup-include and --backup-dir take absolute paths, not {}", path.display());
    }
    bucket(config).map(drop)
}

pub fn directory(layout: &Layout, config: &Config) -> PathBuf {
    config.backup_dir.clone().unwrap_or_else(|| layout.backups())
}

/// Whether the volumes are on another mount or Btrfs subvolume than the data directory.
pub fn has_separate_volumes(layout: &Layout) -> bool {
    let place = |path: &Path| Some((trash::mount_id(path).ok()?, path.metadata().ok()?.dev()));
    place(&layout.volumes()).is_some_and(|volumes| Some(volumes) != place(&layout.data))
}

fn s3_location(url: &str, config: &Config) -> Result<s3::Location> {
    let settings = s3::Settings {
        endpoint: config.backup_s3_endpoint.clone().context("S3 storage needs --backup-s3-endpoint")?,
        region: config.backup_s3_region.clone(),
        credentials_file: config.backup_s3_credentials_file.clone(),
        ca_file: config.backup_s3_ca_file.clone(),
    };
    Ok(s3::Location::new(url, &settings)?)
}

pub fn bucket(config: &Config) -> Result<Option<s3::Location>> {
    config.backup_s3_url.as_deref().map(|url| s3_location(url, config)).transpose()
}

/// The backups in the backup directory, and those in the bucket. Either can fail without the other.
pub fn list(layout: &Layout, config: &Config) -> Vec<Result<Vec<Entry>>> {
    let remote = || Ok(bucket(config)?.map(|bucket| bucket.list()).transpose()?.unwrap_or_default());
    // A host whose configured directory is suspended saves to the default one.
    let fallback = Installation::load(layout).ok().flatten().map(|node| Installation { config: config.clone(), ..node });
    let fallback =
        fallback.filter(|node| Ledger::load(node).is_ok_and(|ledger| ledger.suspended(node)[0].is_some())).map(|_| layout.backups());
    let local = fallback.into_iter().chain([directory(layout, config)]).map(|directory| Ok(catalog::list(&directory)?));
    local.chain([remote()]).collect()
}

/// `oxikube backup resume`: lets a restored or cloned host write to the destinations that it inherited.
pub fn resume(node: &Installation, dry_run: bool) -> Result<()> {
    let inherited = Ledger::load(node)?.inherited;
    if inherited.is_empty() {
        say!("No backup destination is suspended.");
    } else if !dry_run {
        Ledger::update(node, |ledger| ledger.inherited.clear())?;
    }
    for destination in inherited {
        say!(
            "{} backups to {destination}. Retention does not delete those that are already there.",
            if dry_run { "Would resume" } else { "Resumed" }
        );
    }
    Ok(())
}

/// A backup to read.
pub struct Input {
    /// A path, or an `s3://` URL.
    pub location: PathBuf,
    /// The file with the age private key.
    pub identity: Option<PathBuf>,
}

impl Input {
    /// Reads and checks the whole backup. Blocks.
    pub fn read(&self, config: &Config, destination: Option<&Destination>) -> Result<Contents> {
        let identities = self.identity.as_deref().map(Identities::load).transpose()?.unwrap_or_default();
        let path = &self.location;
        let (mut input, bytes) = match as_s3_url(path) {
            Some(url) => s3_location(url, config)?.download()?,
            None => (Box::new(File::open(path).at(path)?) as Box<dyn Read>, path.metadata().ok().map(|metadata| metadata.len())),
        };
        backup::read(&mut input, bytes, &identities, destination, &mut terminal_progress()).with_context(|| path.display().to_string())
    }
}

fn as_s3_url(location: &Path) -> Option<&str> {
    location.to_str().filter(|text| text.starts_with(s3::SCHEME))
}

pub fn terminal_progress() -> Progress {
    Progress::new(crate::print_line)
}

pub fn create_private(directory: &Path) -> Result<()> {
    Ok(DirBuilder::new().recursive(true).mode(0o700).create(directory).at(directory)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_settings_are_refused() {
        let check = |text| validate(&Installation::example("/srv".as_ref(), text).config).map_err(|error| format!("{error:#}"));
        assert_eq!(check("backup-interval: '0'"), Ok(()));
        for (text, problem) in [
            ("backup-interval: daily", "--backup-interval"),
            ("backup-retention: 0", "at least 1"),
            ("backup-recipient: nonsense", "not an age public key"),
            ("backup-include: relative", "absolute"),
            ("backup-s3-url: s3://b", "--backup-s3-credentials-file"),
            ("backup-s3-url: s3://b\nbackup-s3-credentials-file: /c", "--backup-s3-endpoint"),
        ] {
            assert!(check(text).is_err_and(|error| error.contains(problem)), "{text}: {:?}", check(text));
        }
    }
}
