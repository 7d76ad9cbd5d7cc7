//! The `/logs` endpoint: files below /var/log and, with `enableSystemLogQuery`, the logs of services.

mod query;

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use tokio::process::Command;
use tokio::sync::mpsc;

use super::answers::{self, Body, text};
use super::logs;
use crate::run_blocking;
use query::Query;

const LOG_DIRECTORY: &str = "/var/log";
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(30);

enum Entry {
    Directory(Vec<String>),
    File(File),
}

enum Source {
    /// Arguments of journalctl.
    Journal(Vec<String>),
    File(File),
}

pub async fn serve(path: String, parameters: &[(String, String)], queries_enabled: bool) -> Response<Body> {
    match if queries_enabled { Query::parse(parameters) } else { Ok(None) } {
        Ok(None) => serve_path(path).await,
        Ok(Some(Query::File(path))) => serve_path(path).await,
        Ok(Some(Query::Services { names, filters })) => serve_services(names, &filters).await,
        Err(cause) => text(StatusCode::BAD_REQUEST, &cause),
    }
}

async fn serve_path(path: String) -> Response<Body> {
    match run_blocking(move || open(Path::new(LOG_DIRECTORY), &path)).await {
        Ok(Entry::Directory(names)) => text(StatusCode::OK, &(names.join("\n") + "\n")),
        Ok(Entry::File(file)) => stream(vec![Source::File(file)]),
        Err(error) => {
            tracing::debug!(%error, "cannot open a node log");
            text(StatusCode::NOT_FOUND, "404 page not found\n")
        }
    }
}

async fn serve_services(names: Vec<String>, filters: &[String]) -> Response<Body> {
    let units = match journal_units(journalctl()).await {
        Ok(units) => units,
        Err(error) => return text(StatusCode::INTERNAL_SERVER_ERROR, &format!("cannot list the journal's units: {error}")),
    };
    let mut sources = Vec::new();
    for name in names {
        let (service, has_journal) = (name.clone(), !units.is_empty());
        let source = if units.lines().any(|unit| unit == name || unit.strip_suffix(".service") == Some(&name)) {
            Some(Source::Journal(vec![format!("--unit={name}")]))
        } else if name == "kubelet" {
            run_blocking(move || own_log(has_journal)).await
        } else {
            run_blocking(move || service_file(Path::new(LOG_DIRECTORY), &service)).await.map(Source::File)
        };
        sources.push(match source {
            Some(Source::Journal(matches)) => Source::Journal([filters, &matches].concat()),
            Some(file) if filters.is_empty() => file,
            Some(_) => return text(StatusCode::BAD_REQUEST, &format!("{name} logs to a file, which cannot be filtered")),
            None => return text(StatusCode::NOT_FOUND, &format!("log not found for {name}")),
        });
    }
    stream(sources)
}

/// Under `oxikube up`, the kubelet is not a unit of its own.
fn own_log(has_journal: bool) -> Option<Source> {
    let stderr = Path::new("/proc/self/fd/2");
    if stderr.is_file() {
        return File::open(stderr).ok().map(Source::File);
    }
    let executable = std::env::current_exe().ok().filter(|_| has_journal)?;
    let executable = format!("_EXE={}", executable.to_str()?.trim_end_matches(" (deleted)"));
    Some(Source::Journal(vec![executable, "_UID=0".into()]))
}

fn service_file(directory: &Path, name: &str) -> Option<File> {
    [name.to_owned(), format!("{name}.log"), format!("{name}/{name}.log")].iter().find_map(|path| match open(directory, path) {
        Ok(Entry::File(file)) => Some(file),
        Ok(Entry::Directory(_)) | Err(_) => None,
    })
}

fn open(directory: &Path, path: &str) -> io::Result<Entry> {
    let handle = host::mounts::open_beneath(directory, Path::new(path))?;
    // An O_PATH descriptor cannot be read, but its link can be reopened.
    let link = PathBuf::from(format!("/proc/self/fd/{}", handle.as_raw_fd()));
    if link.is_file() {
        return File::open(&link).map(Entry::File);
    }
    let mut names: Vec<String> =
        std::fs::read_dir(&link)?.filter_map(Result::ok).map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    Ok(Entry::Directory(names))
}

fn journalctl() -> Command {
    let mut command = Command::new("journalctl");
    command.arg("--no-pager").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

/// One unit per line. Empty on a host without a journal.
async fn journal_units(mut journalctl: Command) -> io::Result<String> {
    match tokio::time::timeout(JOURNAL_TIMEOUT, journalctl.arg("--field=_SYSTEMD_UNIT").output()).await? {
        Ok(output) if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        Ok(output) => Err(io::Error::other(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(error),
    }
}

fn stream(sources: Vec<Source>) -> Response<Body> {
    let (out, body) = mpsc::channel(16);
    tokio::spawn(async move {
        for source in sources {
            // The status line has been sent, so only the body can say that the log is incomplete.
            if let Err(error) = copy(source, out.clone()).await {
                drop(out.send(format!("\nerror: the log is incomplete: {error}\n").into()).await);
            }
        }
    });
    answers::stream(body)
}

async fn copy(source: Source, out: mpsc::Sender<Bytes>) -> io::Result<()> {
    let mut child = match source {
        Source::File(file) => return logs::whole(tokio::fs::File::from_std(file), out).await,
        Source::Journal(arguments) => journalctl().args(["--utc", "--output=short-precise"]).args(arguments).spawn()?,
    };
    let (stdout, stderr) = child.stdout.take().zip(child.stderr.take()).ok_or(io::ErrorKind::BrokenPipe)?;
    let both = futures::future::try_join(logs::whole(stdout, out.clone()), logs::whole(stderr, out));
    tokio::time::timeout(JOURNAL_TIMEOUT, both).await?.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failing_journalctl_is_not_a_missing_journal() {
        assert_eq!(journal_units(Command::new("/nonexistent/journalctl")).await.unwrap(), "");
        let mut failing = Command::new("sh");
        failing.args(["-c", "echo Bad message >&2; exit 1"]);
        assert_eq!(journal_units(failing).await.unwrap_err().to_string(), "exit status: 1: Bad message");
    }

    #[test]
    fn service_files_are_found_only_inside_the_log_directory() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("log");
        std::fs::create_dir_all(directory.join("c")).unwrap();
        for path in ["a", "b.log", "c/c.log", "../outside"] {
            std::fs::write(directory.join(path), path).unwrap();
        }
        std::os::unix::fs::symlink("../outside", directory.join("link")).unwrap();
        let read = |name| service_file(&directory, name).map(|file| io::read_to_string(file).unwrap()).unwrap_or_default();
        assert_eq!(["a", "b", "c", "link", "..", "none"].map(read), ["a", "b.log", "c/c.log", "", "", ""]);
    }
}
