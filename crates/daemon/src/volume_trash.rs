//! Keeps the trash of local-path volumes within its limits.

use std::time::Duration;

use node_state::config::Config;
use steps::backups::reserve;
use trash::{Limits, Trash};

const PERIOD: Duration = Duration::from_secs(10);

pub fn start(trash: Trash, config: &Config, tasks: &base::Tasks) -> anyhow::Result<()> {
    let (age, percent) = config.trash_limits()?;
    tasks.spawn("volume trash", async move {
        let mut reported = None;
        loop {
            tokio::time::sleep(PERIOD).await;
            let (trash, (sender, outcome)) = (trash.clone(), tokio::sync::oneshot::channel());
            // Not `spawn_blocking`: the daemon's exit would wait for it.
            std::thread::spawn(move || sender.send(sweep(&trash, age, percent).err().map(|error| error.to_string())));
            let failure = outcome.await.unwrap_or_default();
            if let Some(error) = failure.as_ref().filter(|_| failure != reported) {
                tracing::warn!(error, "cannot purge the volume trash");
            }
            reported = failure;
        }
    });
    Ok(())
}

fn sweep(trash: &Trash, age: Duration, percent: u64) -> trash::Result<()> {
    let space = trash.space()?;
    let swept = trash.sweep(Limits { age, bytes: space.capacity.bytes / 100 * percent }, base::clock::now());
    trash.make_room(reserve::for_volumes(space)).and(swept)
}
