//! Configuration files that flags name: versioned objects in YAML or JSON. An unknown field is an error, for whoever wrote it believes that it holds.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;

/// The text of a file. Errors name flag and file.
pub fn read(flag: &str, path: &Path) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|error| format!("{flag}: {}: {error}", path.display()))
}

/// What `text` holds, if it is of the kind in one of the versions.
pub fn parse<T: DeserializeOwned>(text: &str, kind: &str, versions: &[&str]) -> Result<T, String> {
    of_kind(yaml::value(text).map_err(|error| error.to_string())?, kind, versions)
}

/// The same for what stands within another file.
pub fn of_kind<T: DeserializeOwned>(mut value: Value, kind: &str, versions: &[&str]) -> Result<T, String> {
    let object = value.as_object_mut().ok_or_else(|| format!("it is no {kind}"))?;
    let mut take = |name: &str| object.remove(name).and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default();
    let (version, found) = (take("apiVersion"), take("kind"));
    object.remove("metadata");
    if found != kind || !versions.contains(&version.as_str()) {
        return Err(format!("it is {found:?} in version {version:?}, and {kind} in {} is needed", versions.join(" or ")));
    }
    yaml::exactly(&value).map_err(|error| error.to_string())
}

/// Both, with an error that names flag and file.
pub fn load<T: DeserializeOwned>(flag: &str, path: &Path, kind: &str, versions: &[&str]) -> Result<T, String> {
    parse(&read(flag, path)?, kind, versions).map_err(|error| format!("{flag}: {}: {error}", path.display()))
}

/// How often files are looked at that may change while the server runs.
pub const LOOK_EVERY: Duration = Duration::from_secs(5);

/// A file whose changes hold while the server runs.
#[derive(Clone, Debug)]
pub struct Living {
    flag: &'static str,
    path: PathBuf,
    /// What it said last.
    pub text: String,
}

impl Living {
    pub fn read(flag: &'static str, path: &Path) -> Result<Self, String> {
        Ok(Self { flag, path: path.to_owned(), text: read(flag, path)? })
    }

    /// An error about what the file says.
    pub fn wrong(&self, error: &str) -> String {
        format!("{}: {}: {error}", self.flag, self.path.display())
    }

    /// Waits until the file says something else.
    pub async fn changed(&mut self) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            match read(self.flag, &self.path) {
                Ok(text) if text == self.text => {}
                Ok(text) => {
                    self.text = text;
                    return;
                }
                Err(error) => tracing::error!(error, "cannot reload the file; keeping the previous configuration"),
            }
        }
    }

    /// Tells what became of a change.
    pub fn told(&self, taken: Result<(), String>) {
        match taken {
            Ok(()) => tracing::info!(flag = self.flag, path = %self.path.display(), "reloaded the file"),
            Err(error) => tracing::error!(error = self.wrong(&error), "the changed file is invalid; keeping the previous configuration"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_and_version_are_checked() {
        #[derive(Debug, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Own {
            a: u8,
        }
        let check = |text: &str, expected: Result<u8, &str>| match (parse::<Own>(text, "Own", &["x/v1"]), expected) {
            (Ok(own), Ok(a)) => assert_eq!(own.a, a, "{text}"),
            (Err(error), Err(cause)) => assert!(error.contains(cause), "{text}: {error}"),
            (seen, _) => panic!("{text}: {seen:?}"),
        };
        check("apiVersion: x/v1\nkind: Own\nmetadata: {name: x}\na: 1\n", Ok(1));
        check(r#"{"apiVersion": "x/v1", "kind": "Own", "a": 2}"#, Ok(2));
        check("apiVersion: x/v2\nkind: Own\na: 1\n", Err(r#""x/v2""#));
        check("apiVersion: x/v1\nkind: Other\na: 1\n", Err("Own in x/v1 is needed"));
        check("apiVersion: x/v1\nkind: Own\na: 1\nb: 1\n", Err("unknown field `b`"));
        check("[]", Err("no Own"));
    }
}
