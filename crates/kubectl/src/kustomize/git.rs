//! Remote bases: kustomize's repository URLs, fetched with the user's `git` and its credentials.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};

use super::resource::or;
use crate::sanitize::redact_url;
use crate::{files, flags};

/// For each Git command.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(27);
/// Git sets these for hooks. They would direct the checkout at the user's own repository.
const REPOSITORY_VARIABLES: [&str; 5] = ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_OBJECT_DIRECTORY", "GIT_COMMON_DIR"];

pub struct Remote {
    pub url: String,
    pub directory: String,
    pub reference: String,
    pub has_submodules: bool,
    timeout: Duration,
}

impl Remote {
    pub fn parse(entry: &str) -> Option<Self> {
        let (location, query) = entry.split_once('?').unwrap_or((entry, ""));
        let (server, path) = split_server(location.strip_prefix("git::").unwrap_or(location))?;
        let (repository, directory) = path.split_at(repository_length(path, server == "file://"));
        let parameter = |name: &str| {
            let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
            Some(percent_encoding::percent_decode_str(value).decode_utf8_lossy().into_owned())
        };
        (!repository.is_empty()).then(|| Self {
            url: format!("{server}{repository}"),
            directory: directory.trim_start_matches('/').to_owned(),
            reference: parameter("ref").or_else(|| parameter("version")).unwrap_or_default(),
            has_submodules: parameter("submodules").and_then(|text| flags::boolean(&text)).unwrap_or(true),
            timeout: parameter("timeout").and_then(|text| flags::duration(&text)).filter(|time| !time.is_zero()).unwrap_or(DEFAULT_TIMEOUT),
        })
    }

    pub async fn checkout(&self) -> Result<tempfile::TempDir> {
        let directory = files::private_directory("kustomize-")?;
        let commands: [&[&str]; 4] = [
            &["init", "--quiet"],
            &["remote", "add", "--", "origin", &self.url],
            &["fetch", "--quiet", "--depth=1", "--", "origin", or(&self.reference, "HEAD")],
            &["checkout", "--quiet", "FETCH_HEAD"],
        ];
        let submodules = self.has_submodules.then_some(&["submodule", "update", "--init", "--recursive"][..]);
        for arguments in commands.into_iter().chain(submodules) {
            self.git(directory.path(), arguments).await.with_context(|| format!("git {} of {}", arguments[0], redact_url(&self.url)))?;
        }
        Ok(directory)
    }

    async fn git(&self, directory: &Path, arguments: &[&str]) -> Result<()> {
        let mut command = tokio::process::Command::new("git");
        command.args(arguments).current_dir(directory).stdin(Stdio::null()).kill_on_drop(true);
        for name in REPOSITORY_VARIABLES {
            command.env_remove(name);
        }
        let output = tokio::time::timeout(self.timeout, command.output()).await;
        let output = output.map_err(|_| anyhow!("timed out after {:?}; the URL parameter timeout=SECONDS allows more", self.timeout))?;
        let output = output.context("remote bases require git on the PATH")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(())
    }
}

/// Everything before the repository's path, and the rest.
fn split_server(location: &str) -> Option<(String, &str)> {
    if let Some((scheme, rest)) = location.split_once("://") {
        let scheme = scheme.to_ascii_lowercase();
        let (host, path) = match (scheme.as_str(), rest.strip_prefix("git@github.com:")) {
            ("file", _) => return Some(("file://".into(), rest)),
            ("ssh", Some(path)) => ("git@github.com", path.strip_prefix("22/").unwrap_or(path)),
            ("http" | "https" | "ssh", _) => rest.split_once('/')?,
            _ => return None,
        };
        return Some((format!("{scheme}://{host}/"), path));
    }
    let (server, path) = location.split_once([':', '/'])?;
    if server.eq_ignore_ascii_case("github.com") {
        return Some(("https://github.com/".into(), path));
    }
    (server.starts_with(|first: char| first.is_ascii_alphabetic()) && server.contains('@')).then(|| (format!("{server}:"), path))
}

/// A repository's path ends after Azure's `_git/NAME`, at `//`, after `.git`, or else after `OWNER/NAME`.
fn repository_length(path: &str, is_local: bool) -> usize {
    let two_segments = |start: usize| path[start..].match_indices('/').nth(1).map_or(path.len(), |(offset, _)| start + offset);
    let marked = path.find("_git/").map(two_segments).or(path.find("//")).or(path.find(".git/").map(|start| start + ".git".len()));
    marked.unwrap_or_else(|| if is_local || path.ends_with(".git") { path.len() } else { two_segments(0) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_split_into_repository_directory_and_ref() {
        for (entry, expected) in [
            ("github.com/o/r/config/default?ref=api%2Fv1", "https://github.com/o/r config/default api/v1"),
            ("https://example.com/group/sub/r//base?timeout=9&version=v2", "https://example.com/group/sub/r base v2"),
            ("git::https://example.com/group/sub/r.git/base", "https://example.com/group/sub/r.git base "),
            ("https://example.com/org/project/_git/r/a/b", "https://example.com/org/project/_git/r a/b "),
            ("git@example.com:a/b/r.git", "git@example.com:a/b/r.git  "),
            ("ssh://git@example.com:2222/o/r/base", "ssh://git@example.com:2222/o/r base "),
            ("file:///srv/a/r?ref=main", "file:///srv/a/r  main"),
        ] {
            let Remote { url, directory, reference, .. } = Remote::parse(entry).unwrap();
            assert_eq!([url, directory, reference].join(" "), expected);
        }
        for entry in ["../base", "example.com/o/r", "ext::sh -c x", "-oProxyCommand=x@host:o/r"] {
            assert!(Remote::parse(entry).is_none(), "{entry}");
        }
        assert_eq!(redact_url("https://user:token@example.com/o/r@1"), "https://example.com/o/r@1");
    }
}
