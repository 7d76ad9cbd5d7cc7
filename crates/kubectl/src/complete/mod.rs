//! What shells offer while a command line is typed. They ask by `kubectl __complete WORDS`, whose answer has a line for each word that fits, with what
//! it means behind a tab, and a last one that says what else the shell may do.

use anyhow::Result;
use bytes::Bytes;
use http::Method;
use serde_json::Value;

use crate::chosen;
use crate::command::{Command, Completes, find};
use crate::fields::Fields;
use crate::flags::{Flag, Given};
use crate::kubeconfig::{Files, Section};
use crate::output;
use crate::resources::Resource;
use crate::session::{self, Session};

/// The command's name, and the end of that of its twin.
pub const HIDDEN: &str = "__complete";
pub const NO_DESCRIPTIONS: &str = "NoDesc";

const FORMATS: &[&str] = &[
    "json",
    "yaml",
    "kyaml",
    "name",
    "go-template",
    "go-template-file",
    "template",
    "templatefile",
    "jsonpath",
    "jsonpath-as-json",
    "jsonpath-file",
    "custom-columns",
    "custom-columns-file",
    "wide",
];

/// Pods, and what leads to one.
pub const PODS: Completes =
    Completes::Names(&["pods", "daemonsets", "deployments", "jobs", "replicasets", "replicationcontrollers", "services", "statefulsets"]);
pub const ROLLED_OUT: Completes = Completes::Kinds(&["deployment", "daemonset", "statefulset"]);
pub const SCALED: Completes = Completes::Kinds(&["deployment", "replicaset", "replicationcontroller", "statefulset"]);

/// The words that fit, and whether names of files would fit as well.
#[derive(Default)]
struct Offer {
    words: Vec<(String, &'static str)>,
    has_files: bool,
}

impl Offer {
    fn of(words: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { words: words.into_iter().map(|word| (word.into(), "")).collect(), has_files: false }
    }

    fn files() -> Self {
        Self { has_files: true, ..Self::default() }
    }
}

pub async fn run(words: &[String], is_short: bool) -> Result<()> {
    let (last, before) = words.split_last().map_or(("", &[][..]), |(last, before)| (last.as_str(), before));
    let offer = offered(before, last).await;
    let typed = last.split_once('=').filter(|_| last.starts_with('-')).map_or(last, |(_, value)| value);
    let mut text = String::new();
    for (word, about) in offer.words.iter().filter(|(word, _)| word.starts_with(typed)) {
        text += &if is_short || about.is_empty() { format!("{word}\n") } else { format!("{word}\t{about}\n") };
    }
    // 4: names of files would not fit. 0: they would. 2 more: the word goes on, as behind `deployments/`.
    let (code, name) = match (offer.has_files, text.contains("/\n")) {
        (true, _) => (0, "Default"),
        (false, true) => (6, "NoSpace, ShellCompDirectiveNoFileComp"),
        (false, false) => (4, "NoFileComp"),
    };
    output::write(&format!("{text}:{code}\n"));
    notice!("Completion ended with directive: ShellCompDirective{name}");
    Ok(())
}

async fn offered(before: &[String], last: &str) -> Offer {
    let (_, command, rest) = find(before.to_vec());
    let flags: Vec<&'static Flag> = command.own_flags().chain(session::FLAGS).collect();
    // The value of a flag, behind `=` or as a word of its own.
    if let Some((name, _)) = last.split_once('=').filter(|_| last.starts_with("--")) {
        return value(&name[2..], &read(&rest, flags)).await;
    }
    if let Some(flag) = rest.last().and_then(|word| open_flag(word, &flags)) {
        return value(flag.name, &read(&rest[..rest.len() - 1], flags)).await;
    }
    if last.starts_with('-') {
        let mut words: Vec<(String, &str)> = flags.iter().map(|flag| (format!("--{}", flag.name), flag.help)).collect();
        words.sort_unstable();
        return Offer { words, has_files: false };
    }
    let given = read(&rest, flags);
    if !command.commands.is_empty() && given.arguments.is_empty() {
        let commands = command.commands.iter().filter(|command| !command.about.is_empty());
        return Offer { words: commands.map(|command| (command.name.to_owned(), command.about)).collect(), has_files: false };
    }
    // Without a cluster there is nothing to offer.
    arguments(command, &given, last).await.unwrap_or_default()
}

/// A flag whose value is still to come.
fn open_flag(word: &str, flags: &[&'static Flag]) -> Option<&'static Flag> {
    let flag = match word.strip_prefix("--") {
        Some(name) => flags.iter().find(|flag| flag.name == name)?,
        None => {
            let letter = word.strip_prefix('-')?.chars().last()?;
            flags.iter().find(|flag| flag.short == Some(letter))?
        }
    };
    Some(*flag).filter(|flag| flag.alone.is_none())
}

/// What is wrong so far does not matter.
fn read(words: &[String], flags: Vec<&'static Flag>) -> Given {
    Given::read(words, flags.clone()).or_else(|_| Given::read(&[], flags)).unwrap_or_default()
}

async fn value(flag: &str, given: &Given) -> Offer {
    match flag {
        "output" => Offer::of(FORMATS.iter().copied()),
        "context" => entries(Section::Contexts, given),
        "cluster" => entries(Section::Clusters, given),
        "user" => entries(Section::Users, given),
        "namespace" => {
            let names = async {
                let session = Session::open(given).await?;
                names(&session, "/api/v1/namespaces").await
            };
            Offer::of(names.await.unwrap_or_default())
        }
        "container" => Offer::of(containers(given).await.unwrap_or_default()),
        _ => Offer::files(),
    }
}

/// Those of the pod on the command line, or of the pods that its object makes.
async fn containers(given: &Given) -> Result<Vec<String>> {
    let Some(word) = given.arguments.first() else { return Ok(Vec::new()) };
    let object = chosen::one(&Session::open(given).await?, &chosen::pods(), word).await?.object;
    let spec = object.at(if object.has("spec.template") { "spec.template.spec" } else { "spec" });
    Ok(spec.list("initContainers").iter().chain(spec.list("containers")).map(|container| container.text("name").to_owned()).collect())
}

fn entries(section: Section, given: &Given) -> Offer {
    Files::load(given).map(|files| Offer::of(files.names(section))).unwrap_or_default()
}

async fn arguments(command: &Command, given: &Given, last: &str) -> Result<Offer> {
    let arguments = &given.arguments;
    match command.completes {
        Completes::Files => Ok(Offer::files()),
        Completes::Nothing => Ok(Offer::default()),
        Completes::Words(words) => Ok(if arguments.is_empty() { Offer::of(words.iter().copied()) } else { Offer::default() }),
        Completes::Config(section) => Ok(if arguments.is_empty() { entries(section, given) } else { Offer::default() }),
        Completes::Kinds(kinds) if arguments.is_empty() && !last.contains('/') => Ok(Offer::of(kinds.iter().copied())),
        Completes::Objects | Completes::Kinds(_) => {
            let session = Session::open(given).await?;
            let is_paired = last.contains('/') || arguments.iter().any(|word| word.contains('/'));
            if is_paired || arguments.is_empty() {
                kinds(&session, last).await
            } else {
                let resource = session.resources().await?.find(&arguments[0])?;
                Ok(without(names(&session, &resource.path(&session.namespace)).await?, &arguments[1..]))
            }
        }
        Completes::Names(kinds) => {
            let session = Session::open(given).await?;
            let resources = session.resources().await?;
            if let Some((kind, _)) = last.split_once('/') {
                return paired(&session, kind).await;
            }
            let Some((first, others)) = kinds.split_first() else { return Ok(Offer::default()) };
            let found = names(&session, &resources.find(first)?.path(&session.namespace)).await?;
            let mut offer = without(found, arguments);
            offer.words.extend(others.iter().filter(|_| arguments.is_empty()).map(|kind| (format!("{kind}/"), "")));
            Ok(offer)
        }
    }
}

/// Those that are not on the command line yet.
fn without(names: Vec<String>, used: &[String]) -> Offer {
    Offer::of(names.into_iter().filter(|name| !used.contains(name)))
}

/// Kinds, or the objects of one behind its `/`, or one more kind behind a comma.
async fn kinds(session: &Session, last: &str) -> Result<Offer> {
    if let Some((kind, _)) = last.split_once('/') {
        return paired(session, kind).await;
    }
    let before = last.rfind(',').map_or("", |comma| &last[..=comma]);
    let mut all: Vec<&Resource> = session.resources().await?.iter().filter(|resource| resource.can("get")).collect();
    all.sort_by_key(|resource| (&resource.group, &resource.plural));
    let mut words: Vec<String> = all.into_iter().map(|resource| format!("{before}{}", resource.full_name())).collect();
    words.dedup();
    Ok(Offer::of(words))
}

async fn paired(session: &Session, kind: &str) -> Result<Offer> {
    let resource = session.resources().await?.find(kind)?;
    Ok(Offer::of(names(session, &resource.path(&session.namespace)).await?.into_iter().map(|name| format!("{kind}/{name}"))))
}

/// The names of all objects at a path.
async fn names(session: &Session, path: &str) -> Result<Vec<String>> {
    const NAMES_ONLY: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json";
    let list: Value = serde_json::from_slice(&session.send(Method::GET, path, NAMES_ONLY, "", Bytes::new()).await?)?;
    Ok(list["items"].as_array().into_iter().flatten().filter_map(|item| item["metadata"]["name"].as_str().map(str::to_owned)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_kinds_that_make_sense_are_offered() {
        let offer = offered(&["rollout".to_owned(), "status".to_owned()], "").await;
        assert_eq!(offer.words.iter().map(|(word, _)| word).collect::<Vec<_>>(), ["deployment", "daemonset", "statefulset"]);
    }
}
