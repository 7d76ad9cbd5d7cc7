//! The limits of the trash for local-path volumes.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};

use super::Config;

impl Config {
    /// The age, and the share of the disk in percent.
    pub fn trash_limits(&self) -> Result<(Duration, u64)> {
        let age = base::duration::parse(&self.volume_trash_retention).map_err(|cause| anyhow!("--volume-trash-retention: {cause}"))?;
        ensure!(self.volume_trash_percent <= 100, "--volume-trash-percent must be at most 100");
        Ok((age, self.volume_trash_percent.into()))
    }
}
