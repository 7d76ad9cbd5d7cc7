//! Rotates the logs of running containers: aside, compressed, removed (pkg/kubelet/logs/container_log_manager.go). Only the runtime writes a log; after
//! its file was moved it must be told to open a new one.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use crate::context::Context;
use crate::pods::Workers;
use crate::runtime::Cri;

/// Of a compressed log, and of one that is being compressed.
const COMPRESSED: &str = ".gz";
const UNFINISHED: &str = ".tmp";

/// Looks at the log of every running container once.
pub async fn all(context: &Context, workers: &Workers) {
    if !context.cri.can_reopen_logs() {
        return;
    }
    let (max_bytes, max_files) = (context.settings.config.container_log_max_size, context.settings.config.container_log_max_files);
    for shared in workers.all() {
        for record in shared.runtime().containers.iter().filter(|record| record.is_running() && !record.log_path.is_empty()) {
            let path = PathBuf::from(&record.log_path);
            if let Err(cause) = one(&context.cri, &record.id, &path, max_bytes, max_files).await {
                tracing::warn!(log = %path.display(), container = record.id, cause, "cannot rotate a container's log; retrying");
            }
        }
    }
}

/// Rotates one log that has grown to `max_bytes`, and has one made that is missing. A failure leaves the log as it was.
pub async fn one(cri: &Cri, id: &str, path: &Path, max_bytes: u64, max_files: u32) -> Result<(), String> {
    let reopen = async || cri.reopen_log(id).await.map_err(|error| format!("failed to reopen container log: {error}"));
    let size = match tokio::fs::metadata(path).await {
        Ok(found) => found.len(),
        // Somebody removed it, or an earlier rotation stopped half-way: what is written now would be lost.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return reopen().await,
        Err(error) => return Err(error.to_string()),
    };
    if size < max_bytes {
        return Ok(());
    }
    let log = path.to_owned();
    let aside = run_blocking(move || make_room(&log, max_files).and_then(|()| move_aside(&log))).await?;
    let Err(cause) = reopen().await else { return Ok(()) };
    // The runtime still writes to the old file: it gets its name back.
    match tokio::fs::rename(&aside, path).await {
        Ok(()) => Err(cause),
        Err(error) => Err(format!("{cause}; the log stays at {}, which cannot be renamed back: {error}", aside.display())),
    }
}

async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

fn with_ending(path: &Path, ending: &str) -> PathBuf {
    let mut name: OsString = path.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

fn ends_with(path: &Path, ending: &str) -> bool {
    path.as_os_str().to_string_lossy().ends_with(ending)
}

/// Removes the oldest files, so that with the log itself and its successor at most `files` are left, and compresses the others.
fn make_room(log: &Path, files: u32) -> io::Result<()> {
    let mut old = rotated(log)?;
    // What a compression left when it was interrupted.
    let is_left_over = |file: &PathBuf| ends_with(file, UNFINISHED) || old.contains(&with_ending(file, COMPRESSED));
    let left_over: Vec<PathBuf> = old.iter().filter(|file| is_left_over(file)).cloned().collect();
    old.retain(|file| !left_over.contains(file));
    let keep = usize::try_from(files.saturating_sub(2)).unwrap_or(usize::MAX);
    let kept = old.split_off(old.len().saturating_sub(keep));
    left_over.iter().chain(&old).try_for_each(std::fs::remove_file)?;
    kept.iter().filter(|file| !ends_with(file, COMPRESSED)).try_for_each(|file| compress(file))
}

fn compress(file: &Path) -> io::Result<()> {
    let unfinished = with_ending(file, UNFINISHED);
    let mut encoder =
        flate2::write::GzEncoder::new(crate::files::create(&unfinished, crate::files::LOG_MODE)?, flate2::Compression::default());
    io::copy(&mut std::fs::File::open(file)?, &mut encoder)?;
    encoder.finish()?;
    std::fs::rename(unfinished, with_ending(file, COMPRESSED))?;
    std::fs::remove_file(file)
}

/// Gives the log its name in the past; the runtime goes on writing to it until it is told.
fn move_aside(log: &Path) -> io::Result<PathBuf> {
    let aside = with_ending(log, &base::clock::now().strftime(".%Y%m%d-%H%M%S").to_string());
    std::fs::rename(log, &aside)?;
    Ok(aside)
}

/// The log's rotated files, the oldest first.
pub fn rotated(log: &Path) -> io::Result<Vec<PathBuf>> {
    let (Some(folder), Some(name)) = (log.parent(), log.file_name()) else { return Ok(Vec::new()) };
    let prefix = format!("{}.", name.to_string_lossy());
    let entries = std::fs::read_dir(folder)?.filter_map(Result::ok).map(|entry| entry.path());
    let is_of_log = |file: &PathBuf| file.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&prefix));
    let mut out: Vec<PathBuf> = entries.filter(is_of_log).collect();
    out.sort();
    Ok(out)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let mut names: Vec<String> =
            std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }

    #[test]
    fn old_logs_are_compressed_and_the_oldest_go() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        file("0.log", "now");
        for (name, text) in [
            ("0.log.20200101-000001.gz", "oldest"),
            ("0.log.20200101-000002", "second"),
            ("0.log.20200101-000003", "third"),
            ("0.log.20200101-000003.tmp", "half"),
            ("0.log.20200101-000004", "twice"),
            ("0.log.20200101-000004.gz", "whole"),
        ] {
            file(name, text);
        }
        make_room(&dir.path().join("0.log"), 4).unwrap();
        assert_eq!(names(dir.path()), ["0.log", "0.log.20200101-000003.gz", "0.log.20200101-000004.gz"]);
        let mut text = String::new();
        let packed = std::fs::File::open(dir.path().join("0.log.20200101-000003.gz")).unwrap();
        flate2::read::GzDecoder::new(packed).read_to_string(&mut text).unwrap();
        assert_eq!(text, "third");
        let aside = move_aside(&dir.path().join("0.log")).unwrap();
        assert_eq!(std::fs::read_to_string(aside).unwrap(), "now");
        assert_eq!(names(dir.path()).len(), 3);
    }
}
