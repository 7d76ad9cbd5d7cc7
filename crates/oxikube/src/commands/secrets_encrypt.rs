//! `oxikube secrets-encrypt`.

use anyhow::{Result, bail, ensure};
use node_state::Installation;
use operations::secrets_encrypt;
use steps::say;
use steps::secrets_encryption::{Stage, Status};

use super::{Directories, Format};

#[derive(clap::Subcommand)]
pub enum Command {
    /// Show whether Secrets are encrypted at rest, and with which keys
    Status {
        /// Output format
        #[arg(short, long, value_enum, default_value = "text")]
        output: Format,
        #[command(flatten)]
        directories: Directories,
    },
    /// Re-encrypt all Secrets with a new key and retire the previous one, on all control planes
    RotateKeys(Directories),
}

pub async fn run(command: Command) -> Result<()> {
    match command {
        Command::Status { output, directories } => {
            report(&secrets_encrypt::status(&Installation::require(&directories.layout())?).await?, output)
        }
        Command::RotateKeys(directories) => {
            report(&secrets_encrypt::rotate_keys(&Installation::require(&directories.layout())?, progress).await?, Format::Text)
        }
    }
}

fn progress(status: &Status) {
    let total = status.keys.iter().map(|key| key.secrets).sum::<usize>() + status.unencrypted_secrets;
    say!("Re-encrypting Secrets: {} of {total}", status.keys.first().map_or(0, |key| key.secrets));
}

fn report(status: &Status, format: Format) -> Result<()> {
    if format == Format::Json {
        say!("{}", serde_json::to_string_pretty(status)?);
    } else {
        let stage = match status.stage {
            Stage::Disabled => "Disabled",
            Stage::Reencrypting => "Enabled, re-encrypting",
            Stage::Enabled => "Enabled",
        };
        say!("Encryption Status: {stage}");
        for (index, key) in status.keys.iter().enumerate() {
            say!("{} key: {} ({} Secrets)", if index == 0 { "Active" } else { "Previous" }, key.name, key.secrets);
        }
        say!("Unencrypted Secrets: {}", status.unencrypted_secrets);
    }
    if let Some(error) = &status.error {
        bail!("{error}");
    }
    let unknown = status.secrets_with_unknown_key;
    ensure!(unknown == 0, "{unknown} Secret(s) are encrypted with an unknown key; `kubectl get secrets -A` names the first");
    Ok(())
}
