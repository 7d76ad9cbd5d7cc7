//! Findings, and their grouping by cause. The serialized form is the output of `-o json`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use crate::snapshot::Request;
use crate::{Change, Fix};

const MAX_AFFECTED: usize = 20;
/// Logs and history take several requests per finding, so only this many findings get them.
pub const MAX_DETAILED: usize = 20;
/// Reasons whose evidence is a message that a workload may have written: as a webhook, or in a condition or an event.
const QUOTING: [&str; 5] = ["AdmissionDenied", "ConditionFalse", "CreationRejected", "ReadinessGateUnmet", crate::rules::UNEXPLAINED];
/// Starts each line of evidence that a container wrote.
pub const OUTPUT: &str = "output: ";

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
pub struct Ref {
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    pub name: String,
}

impl Ref {
    pub fn new(kind: &str, namespace: &str, name: &str) -> Self {
        Self { kind: kind.into(), namespace: namespace.into(), name: name.into() }
    }

    /// Another object in the same namespace.
    pub(crate) fn sibling(&self, kind: &str, name: &str) -> Self {
        Self::new(kind, &self.namespace, name)
    }
}

/// `Kind/name`; the alternate form adds the namespace.
impl fmt::Display for Ref {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.name)?;
        if f.alternate() && !self.namespace.is_empty() { write!(f, " in namespace {}", self.namespace) } else { Ok(()) }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// No findings, and nothing was unreadable.
    pub healthy: bool,
    pub findings: Vec<Finding>,
    /// Starting, rolling out or terminating, without a sign of failure.
    pub progressing: Vec<Ref>,
    pub unreadable: Vec<Unreadable>,
}

impl Report {
    /// Drops container output and changed values, which may hold credentials that are not stored in Secrets.
    pub fn strip_application_data(&mut self) {
        for finding in &mut self.findings {
            let is_quoted = QUOTING.contains(&finding.reason.as_str());
            finding.evidence.retain(|line| !is_quoted && !line.starts_with(OUTPUT));
            finding.change.iter_mut().flat_map(|change| &mut change.diff).for_each(crate::FieldChange::hide);
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Unreadable {
    pub resource: String,
    pub reason: String,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// A stable identifier, like the reason of an Event.
    pub reason: String,
    pub summary: String,
    /// The object to repair or create.
    pub cause: Ref,
    /// From the symptom to where the failure shows.
    pub chain: Vec<Ref>,
    pub evidence: Vec<String>,
    pub fix: Option<Fix>,
    pub affected: Vec<Ref>,
    pub affected_count: usize,
    pub change: Option<Change>,
    #[serde(skip)]
    pub(crate) details: Details,
}

/// What to look up after grouping, once per cause instead of once per pod.
#[derive(Clone, Debug, Default)]
pub struct Details {
    pub log: Option<Request>,
    /// Text from a container, not yet masked.
    pub output: String,
    /// The start of the container run that wrote the log or the text.
    pub started: Option<jiff::Timestamp>,
    /// The key that is missing from the cause.
    pub key: Option<String>,
    /// Objects whose last change may have caused the failure.
    pub suspects: Vec<Ref>,
}

impl Finding {
    /// `summary` is part of the grouping key, so it must not name an individual replica.
    pub(crate) fn new(reason: &str, cause: &Ref, summary: String) -> Self {
        Self {
            reason: reason.into(),
            summary,
            cause: cause.clone(),
            chain: Vec::new(),
            evidence: Vec::new(),
            fix: None,
            affected: Vec::new(),
            affected_count: 0,
            change: None,
            details: Details { suspects: vec![cause.clone()], ..Details::default() },
        }
    }

    pub(crate) fn missing(id: &Ref) -> Self {
        Self::new(&format!("{}Missing", id.kind), id, format!("{id} does not exist"))
    }

    pub(crate) fn evidence(mut self, line: impl Into<String>) -> Self {
        self.evidence.extend(Some(line.into()).filter(|line| !line.is_empty()));
        self
    }

    pub(crate) fn output(mut self, text: &str) -> Self {
        text.clone_into(&mut self.details.output);
        self
    }

    pub(crate) fn fix(self, fix: Fix) -> Self {
        Self { fix: Some(fix), ..self }
    }

    /// For objects whose recent changes are effects of the failure.
    pub(crate) fn without_history(mut self) -> Self {
        self.details.suspects.clear();
        self
    }

    pub(crate) fn pod(&self) -> Option<&Ref> {
        self.chain.iter().rfind(|id| id.kind == "Pod")
    }
}

/// Merges the findings of one cause. The widest impact comes first, the unexplained last.
pub fn group(findings: Vec<Finding>) -> Vec<Finding> {
    let mut groups = BTreeMap::<_, (Finding, BTreeSet<Ref>)>::new();
    for finding in findings {
        let key = (finding.cause.clone(), finding.summary.clone());
        let (longest, affected) = groups.entry(key).or_insert_with(|| (finding.clone(), BTreeSet::new()));
        affected.extend(finding.chain.iter().filter(|id| **id != finding.cause && id.kind != "ReplicaSet").cloned());
        if finding.chain.len() > longest.chain.len() {
            *longest = finding;
        }
    }
    let merge = |(mut finding, affected): (Finding, BTreeSet<Ref>)| {
        if !finding.chain.contains(&finding.cause) {
            finding.chain.push(finding.cause.clone());
        }
        Finding { affected_count: affected.len(), affected: affected.into_iter().take(MAX_AFFECTED).collect(), ..finding }
    };
    let mut merged: Vec<Finding> = groups.into_values().map(merge).collect();
    merged.sort_by_key(|finding| (finding.reason == crate::rules::UNEXPLAINED, Reverse(finding.affected_count)));
    merged
}
