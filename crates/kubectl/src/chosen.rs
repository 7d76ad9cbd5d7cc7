//! The objects that commands work on, as the cluster has them: those that files, arguments and selectors point to.

use anyhow::{Result, anyhow};
use serde_json::Value;

use crate::failure::is_not_found;
use crate::fields::Fields;
use crate::files;
use crate::flags::Given;
use crate::objects::{NOTHING, mapped};
use crate::resources::{Resource, encoded};
use crate::select::{self, Selectors};
use crate::session::Session;

/// An object, and what it is.
#[derive(Clone, Debug)]
pub struct Found {
    pub resource: Resource,
    pub object: Value,
}

impl Found {
    pub fn name(&self) -> &str {
        self.object.text("metadata.name")
    }

    pub fn namespace(&self) -> &str {
        self.object.text("metadata.namespace")
    }

    pub fn path(&self) -> String {
        self.resource.object_path(self.namespace(), self.name())
    }

    /// As Go names its type.
    pub fn go_type(&self) -> String {
        format!("*{}.{}", self.resource.version, self.resource.kind)
    }
}

/// What was found, and why the rest was not.
#[derive(Debug, Default)]
pub struct Chosen {
    pub found: Vec<Found>,
    pub errors: Vec<anyhow::Error>,
}

impl Chosen {
    pub fn add(&mut self, result: Result<Found>) {
        match result {
            Ok(found) => self.found.push(found),
            Err(error) => self.errors.push(error),
        }
    }
}

/// Kinds that are the same on every server, so that nobody has to ask.
pub fn core(kind: &str, plural: &str, is_namespaced: bool) -> Resource {
    Resource {
        version: "v1".into(),
        kind: kind.into(),
        plural: plural.into(),
        singular: kind.to_lowercase(),
        is_namespaced,
        ..Resource::default()
    }
}

pub fn pods() -> Resource {
    core("Pod", "pods", true)
}

pub fn nodes() -> Resource {
    core("Node", "nodes", false)
}

async fn get(session: &Session, resource: &Resource, namespace: &str, name: &str) -> Result<Found> {
    match session.get(&resource.object_path(namespace, select::checked(name)?)).await {
        Ok(object) => Ok(Found { resource: resource.clone(), object }),
        Err(error) => Err(missing(session, resource, namespace, error).await),
    }
}

/// Why an object could not be had. That its namespace is missing says more than that it is.
pub async fn missing(session: &Session, resource: &Resource, namespace: &str, error: anyhow::Error) -> anyhow::Error {
    if !is_not_found(&error) || !resource.is_namespaced || matches!(namespace, "" | "default") {
        return error;
    }
    session.get(&format!("/api/v1/namespaces/{}", encoded(namespace))).await.err().filter(is_not_found).unwrap_or(error)
}

/// The object that a word names: `web` is one of `kind`, `svc/web` of its own.
pub async fn one(session: &Session, kind: &Resource, word: &str) -> Result<Found> {
    let (kind, name) = match word.split_once('/') {
        None => (kind.clone(), word),
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() && !name.contains('/') => {
            (session.resources().await?.find(kind)?.clone(), name)
        }
        Some(_) => return Err(anyhow!("arguments in resource/name form must have a single resource and name")),
    };
    get(session, &kind, &session.namespace, name).await
}

/// All of a kind that a selector matches; all there are where it is empty.
pub async fn matching(session: &Session, resource: &Resource, namespace: &str, selector: &str) -> Result<Vec<Found>> {
    let query = if selector.is_empty() { String::new() } else { format!("?labelSelector={}", encoded(selector)) };
    let list = session.get(&format!("{}{query}", resource.path(namespace))).await;
    let list = list.map_err(|error| Selectors { labels: selector, fields: "" }.explained(error, resource))?;
    let items = list.list("items").iter().cloned().map(|mut object| {
        // Objects in lists do not say what they are.
        object["apiVersion"] = resource.api_version().into();
        object["kind"] = resource.kind.clone().into();
        Found { resource: resource.clone(), object }
    });
    Ok(items.collect())
}

/// The objects of `-f`, as the server has them.
pub async fn from_files(session: &Session, given: &Given, chosen: &mut Chosen) -> Result<()> {
    check_alone(given)?;
    for document in files::read(given).await? {
        match mapped(session, document).await {
            Ok(item) => chosen.add(get(session, &item.resource, &item.namespace, &item.name).await),
            Err(error) => chosen.errors.push(error),
        }
    }
    Ok(())
}

/// Objects come from files or from arguments, never from both. What follows `--` is a program's.
fn check_alone(given: &Given) -> Result<()> {
    let has_names = given.before_dashes.unwrap_or(given.arguments.len()) > 0;
    if has_names && files::are_given(given) {
        return Err(anyhow!("resource/name arguments cannot be provided when a path is specified"));
    }
    Ok(())
}

/// What arguments and the selector point to. A kind without a name means all of its objects only if `all`, or if a selector is given.
pub async fn objects(session: &Session, arguments: &[String], selector: &str, all: bool) -> Result<Chosen> {
    let mut chosen = Chosen::default();
    if arguments.is_empty() {
        return Err(anyhow!(NOTHING));
    }
    for target in select::targets(session, arguments).await? {
        match &target.name {
            Some(name) => chosen.add(get(session, &target.resource, &session.namespace, name).await),
            None if all || !selector.is_empty() => {
                chosen.found.extend(matching(session, &target.resource, &session.namespace, selector).await?);
            }
            None => return Err(anyhow!("resource(s) were provided, but no name was specified")),
        }
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_refused_beside_files() {
        let check = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            check_alone(&Given::read(&words, files::FLAGS.iter().collect()).unwrap()).map_err(|error| error.to_string())
        };
        let refused = Err("resource/name arguments cannot be provided when a path is specified".to_owned());
        assert_eq!((check("-f x pod -- date"), check("-f x pod")), (refused.clone(), refused));
        assert_eq!((check("-f x -- date"), check("pod -- date")), (Ok(()), Ok(())));
    }
}
