//! What ConfigMaps and Secrets are made of: literals, files, folders of them, and files of variables. Also the hash that names such an object by what it has.

use std::path::Path;

use anyhow::{Result, anyhow};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::files::reason;
use crate::flags::Flag;
use crate::output::{go, json};
use crate::parse::BOM;

pub const FLAGS: &[Flag] = &[
    Flag::list("from-file", "A file, or all of a directory. Its name is the key, unless key=path gives another"),
    Flag::each("from-literal", "A key and its value: key=value"),
    Flag::list("from-env-file", "A file with a key=value on each line"),
    Flag::switch("append-hash", "Add a hash of the data to the name"),
];

/// Upstream's rule for the names of variables, which is stricter than that for the variables of pods.
const ENV_NAME: &str = "a valid environment variable name must consist of alphabetic characters, digits, '_', '-', or '.', and must not start with a digit \
                        (e.g. 'my.env-name',  or 'MY_ENV.NAME',  or 'MyEnvName1', regex used for validation is '[-._a-zA-Z][-._a-zA-Z0-9]*')";

pub type Entry = (String, Vec<u8>);

/// `key=value`.
pub fn literal(source: &str) -> Result<Entry> {
    match source.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.as_bytes().to_vec())),
        _ => Err(anyhow!("invalid literal source {source}, expected key=value")),
    }
}

/// `path` or `key=path`; all files of a folder.
pub fn file(source: &str) -> Result<Vec<Entry>> {
    let (key, path) = match source.split('=').collect::<Vec<_>>()[..] {
        [path] => (Path::new(path).file_name().map_or_else(|| path.to_owned(), |name| name.to_string_lossy().into_owned()), path),
        ["", path] => return Err(anyhow!("key name for file path {path} missing")),
        [key, ""] => return Err(anyhow!("file path for key name {key} missing")),
        [key, path] => (key.to_owned(), path),
        _ => return Err(anyhow!("key names or file paths cannot contain '='")),
    };
    let info = std::fs::metadata(path).map_err(|error| anyhow!("error reading {path}: {}", reason(&error)))?;
    if !info.is_dir() {
        return Ok(vec![(key, read(path)?)]);
    }
    if source.contains('=') {
        return Err(anyhow!("cannot give a key name for a directory path"));
    }
    let entries = std::fs::read_dir(path).map_err(|error| anyhow!("error listing files in {path}: {}", reason(&error)))?;
    let is_file = |entry: &std::fs::DirEntry| entry.file_type().is_ok_and(|kind| kind.is_file());
    let mut names: Vec<String> = entries.flatten().filter(is_file).filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    names.into_iter().map(|name| Ok((name.clone(), read(&format!("{}/{name}", path.trim_end_matches('/')))?))).collect()
}

fn read(path: &str) -> Result<Vec<u8>> {
    std::fs::read(path).map_err(|error| anyhow!("open {path}: {}", reason(&error)))
}

/// The variables of a file. One without a value has that of this program's environment; one that begins with a quote goes on until a line ends with one.
pub fn variables(path: &str, kind: &str) -> Result<Vec<Entry>> {
    let info = std::fs::metadata(path).map_err(|error| anyhow!("error reading {path}: {}", reason(&error)))?;
    if info.is_dir() {
        return Err(anyhow!("env {kind} file cannot be a directory"));
    }
    let text = read(path)?;
    let mut found = Vec::new();
    let mut lines = lines(&text).enumerate();
    while let Some((index, line)) = lines.next() {
        let line = std::str::from_utf8(line)
            .map_err(|_| anyhow!("env file {path} contains invalid utf8 bytes at line {}: {}", index + 1, bytes(line)))?;
        let Some((key, value)) = variable(line) else { continue };
        check_name(key)?;
        let mut value = value.map_or_else(|| std::env::var(key).unwrap_or_default(), str::to_owned).into_bytes();
        if value.starts_with(b"\"") && !value.ends_with(b"\"") {
            let is_closed = lines.by_ref().any(|(_, more)| {
                value.push(b'\n');
                value.extend_from_slice(more);
                more.ends_with(b"\"")
            });
            if !is_closed {
                notice!(
                    "Warning: env file {path}: {key} is omitted, with all lines after it: nothing ends the quote that its value begins with"
                );
                break;
            }
            value = value[1..value.len() - 1].to_vec();
        }
        found.push((key.to_owned(), value));
    }
    Ok(found)
}

/// The lines of a file of variables, whose ends may be those of Windows.
pub fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let text = text.strip_prefix(BOM).unwrap_or(text);
    text.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line))
}

/// `key=value`, or a key alone. Nothing where the line is empty or a comment.
pub fn variable(line: &str) -> Option<(&str, Option<&str>)> {
    let line = line.trim_start();
    if line.is_empty() || line.starts_with('#') {
        return None;
    }
    Some(line.split_once('=').map_or((line, None), |(key, value)| (key, Some(value))))
}

fn check_name(key: &str) -> Result<()> {
    let is_name = key.starts_with(|first: char| !first.is_ascii_digit())
        && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
    // Keys have the same rule for names that would lead to other folders.
    let errors = if is_name { api::names::config_map_key(key) } else { vec![ENV_NAME.to_owned()] };
    if errors.is_empty() { Ok(()) } else { Err(anyhow!("{} is not a valid key name: {}", go::quote(key), errors.join(";"))) }
}

/// As Go prints them.
pub fn bytes(bytes: &[u8]) -> String {
    go::value(&bytes.into())
}

/// Ten letters that stand for what a ConfigMap or Secret has. None is a vowel, so that they spell nothing.
pub fn hash(content: &Value) -> String {
    let sum = Sha256::digest(json::compact(content));
    let hex = sum.iter().take(5).map(|byte| format!("{byte:02x}")).collect::<String>();
    let letter = |letter| match letter {
        '0' => 'g',
        '1' => 'h',
        '3' => 'k',
        'a' => 'm',
        'e' => 't',
        other => other,
    };
    hex.chars().map(letter).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hashes_are_upstreams() {
        assert_eq!(hash(&json!({"kind": "ConfigMap", "name": "s", "data": {"a": "b"}})), "fkft8b67b2");
        assert_eq!(hash(&json!({"kind": "Secret", "name": "s", "type": "", "data": {"a": "Yg=="}})), "7fd2tm89d8");
    }

    #[test]
    fn sources() {
        assert_eq!(literal("a=b=c").unwrap(), ("a".to_owned(), b"b=c".to_vec()));
        assert_eq!(literal("=a").unwrap_err().to_string(), "invalid literal source =a, expected key=value");
        assert_eq!(file("/no/such").unwrap_err().to_string(), "error reading /no/such: no such file or directory");
        assert_eq!(file("a=b=c").unwrap_err().to_string(), "key names or file paths cannot contain '='");
    }

    /// As upstream's kubectl reads them.
    #[test]
    fn files_of_variables() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("env").display().to_string();
        let read = |text: &[u8]| {
            std::fs::write(&path, text).unwrap();
            let found = variables(&path, "config").map_err(|error| error.to_string().replace(&path, "env"))?;
            Ok(found.into_iter().map(|(key, value)| format!("{key}={}", String::from_utf8(value).unwrap())).collect::<Vec<_>>())
        };
        let all = |lines: &[&str]| Ok::<_, String>(lines.iter().map(|line| (*line).to_owned()).collect::<Vec<_>>());
        assert_eq!(read(b"# x\nA=1\n  B=\"x\n  y\"\nC=\n"), all(&["A=1", "B=x\n  y", "C="]));
        assert_eq!(read(b"A=\"x y\"\nB=\"\nC='x'\n"), all(&["A=\"x y\"", "B=\"", "C='x'"]));
        assert_eq!(read(b"A=\"\"x\ny\"\"\n"), all(&["A=\"x\ny\""]));
        assert_eq!(read(b"A=1\nB=\"x\nC=2\n"), all(&["A=1"]));
        assert_eq!(read("\u{feff}A=1\r\nB=\"x\r\ny\"\r\nC=3\r".as_bytes()), all(&["A=1", "B=x\ny", "C=3"]));
        let rule = "a valid environment variable name must consist of alphabetic characters, digits, '_', '-', or '.', and must not start with a digit (e.g. \
                    'my.env-name',  or 'MY_ENV.NAME',  or 'MyEnvName1', regex used for validation is '[-._a-zA-Z][-._a-zA-Z0-9]*')";
        assert_eq!(read(b"export A=1\n"), Err(format!("\"export A\" is not a valid key name: {rule}")));
        assert_eq!(read("A=1\n\u{feff}B=1\n".as_bytes()), Err(format!("\"\\ufeffB\" is not a valid key name: {rule}")));
        assert_eq!(read(b"..a=1\n"), Err("\"..a\" is not a valid key name: must not start with '..'".to_owned()));
        assert_eq!(read(b"A=1\nB=\xff\n"), Err("env file env contains invalid utf8 bytes at line 2: [66 61 255]".to_owned()));
    }
}
