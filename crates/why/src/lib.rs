//! Root-cause analysis for `kubectl why`, `oxikube status` and the dashboard. Must only read, and only with the caller's credentials.
//!
//! `rules` are pure functions of a `snapshot`, which records what they look up and it lacks. `load` fetches that and evaluates them again
//! until nothing is lacking, so a question reads only what its answer depends on.

#![forbid(unsafe_code)]

mod change;
mod fix;
mod graph;
mod history;
mod load;
mod object;
pub mod redact;
mod report;
mod resource;
mod rules;
mod snapshot;
mod source;
#[cfg(test)]
mod tests;
mod text;

pub use change::{Change, ChangeSource, FieldChange};
pub use fix::Fix;
pub use graph::Graph;
pub use report::{Finding, Ref, Report, Unreadable};
pub use rules::traffic::Traffic;
pub use source::{ReadError, Source};

use futures::future::BoxFuture;
use snapshot::Snapshot;

#[derive(Clone, Debug)]
pub enum Query {
    Cluster,
    Namespace(String),
    /// The kind may also be a resource name such as `widgets.example.com`.
    Object(Ref),
    Traffic(Traffic),
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("the server doesn't have a resource type {0:?}")]
    UnknownKind(String),
    #[error("{0:#} not found")]
    NotFound(Ref),
    #[error("cannot read {0:#}: {1}")]
    Unreadable(Ref, String),
    #[error("cannot check traffic: {0}")]
    Traffic(String),
}

/// Finds the root causes, and the changes that preceded them.
pub fn diagnose<'a>(source: &'a dyn Source, query: &'a Query) -> BoxFuture<'a, Result<Report, Error>> {
    Box::pin(answer(source, query))
}

async fn answer(source: &dyn Source, query: &Query) -> Result<Report, Error> {
    let mut snapshot = Snapshot::new(base::clock::now());
    let mut query = query.clone();
    if let Query::Object(target) = &mut query {
        let resource = resource::resolve(source, &target.kind).await?;
        *target = Ref::new(&resource.kind, if resource.namespaced { &target.namespace } else { "" }, &target.name);
        snapshot.discovered = Some(resource);
    }
    let mut report = load::evaluate(source, &mut snapshot, |snapshot| rules::report(snapshot, &query)).await??;
    history::add_changes(source, &snapshot, &mut report.findings).await;
    report.findings.iter_mut().flat_map(|finding| &mut finding.evidence).for_each(|line| *line = redact::credentials(line));
    Ok(report)
}

/// The dependency graph of a namespace, from routes to pods and their volumes.
pub fn graph<'a>(source: &'a dyn Source, namespace: &'a str) -> BoxFuture<'a, Result<Graph, Error>> {
    Box::pin(
        async move { load::evaluate(source, &mut Snapshot::new(base::clock::now()), |snapshot| graph::build(snapshot, namespace)).await? },
    )
}
