//! `kubectl plugin`, and the programs on PATH that are commands because of their names: `kubectl foo bar` is `kubectl-foo-bar`.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};

use super::ROOT;
use crate::command::{Call, Command, Completes};
use crate::flags::Flag;
use crate::output::say;

pub static PLUGIN: Command = Command {
    name: "plugin",
    about: "Provides utilities for interacting with plugins",
    long: "A plugin is a program on PATH whose name begins with kubectl-. What follows in the name are the words that call it.",
    commands: &[&LIST],
    ..Command::EMPTY
};

static LIST: Command = Command {
    name: "list",
    about: "List all visible plugin executables on a user's PATH",
    flags: &[&[Flag::switch("name-only", "Only the names, without their directories")]],
    completes: Completes::Nothing,
    run: Some(|call| Box::pin(async move { list(&call) })),
    ..Command::EMPTY
};

const PREFIX: &str = "kubectl-";

fn folders() -> Vec<PathBuf> {
    let mut folders: Vec<PathBuf> = Vec::new();
    for folder in std::env::var_os("PATH").iter().flat_map(std::env::split_paths).filter(|folder| !folder.as_os_str().is_empty()) {
        if !folders.contains(&folder) {
            folders.push(folder);
        }
    }
    folders
}

fn can_run(path: &Path) -> bool {
    path.metadata().is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
}

fn list(call: &Call) -> Result<()> {
    let (mut found, mut warnings) = (Vec::new(), Vec::new());
    let mut seen: Vec<(String, PathBuf)> = Vec::new();
    for folder in folders() {
        let mut names: Vec<String> =
            std::fs::read_dir(&folder).into_iter().flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        for name in names.into_iter().filter(|name| name.starts_with(PREFIX)) {
            let path = folder.join(&name);
            found.push(if call.given.on("name-only") { name.clone() } else { path.display().to_string() });
            let command = name.split('-').nth(1).and_then(|word| ROOT.commands.iter().find(|command| command.name == word));
            if !can_run(&path) {
                warnings.push(format!("{} identified as a kubectl plugin, but it is not executable", path.display()));
            } else if let Some((_, first)) = seen.iter().find(|(known, _)| *known == name) {
                warnings.push(format!("{} is overshadowed by a similarly named plugin: {}", path.display(), first.display()));
            } else if let Some(command) = command {
                warnings.push(format!("{name} overwrites existing command: \"kubectl {}\"", command.name));
            }
            seen.push((name, path));
        }
    }
    if found.is_empty() {
        return Err(anyhow!("unable to find any kubectl plugins in your PATH"));
    }
    say(&format!("The following compatible plugins are available:\n\n{}", found.join("\n")));
    warnings.iter().for_each(|warning| notice!("  - warning: {warning}"));
    match warnings.len() {
        0 => Ok(()),
        1 => Err(anyhow!("one plugin warning was found")),
        count => Err(anyhow!("{count} plugin warnings were found")),
    }
}

/// Becomes the plugin with the longest name that the words give, if there is one. `leading` are the words that must be part of it.
pub fn run(words: &[String], leading: usize) -> Option<anyhow::Error> {
    let names: Vec<String> = words.iter().take_while(|word| !word.starts_with('-')).map(|word| word.replace('-', "_")).collect();
    for count in (leading..=names.len()).rev() {
        let name = format!("{PREFIX}{}", names[..count].join("-"));
        if name.contains('/') {
            continue;
        }
        if let Some(path) = folders().into_iter().map(|folder| folder.join(&name)).find(|path| can_run(path)) {
            let error = std::process::Command::new(&path)
                .args(&words[count..])
                .env_remove(OWN_PATH)
                .envs(own_path().map(|own| (OWN_PATH, own)))
                .exec();
            return Some(anyhow!("running {}: {error}", path.display()));
        }
    }
    None
}

const OWN_PATH: &str = "KUBECTL_PATH";

/// A link named `kubectl` to this binary. Under its real name, the binary is not kubectl.
fn own_path() -> Option<PathBuf> {
    let binary = std::env::current_exe().ok()?;
    let candidates = std::env::args_os().take(1).map(PathBuf::from).chain(folders().into_iter().map(|folder| folder.join("kubectl")));
    let mut links = candidates.filter(|path| path.ends_with("kubectl") && path.canonicalize().is_ok_and(|target| target == binary));
    std::path::absolute(links.next()?).ok()
}
