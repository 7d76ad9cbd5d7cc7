//! `kubeadm upgrade diff`: what the manifests of the control plane would become.

use std::path::PathBuf;

use anyhow::{Context, Result};

use super::{check_version, configuration, pods};
use crate::config::types::UpgradeStep;
use crate::image::Program;
use crate::manifests::COMPONENTS;
use crate::root::manifest;
use crate::text::print;

#[derive(Debug, clap::Args)]
pub struct Diff {
    /// The version to upgrade to; by default the cluster's
    version: Option<String>,
    /// A kubeadm configuration file; - is the standard input
    #[arg(long)]
    config: Option<PathBuf>,
    /// The kubeconfig file to use when talking to the cluster
    #[arg(long)]
    kubeconfig: Option<PathBuf>,
    /// Path to API server manifest
    #[arg(long)]
    api_server_manifest: Option<PathBuf>,
    /// Path to controller manifest
    #[arg(long)]
    controller_manager_manifest: Option<PathBuf>,
    /// Path to scheduler manifest
    #[arg(long)]
    scheduler_manifest: Option<PathBuf>,
    /// How many lines of context in the diff [default: 3]
    #[arg(short, long)]
    context_lines: Option<usize>,
}

pub async fn run(options: Diff, program: &'static dyn Program) -> Result<()> {
    let file = configuration(options.config.as_deref())?;
    let wanted = check_version(options.version.as_ref().unwrap_or(&file.diff.kubernetes_version))?;
    let told = UpgradeStep { dry_run: Some(true), patches: file.apply.patches, ..UpgradeStep::default() };
    let mut work = super::work(options.kubeconfig.as_deref(), &told, file.timeouts, program).await?;
    work.settings.cluster.kubernetes_version = wanted.unwrap_or(work.settings.cluster.release()).git_version().into();
    let context = options.context_lines.unwrap_or(file.diff.context_lines);
    let told = [options.api_server_manifest, options.controller_manager_manifest, options.scheduler_manifest];
    for (name, path) in COMPONENTS.iter().zip(told) {
        let path = path.unwrap_or_else(|| work.root.at(manifest(name)));
        let old =
            std::fs::read_to_string(&path).with_context(|| format!("the manifest file {:?} does not exist", path.display().to_string()))?;
        // Which program the image holds is known when it is made.
        let new = pods::wanted(&work, name, pods::program_of(&old).as_deref())?;
        print(&unified(&path.display().to_string(), &old, &new, context));
    }
    Ok(())
}

/// A line of both, of the old or of the new text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Line<'a> {
    Same(&'a str),
    Old(&'a str),
    New(&'a str),
}

/// By the longest common subsequence: manifests are short.
fn compare<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<Line<'a>> {
    let width = new.len() + 1;
    let mut common = vec![0_u32; (old.len() + 1) * width];
    for (a, left) in old.iter().enumerate().rev() {
        for (b, right) in new.iter().enumerate().rev() {
            let (below, beside) = (common[(a + 1) * width + b], common[a * width + b + 1]);
            common[a * width + b] = if left == right { common[(a + 1) * width + b + 1] + 1 } else { below.max(beside) };
        }
    }
    let (mut a, mut b, mut lines) = (0, 0, Vec::new());
    while a < old.len() || b < new.len() {
        if a < old.len() && b < new.len() && old[a] == new[b] {
            lines.push(Line::Same(old[a]));
            (a, b) = (a + 1, b + 1);
        } else if a < old.len() && (b == new.len() || common[(a + 1) * width + b] >= common[a * width + b + 1]) {
            lines.push(Line::Old(old[a]));
            a += 1;
        } else {
            lines.push(Line::New(new[b]));
            b += 1;
        }
    }
    lines
}

/// One line has no length, and none at all stand behind the line before.
fn range(start: usize, length: usize) -> String {
    match length {
        0 => format!("{},0", start - 1),
        1 => start.to_string(),
        _ => format!("{start},{length}"),
    }
}

/// As `diff -u` writes it; nothing where there is no difference.
fn unified(name: &str, old: &str, new: &str, context: usize) -> String {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let lines = compare(&old, &new);
    let changed: Vec<usize> = lines.iter().enumerate().filter(|(_, line)| !matches!(line, Line::Same(_))).map(|(at, _)| at).collect();
    let mut hunks: Vec<(usize, usize)> = Vec::new();
    for at in changed {
        let (from, to) = (at.saturating_sub(context), (at + context + 1).min(lines.len()));
        match hunks.last_mut() {
            Some(last) if from <= last.1 => last.1 = to,
            _ => hunks.push((from, to)),
        }
    }
    let mut text = if hunks.is_empty() { String::new() } else { format!("--- {name}\n+++ new manifest\n") };
    for (from, to) in hunks {
        // Of the old text, and of the new one.
        let count = |lines: &[Line<'_>]| {
            let old = lines.iter().filter(|line| !matches!(line, Line::New(_))).count();
            (old, lines.iter().filter(|line| !matches!(line, Line::Old(_))).count())
        };
        let (before, length) = (count(&lines[..from]), count(&lines[from..to]));
        let start = (before.0 + 1, before.1 + 1);
        text += &format!("@@ -{} +{} @@\n", range(start.0, length.0), range(start.1, length.1));
        for line in &lines[from..to] {
            let (sign, line) = match line {
                Line::Same(line) => (' ', line),
                Line::Old(line) => ('-', line),
                Line::New(line) => ('+', line),
            };
            text += &format!("{sign}{line}\n");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_diff_writes_it() {
        assert_eq!(unified("f", "a\nb\n", "a\nb\n", 3), "");
        let old = "1\n2\n3\n4\n5\n6\n7\n8\n";
        let new = "1\n2\n3\nfour\n5\n6\n7\n8\n9\n";
        let expected = "--- f\n+++ new manifest\n@@ -3,3 +3,3 @@\n 3\n-4\n+four\n 5\n@@ -8 +8,2 @@\n 8\n+9\n";
        assert_eq!(unified("f", old, new, 1), expected);
    }
}
