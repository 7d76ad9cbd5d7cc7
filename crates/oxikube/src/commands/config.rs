//! `oxikube config`.

use std::path::PathBuf;

use anyhow::Result;
use node_state::Installation;
use serde_json::{Value, json};
use steps::say;

use super::{Directories, Format};

#[derive(clap::Subcommand)]
pub enum Command {
    /// Print each effective setting and its source: default, file, or inherited from the cluster
    Show {
        /// Read this configuration file instead of the node's
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Output format
        #[arg(short, long, value_enum, default_value = "text")]
        output: Format,
        #[command(flatten)]
        directories: Directories,
    },
}

pub fn run(Command::Show { config, output, directories }: Command) -> Result<()> {
    let (file, settings) = Installation::effective_config(&directories.layout(), config.as_deref())?;
    if output == Format::Json {
        say!("{:#}", json!({ "file": file, "settings": settings }));
        return Ok(());
    }
    let width = settings.iter().map(|setting| setting.key.len()).max().unwrap_or_default();
    say!("File: {}\n\n{:<width$}  {:<8} VALUE", file.display(), "KEY", "SOURCE");
    for setting in settings {
        say!("{:<width$}  {:<8} {}", setting.key, text(&json!(setting.source)), text(&setting.value));
    }
    Ok(())
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) if !items.is_empty() => items.iter().map(text).collect::<Vec<_>>().join(" "),
        Value::Null | Value::Array(_) => "<none>".into(),
        other => other.to_string(),
    }
}
