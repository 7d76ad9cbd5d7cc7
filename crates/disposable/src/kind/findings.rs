//! Collects what a translation cannot honour, so that one message names all of it.

use std::fmt::Display;

#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("unable to decode config: {0}")]
    Syntax(String),
    #[error("unsupported or invalid configuration:\n  {}", .0.join("\n  "))]
    Fields(Vec<String>),
}

/// Without duplicates, because the cluster's patches apply to each node.
#[derive(Default)]
pub struct Findings {
    warnings: Vec<String>,
    refused: Vec<String>,
}

fn add(list: &mut Vec<String>, field: &str, reason: impl Display) {
    let text = format!("{field}: {reason}");
    if !list.contains(&text) {
        list.push(text);
    }
}

impl Findings {
    pub fn warn(&mut self, field: &str, reason: impl Display) {
        add(&mut self.warnings, field, reason);
    }

    pub fn refuse(&mut self, field: &str, reason: impl Display) {
        add(&mut self.refused, field, reason);
    }

    pub fn check<T>(&mut self, field: &str, result: Result<T, impl Display>) -> Option<T> {
        result.map_err(|error| self.refuse(field, error)).ok()
    }

    /// Returns the warnings.
    pub fn finish(self) -> Result<Vec<String>, Refusal> {
        if self.refused.is_empty() { Ok(self.warnings) } else { Err(Refusal::Fields(self.refused)) }
    }
}
