//! What people want of their kubectl: aliases of commands, defaults of flags, the programs that may give out credentials. From the file that `--kuberc` or
//! KUBERC names, or else `~/.kube/kuberc`.

use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use serde_json::{Value, json};

use crate::command::{Command, find};
use crate::failure::Whole;
use crate::fields::Fields;
use crate::flags::{Flag, Given};
use crate::output::open_error;
use crate::parse;
use crate::session;

pub const GROUP: &str = "kubectl.config.k8s.io/";

/// The file, and whether somebody named it. None where preferences are turned off.
pub fn path(named: Option<&str>) -> Option<(PathBuf, bool)> {
    let variable = std::env::var("KUBERC").ok().filter(|path| !path.is_empty());
    if variable.as_deref() == Some("off") || std::env::var("KUBECTL_KUBERC").is_ok_and(|on| on == "false") {
        return None;
    }
    Some(match named.map(str::to_owned).or(variable) {
        Some(path) => (path.into(), true),
        None => (PathBuf::from(std::env::var_os("HOME").unwrap_or_default()).join(".kube/kuberc"), false),
    })
}

/// The first document of the file that is one of preferences.
pub fn read(path: &Path) -> Result<Option<Value>, String> {
    let text = std::fs::read(path).map_err(|error| open_error(&path.display().to_string(), &error))?;
    let documents = parse::values(&text);
    let is_empty = documents.is_empty();
    let is_known = |one: &Value| one.text("kind") == "Preference" && one.text("apiVersion").starts_with(GROUP);
    match documents.into_iter().flatten().find(is_known) {
        None if !is_empty => Err(format!("no valid preferences found in {}, use --v=5 to see details", path.display())),
        found => Ok(found),
    }
}

/// The same, as a command line that is about something else wants them.
fn load(named: Option<&str>) -> Result<Option<Value>> {
    let Some((path, is_named)) = path(named) else {
        return match named {
            Some(_) if std::env::var("KUBERC").is_ok_and(|value| value == "off") => {
                Err(anyhow!("kuberc error disabling kuberc via KUBERC=off and passing kuberc flag are mutually exclusive"))
            }
            _ => Ok(None),
        };
    };
    match read(&path) {
        Ok(found) => {
            let mut unknown = Vec::new();
            found.iter().for_each(|preferences| find_unknown(preferences, "", &mut unknown));
            if !unknown.is_empty() {
                let place = path.display();
                eprint!("kuberc: ignoring strict decoding error in {place}: strict decoding error: {}", unknown.join(", "));
            }
            Ok(found)
        }
        Err(error) if is_named => Err(anyhow!("kuberc error kuberc: {error}")),
        Err(error) => {
            if path.exists() {
                eprint!("kuberc: no preferences loaded from {}: {error}", path.display());
            }
            Ok(None)
        }
    }
}

const FIELDS: &[&str] = &[
    "apiVersion",
    "kind",
    "aliases",
    "defaults",
    "credentialPluginPolicy",
    "credentialPluginAllowlist",
    "name",
    "command",
    "options",
    "default",
    "prependArgs",
    "appendArgs",
];

fn find_unknown(value: &Value, path: &str, unknown: &mut Vec<String>) {
    for (name, field) in value.pairs("") {
        let path = format!("{path}{name}");
        if !FIELDS.contains(&name) {
            unknown.push(format!("unknown field {path:?}"));
        }
        field.list("").iter().enumerate().for_each(|(index, item)| find_unknown(item, &format!("{path}[{index}]."), unknown));
    }
}

/// The words of a command line, with an alias replaced by its command, and with the flags that are to have other defaults.
pub fn applied(words: Vec<String>) -> Result<Vec<String>> {
    let flags = words.iter().take_while(|word| *word != "--");
    let named = flags.clone().find_map(|word| word.strip_prefix("--kuberc=")).map(str::to_owned);
    let named = named.or_else(|| flags.skip_while(|word| *word != "--kuberc").nth(1).cloned());
    let result = load(named.as_deref()).and_then(|preferences| match preferences {
        Some(preferences) => apply(&preferences, words),
        None => Ok(words),
    });
    result.map_err(|error| Whole(format!("error occurred while applying preferences {error}")).into())
}

fn apply(preferences: &Value, mut words: Vec<String>) -> Result<Vec<String>> {
    check(preferences)?;
    let first = words.iter().position(|word| !word.starts_with('-'));
    let alias = first.and_then(|index| preferences.list("aliases").iter().find(|alias| alias.text("name") == words[index]));
    // Commands that are there already win.
    if let (Some(index), Some(alias)) = (first, alias)
        && command(&words[index]).is_none()
    {
        return expanded(alias, words, index);
    }
    let (path, meant, _) = find(words.clone());
    if path.len() == 1 {
        return Ok(words);
    }
    for defaults in preferences.list("defaults") {
        let name = defaults.text("command");
        match command(name) {
            None => notice!("Warning: command {name:?} not found to set kuberc override"),
            Some(command) if command.name == meant.name => {
                let missing = |flag: &str| format!("invalid flag {flag} for command {name}");
                words = with_options(meant, defaults, words, missing, &format!("command {name}"))?;
            }
            Some(_) => {}
        }
    }
    Ok(words)
}

fn command(words: &str) -> Option<&'static Command> {
    let (path, command, _) = find(words.split_whitespace().map(str::to_owned).collect());
    (path.len() > 1).then_some(command)
}

fn expanded(alias: &Value, mut words: Vec<String>, index: usize) -> Result<Vec<String>> {
    let (name, line) = (alias.text("name"), alias.text("command"));
    let command = command(line).ok_or_else(|| anyhow!("command {line:?} not found to set alias {name:?}: [{line}]"))?;
    let texts = |field: &str| alias.list(field).iter().map(|word| word.text("").to_owned()).collect::<Vec<_>>();
    let start = line.split_whitespace().map(str::to_owned).chain(texts("prependArgs"));
    words.splice(index..=index, start);
    let mut words = with_options(command, alias, words, |flag| format!("invalid alias flag {flag} in alias kubectl"), "alias kubectl")?;
    words.extend(texts("appendArgs"));
    Ok(words)
}

/// Puts the flags before all else that the words do not have. Flags may stand before the command.
fn with_options(
    command: &Command,
    owner: &Value,
    mut words: Vec<String>,
    missing: impl Fn(&str) -> String,
    place: &str,
) -> Result<Vec<String>> {
    let mut added = Vec::new();
    for option in owner.list("options") {
        let (name, value) = (option.text("name"), option.shown("default", ""));
        let flag = command.own_flags().chain(session::FLAGS).find(|flag| flag.name == name).ok_or_else(|| anyhow!(missing(name)))?;
        if is_given(flag, &words) {
            continue;
        }
        let word = format!("--{name}={value}");
        Given::read(std::slice::from_ref(&word), vec![flag])
            .map_err(|error| anyhow!("could not apply override value {value} to flag {name} in {place} err: {error}"))?;
        added.push(word);
    }
    words.splice(0..0, added);
    Ok(words)
}

/// As upstream looks for flags, which finds some that are not there.
fn is_given(flag: &Flag, words: &[String]) -> bool {
    let long = format!("--{}", flag.name);
    words.iter().any(|word| {
        let is_long = word.strip_prefix(&long).is_some_and(|rest| rest.is_empty() || rest.starts_with('='));
        let letters = word.strip_prefix('-').filter(|letters| !letters.starts_with('-')).unwrap_or_default();
        let is_short =
            |short: char| letters.starts_with(short) || letters.contains(short) && letters.chars().all(|c| c.is_ascii_alphabetic());
        is_long || flag.short.is_some_and(is_short)
    })
}

fn check(preferences: &Value) -> Result<()> {
    let aliases = preferences.list("aliases");
    for (index, alias) in aliases.iter().enumerate() {
        let name = alias.text("name");
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphabetic()) {
            return Err(anyhow!("invalid alias name, can only include alphabetical characters"));
        }
        if aliases[..index].iter().any(|other| other.text("name") == name) {
            return Err(anyhow!("duplicate alias name {name}"));
        }
    }
    let owners = aliases.iter().chain(preferences.list("defaults"));
    if let Some(option) = owners.flat_map(|owner| owner.list("options")).find(|option| option.text("name").starts_with('-')) {
        return Err(anyhow!("flag name {} should be in long form without dashes", option.text("name")));
    }
    let (policy, allowed) = (preferences.text("credentialPluginPolicy"), preferences.list("credentialPluginAllowlist"));
    match policy {
        "Allowlist" if allowed.is_empty() => Err(anyhow!("credential plugin policy set to \"Allowlist\", but allowlist is unspecified")),
        "" | "AllowAll" | "DenyAll" if !allowed.is_empty() => {
            Err(anyhow!("misconfigured credential plugin allowlist: plugin policy is {policy:?} but allowlist is non-nil"))
        }
        "" | "AllowAll" | "DenyAll" | "Allowlist" => Ok(()),
        _ => Err(anyhow!("unknown plugin policy: {policy:?}")),
    }
}

/// Refuses a program that gives out credentials, unless the preferences allow it.
pub fn check_plugin(given: &Given, program: &str) -> Result<()> {
    let preferences = load(given.some("kuberc"))?.unwrap_or_else(|| json!({}));
    let refusal = match preferences.text("credentialPluginPolicy") {
        "DenyAll" => format!("plugin {program:?} not allowed: policy set to \"DenyAll\""),
        "Allowlist" => {
            let program = found(program);
            let allowed = preferences.list("credentialPluginAllowlist");
            // Older files say `name`.
            let names = allowed.iter().flat_map(|entry| [entry.text("command"), entry.text("name")]).filter(|name| !name.is_empty());
            if names.map(found).any(|known| known == program) {
                return Ok(());
            }
            format!("plugin path {:?} is not permitted by the credential plugin allowlist", program.display().to_string())
        }
        _ => return Ok(()),
    };
    Err(anyhow!("Unable to connect to the server: getting credentials: {refusal}"))
}

/// Where a program is that may be named without its folder.
fn found(program: &str) -> PathBuf {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let candidates = std::env::split_paths(&folders).map(|folder| folder.join(program));
    let first = if program.contains('/') { None } else { candidates.into_iter().find(|path| path.is_file()) };
    first.unwrap_or_else(|| program.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_and_defaults() {
        let preferences = json!({
            "aliases": [
                { "name": "getn", "command": "get", "prependArgs": ["nodes"], "appendArgs": ["--", "x"], "options": [{ "name": "output", "default": "name" }] },
                { "name": "gone", "command": "nosuch" },
            ],
            "defaults": [{ "command": "get", "options": [{ "name": "output", "default": "wide" }, { "name": "chunk-size", "default": "5" }] }],
        });
        for (line, wanted) in [
            ("getn vm", "--output=name get nodes vm -- x"),
            ("getn -ojson", "get nodes -ojson -- x"),
            ("get ns", "--output=wide --chunk-size=5 get ns"),
            ("get ns --output=json", "--chunk-size=5 get ns --output=json"),
            ("describe ns", "describe ns"),
            ("gone", "command \"nosuch\" not found to set alias \"gone\": [nosuch]"),
        ] {
            let words = line.split(' ').map(str::to_owned).collect();
            assert_eq!(apply(&preferences, words).map_or_else(|error| error.to_string(), |words| words.join(" ")), wanted, "{line}");
        }
    }

    #[test]
    fn mistakes() {
        for (preferences, wanted) in [
            (json!({ "aliases": [{ "name": "a1" }] }), "invalid alias name, can only include alphabetical characters"),
            (json!({ "aliases": [{ "name": "a" }, { "name": "a" }] }), "duplicate alias name a"),
            (json!({ "defaults": [{ "options": [{ "name": "-o" }] }] }), "flag name -o should be in long form without dashes"),
            (json!({ "credentialPluginPolicy": "Foo" }), "unknown plugin policy: \"Foo\""),
            (
                json!({ "defaults": [{ "command": "get", "options": [{ "name": "nosuch", "default": "b" }] }] }),
                "invalid flag nosuch for command get",
            ),
        ] {
            assert_eq!(apply(&preferences, vec!["get".into()]).unwrap_err().to_string(), wanted);
        }
    }
}
