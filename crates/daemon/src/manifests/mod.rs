//! Keeps the manifests in the add-ons directory applied. Every control plane applies its own directory; `record` arbitrates between them.

mod complete;
mod files;
mod objects;
mod prune;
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
pub async fn keep(directory: PathBuf, copies: PathBuf, node: String, client: Client, supervisor: Supervisor) {
    let (mut seen, mut due, mut retry) = (None, base::clock::monotonic(), Backoff::new(POLL, RESYNC));
    loop {
        let root = directory.clone();
        let Ok(listing) = tokio::task::spawn_blocking(move || files::list(&root)).await else { return };
        if seen.as_ref() != Some(&listing) {
            // Wait for two equal scans: a script may append to a file, or change several.
            (seen, due) = (Some(listing), base::clock::monotonic());
            retry.reset();
        } else if base::clock::monotonic() >= due {
            let copies = copies.clone();
            let Ok((manifests, unloaded)) = tokio::task::spawn_blocking(move || files::load(listing, &copies)).await else { return };
            let results = sync::run(&client, &node, manifests, unloaded).await;
            due = base::clock::monotonic() + if results.values().all(Result::is_ok) { RESYNC } else { retry.next_delay() };
            report(&results, &supervisor);
        }
        tokio::time::sleep(POLL).await;
    }
}

fn report(results: &sync::ByFile<sync::Applied>, supervisor: &Supervisor) {
    let (applied, objects) = (results.values().flatten().count(), results.values().flatten().map(|file| file.objects).sum::<usize>());
    let summary = (applied > 0).then(|| Check::of(COMPONENT, Ok(format!("{applied} file(s) with {objects} object(s) applied"))));
    let problems = results.iter().filter_map(|(name, result)| Some(format!("{name}: {}", explain(result.as_ref().err()?))));
    let kept = results.values().flatten().flat_map(|file| file.kept.clone());
    let problems: Vec<Check> = problems.chain(kept).map(|text| Check::warning(COMPONENT, text.replace(char::is_control, " "))).collect();
    let previous = supervisor.report().borrow().checks.get(COMPONENT).cloned().unwrap_or_default();
    for problem in problems.iter().filter(|problem| previous.iter().all(|check| check.message != problem.message)) {
        tracing::warn!("add-on {}", problem.message);
    }
    supervisor.publish(COMPONENT, summary.into_iter().chain(problems).collect());
}
