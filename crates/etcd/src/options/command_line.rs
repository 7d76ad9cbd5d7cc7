//! Command lines and environments as etcd takes them: flags of Go (one dash is as good as two), each also a variable `ETCD_...` (pkg/flags). Reads
//! neither by itself.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Command};

use super::named::go_bool;
use super::{Options, OptionsError};
use crate::ETCD_VERSION;

const PREFIX: &str = "ETCD_";
/// etcd's own variables that are no flags.
const OTHERS: &[&str] = &["ETCD_UNSUPPORTED_ARCH", "ETCD_VERIFY"];

/// A value of a flag that is true or false.
pub fn switch(text: &str) -> Result<bool, String> {
    go_bool(text).ok_or_else(|| "it is neither true nor false".to_owned())
}

/// Takes an empty path too: as good as none.
#[allow(clippy::unnecessary_wraps, reason = "the shape that clap wants")]
pub fn path(text: &str) -> Result<PathBuf, String> {
    Ok(text.into())
}

/// What etcd's command line asks for.
#[derive(Debug, PartialEq, Eq)]
pub enum Asked {
    /// To serve with these flags; variables that look like etcd's and are not.
    Serve { flags: Vec<OsString>, unknown: Vec<String> },
    /// To be told this.
    Text(String),
}

/// Brings what stands behind the program's name and the environment into one list of flags.
pub fn command_line(words: &[OsString], variables: impl Iterator<Item = (String, String)>) -> Result<Asked, OptionsError> {
    let mut flags: Vec<OsString> = words.iter().map(two_dashes).collect();
    if flags.iter().any(|word| word == "--version") {
        return Ok(Asked::Text(version()));
    }
    // The variables configure a member, not a proxy.
    if flags.first().is_some_and(|word| crate::Proxy::is_command(word)) {
        return Ok(Asked::Serve { flags, unknown: Vec::new() });
    }
    let known = names();
    let is_given = |name: &str| {
        let is_it = |word: &str| word.strip_prefix("--").is_some_and(|word| word.split('=').next() == Some(name));
        words.iter().map(two_dashes).any(|word| word.to_str().is_some_and(is_it))
    };
    let mut unknown = Vec::new();
    let mut variables: Vec<_> = variables.filter(|(key, value)| key.starts_with(PREFIX) && !value.is_empty()).collect();
    variables.sort();
    let is_asked = |name: &str| is_given(name) || variables.iter().any(|(key, _)| variable(name) == *key);
    // Clients would be sent to their own machine (server/embed/config.go, ErrUnsetAdvertiseClientURLsFlag). With a file the flags do not count.
    if is_asked("listen-client-urls") && !is_asked("advertise-client-urls") && !is_asked("config-file") {
        let text = "--advertise-client-urls is required when --listen-client-urls is set explicitly";
        return Err(OptionsError::Cluster(text.into()));
    }
    for (key, value) in variables {
        match known.iter().find(|name| variable(name) == key) {
            Some(name) if is_given(name) => {
                return Err(OptionsError::Cluster(format!(
                    "conflicting environment variable {key:?} is shadowed by corresponding command-line flag (either unset environment variable or \
                     disable flag)"
                )));
            }
            Some(name) => flags.push(format!("--{name}={value}").into()),
            None if OTHERS.contains(&key.as_str()) => {}
            None => unknown.push(key),
        }
    }
    Ok(Asked::Serve { flags, unknown })
}

/// The names of all flags.
fn names() -> Vec<String> {
    let command = Options::augment_args(Command::new("etcd"));
    command.get_arguments().filter_map(|arg| arg.get_long()).map(str::to_owned).collect()
}

/// The variable of a flag.
fn variable(name: &str) -> String {
    format!("{PREFIX}{}", name.to_uppercase().replace('-', "_"))
}

fn two_dashes(word: &OsString) -> OsString {
    match word.to_str().and_then(|word| word.strip_prefix('-')) {
        Some(rest) if rest.len() > 1 && rest.starts_with(|first: char| first.is_ascii_alphabetic()) => format!("--{rest}").into(),
        _ => word.clone(),
    }
}

/// In the form of `etcd --version`, which scripts read.
fn version() -> String {
    let arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!(
        "etcd Version: {ETCD_VERSION}\nGit SHA: oxikube-{}\nGo Version: none\nGo OS/Arch: {}/{arch}",
        env!("CARGO_PKG_VERSION"),
        std::env::consts::OS
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(line: &str, variables: &[(&str, &str)]) -> Result<Asked, String> {
        let words: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        let variables = variables.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        command_line(&words, variables).map_err(|error| error.to_string())
    }

    #[test]
    fn flags_and_variables() {
        let check = |line: &str, variables: &[(&str, &str)], expected: &[&str]| {
            let Asked::Serve { flags, unknown } = asked(line, variables).unwrap() else { panic!("{line}") };
            assert_eq!(flags, expected.iter().map(OsString::from).collect::<Vec<_>>(), "{line}");
            assert_eq!(unknown, Vec::<String>::new());
        };
        check("-name n1 --data-dir=/d -h", &[], &["--name", "n1", "--data-dir=/d", "-h"]);
        check("", &[("ETCD_NAME", "a"), ("ETCD_DATA_DIR", ""), ("HOME", "/")], &["--name=a"]);
        check("", &[("ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK", "true")], &["--experimental-initial-corrupt-check=true"]);
        check("", &[("ETCD_PEER_AUTO_TLS", "true"), ("ETCD_UNSUPPORTED_ARCH", "arm")], &["--peer-auto-tls=true"]);
        check("grpc-proxy start", &[("ETCD_NAME", "a")], &["grpc-proxy", "start"]);
        let odd = asked("", &[("ETCD_SERVICE_HOST", "10.0.0.1")]).unwrap();
        assert_eq!(odd, Asked::Serve { flags: vec![], unknown: vec!["ETCD_SERVICE_HOST".into()] });
    }

    #[test]
    fn other_lines() {
        let shadowed = asked("-name b", &[("ETCD_NAME", "a")]).unwrap_err();
        assert!(shadowed.starts_with("conflicting environment variable \"ETCD_NAME\" is shadowed"), "{shadowed}");
        let Ok(Asked::Text(text)) = asked("-version", &[]) else { panic!() };
        assert!(text.starts_with(&format!("etcd Version: {ETCD_VERSION}\n")), "{text}");
        let alone = asked("-listen-client-urls http://a:1", &[]).unwrap_err();
        assert_eq!(alone, "--advertise-client-urls is required when --listen-client-urls is set explicitly");
        let variables = [("ETCD_LISTEN_CLIENT_URLS", "http://a:1")];
        assert!(asked("", &variables).is_err() && asked("--advertise-client-urls=http://a:1", &variables).is_ok());
        assert!(asked("--config-file f", &variables).is_ok());
    }
}
