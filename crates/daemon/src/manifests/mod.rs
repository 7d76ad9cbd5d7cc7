//! Keeps the manifests in the add-ons directory applied. Every control plane applies its own directory; `record` arbitrates between them.

mod files;
mod objects;
mod record;
mod sync;

use std::path::PathBuf;
use std::time::Duration;

use base::Backoff;
use client::Client;
use node_state::report::Check;
use steps::probe::explain;

use crate::supervisor::Supervisor;

pub const COMPONENT: &str = "addons";
const POLL: Duration = Duration::from_secs(1);
/// Unchanged files are applied this often, which reverts edits and deletions of their objects.
const RESYNC: Duration = Duration::from_secs(60);

/// Returns only if a scan of the directory panics.
pub async fn keep(directory: PathBuf, node: String, client: Client, supervisor: Supervisor) {
    let (mut seen, mut due, mut retry) = (None, base::clock::monotonic(), Backoff::new(POLL, RESYNC));
    loop {
        let root = directory.clone();
        let Ok(listing) = tokio::task::spawn_blocking(move || files::list(&root)).await else { return };
        if seen.as_ref() != Some(&listing) {
            // Wait for two equal scans: applying a half-written file would prune the rest of its objects.
            (seen, due) = (Some(listing), base::clock::monotonic());
            retry.reset();
        } else if base::clock::monotonic() >= due {
            let load = move || {
                listing.into_iter().map(|(name, file)| (name, file.map_err(anyhow::Error::msg).and_then(|file| file.load()))).collect()
            };
            let Ok(manifests) = tokio::task::spawn_blocking(load).await else { return };
            let results = sync::run(&client, &node, manifests).await;
            due = base::clock::monotonic() + if results.values().all(Result::is_ok) { RESYNC } else { retry.next_delay() };
            report(&results, &supervisor);
        }
        tokio::time::sleep(POLL).await;
    }
}

fn report(results: &sync::ByFile<usize>, supervisor: &Supervisor) {
    let (applied, objects) = (results.values().flatten().count(), results.values().flatten().sum::<usize>());
    let summary = (applied > 0).then(|| Check::of(COMPONENT, Ok(format!("{applied} file(s) with {objects} object(s) applied"))));
    let problems = results.iter().filter_map(|(name, result)| Some(format!("{name}: {}", explain(result.as_ref().err()?))));
    let problems: Vec<Check> = problems.map(|text| Check::warning(COMPONENT, text.replace(char::is_control, " "))).collect();
    let previous = supervisor.report().borrow().checks.get(COMPONENT).cloned().unwrap_or_default();
    for problem in problems.iter().filter(|problem| previous.iter().all(|check| check.message != problem.message)) {
        tracing::warn!("add-on {}", problem.message);
    }
    supervisor.publish(COMPONENT, summary.into_iter().chain(problems).collect());
}
