//! `oxikube status`.

use anyhow::{Result, ensure};
use node_state::Installation;
use node_state::report::Health;
use operations::status;
use steps::say;

use super::{Directories, Format};

#[derive(clap::Args)]
pub struct Options {
    /// Output format
    #[arg(short, long, value_enum, default_value = "text")]
    output: Format,
    #[command(flatten)]
    directories: Directories,
}

pub async fn run(options: Options) -> Result<()> {
    let status = status::collect(&Installation::require(&options.directories.layout())?).await;
    if options.output == Format::Json {
        say!("{}", serde_json::to_string_pretty(&status)?);
    } else {
        for check in &status.checks {
            let health = match check.status {
                Health::Ok => "ok",
                Health::Warning => "WARNING",
                Health::Failed => "FAILED",
            };
            // Nodes write their own condition messages, which must not control the administrator's terminal.
            let lines: Vec<String> = check.message.lines().map(|line| line.replace(char::is_control, " ")).collect();
            say!("{:<16} {health:<8} {}", check.name, lines.join(&format!("\n{:26}", "")));
        }
        status.notes.iter().for_each(|note| say!("{:<16} {note}", "note"));
    }
    ensure!(status.healthy, "{} check(s) failed", status.checks.iter().filter(|check| check.status == Health::Failed).count());
    Ok(())
}
