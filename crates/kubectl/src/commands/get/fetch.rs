//! Asks the server for what `get` shows.

use anyhow::{Result, anyhow};
use bytes::Bytes;
use futures::StreamExt;
use http::Method;
use serde_json::Value;

use super::select;
use crate::command::Call;
use crate::files::{self, Strictness};
use crate::flags::Given;
use crate::resources::{Resource, encoded};
use crate::select::Selectors;
use crate::session::Session;
use crate::{chosen, objects};

pub const AS_TABLE: &str =
    "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";

/// An object, or all of a kind.
#[derive(Debug)]
pub struct Wanted {
    pub resource: Resource,
    pub namespace: String,
    pub name: Option<String>,
}

/// What the server sent: an object, a list, or a table of either.
#[derive(Debug)]
pub struct Answer {
    pub resource: Resource,
    pub body: Value,
}

impl Answer {
    /// The objects, each with its kind, which lists leave out.
    pub fn objects(mut self) -> Vec<Value> {
        if self.body["kind"].as_str().is_none_or(|kind| !kind.ends_with("List") || kind == self.resource.kind)
            || !self.body["items"].is_array()
        {
            return vec![self.body];
        }
        let mut items = self.body["items"].as_array_mut().map(std::mem::take).unwrap_or_default();
        for item in items.iter_mut().filter(|item| item.is_object() && item["kind"].is_null()) {
            item["kind"] = self.resource.kind.clone().into();
            item["apiVersion"] = self.resource.api_version().into();
        }
        items
    }
}

/// What files or arguments point to, and what is wrong with the rest of the files.
pub async fn wanted(call: &Call) -> Result<(Vec<Wanted>, Vec<anyhow::Error>)> {
    let (session, given) = (call.session().await?, &call.given);
    let all_namespaces = given.on("all-namespaces");
    if files::are_given(given) {
        if !given.arguments.is_empty() {
            return Err(anyhow!("when paths, URLs, or stdin is provided as input, you may not specify resource arguments as well"));
        }
        let picked = objects::selected_from_files(call, Strictness::Plain, given.text("selector")).await?;
        let wanted =
            picked.items.into_iter().map(|item| Wanted { resource: item.resource, namespace: item.namespace, name: Some(item.name) });
        return Ok((wanted.collect(), picked.errors));
    }
    let targets = select::targets(session, &given.arguments).await?;
    if targets.iter().any(|target| target.name.is_some()) {
        if !Selectors::of(given).is_empty() {
            return Err(anyhow!("name cannot be provided when a selector is specified"));
        }
        if all_namespaces && targets.iter().any(|target| target.resource.is_namespaced) {
            return Err(anyhow!("a resource cannot be retrieved by name across all namespaces"));
        }
    } else if given.has("subresource") {
        return Err(anyhow!("subresource cannot be used when bulk resources are specified"));
    }
    let namespace = if all_namespaces { "" } else { &session.namespace };
    let wanted = targets.into_iter().map(|target| Wanted { resource: target.resource, namespace: namespace.to_owned(), name: target.name });
    Ok((wanted.collect(), Vec::new()))
}

/// The answers in the order of what is wanted, a few asked for at a time.
pub async fn all(session: &Session, given: &Given, wanted: Vec<Wanted>, as_table: bool) -> Vec<Result<Answer>> {
    let accept = if as_table && given.on("server-print") { AS_TABLE } else { "application/json" };
    let requests = wanted.into_iter().map(|wanted| async move {
        match &wanted.name {
            Some(_) => vec![one(session, given, &wanted, accept).await.map(|body| Answer { resource: wanted.resource, body })],
            None => list(session, given, wanted, accept).await,
        }
    });
    futures::stream::iter(requests).buffered(8).collect::<Vec<_>>().await.into_iter().flatten().collect()
}

async fn fetch(session: &Session, path: &str, accept: &str) -> Result<Value> {
    Ok(serde_json::from_slice(&session.send(Method::GET, path, accept, "", Bytes::new()).await?)?)
}

pub async fn one(session: &Session, given: &Given, wanted: &Wanted, accept: &str) -> Result<Value> {
    let mut path = wanted.resource.object_path(&wanted.namespace, select::checked(wanted.name.as_deref().unwrap_or_default())?);
    if let Some(subresource) = given.some("subresource") {
        path = format!("{path}/{subresource}");
    }
    if given.has("sort-by") && accept == AS_TABLE {
        path += "?includeObject=Object";
    }
    match fetch(session, &path, accept).await {
        Err(error) if !given.on("ignore-not-found") => Err(chosen::missing(session, &wanted.resource, &wanted.namespace, error).await),
        result => result,
    }
}

/// A list in parts, unless it is to be sorted.
async fn list(session: &Session, given: &Given, wanted: Wanted, accept: &str) -> Vec<Result<Answer>> {
    let selectors = Selectors::of(given);
    let mut query = selectors.parameters();
    if given.has("sort-by") {
        query.push("includeObject=Object".to_owned());
    } else if given.number("chunk-size") > 0 {
        query.push(format!("limit={}", given.number("chunk-size")));
    }
    let path = wanted.resource.path(&wanted.namespace);
    let (mut answers, mut next) = (Vec::new(), String::new());
    loop {
        let more = if next.is_empty() { None } else { Some(format!("continue={}", encoded(&next))) };
        let query: Vec<&str> = query.iter().chain(&more).map(String::as_str).collect();
        let path = if query.is_empty() { path.clone() } else { format!("{path}?{}", query.join("&")) };
        let body = match fetch(session, &path, accept).await {
            Ok(body) => body,
            Err(error) => {
                answers.push(Err(selectors.explained(error, &wanted.resource)));
                return answers;
            }
        };
        next = body["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
        answers.push(Ok(Answer { resource: wanted.resource.clone(), body }));
        if next.is_empty() {
            return answers;
        }
    }
}
