//! Finds import cycles between the top-level modules of a crate.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::Result;
use regex::Regex;

/// The crates whose modules must have a direction.
const ACYCLIC: &[&str] = &["node-state", "node-runtime", "steps", "daemon", "operations", "disposable"];

type Graph = BTreeMap<String, BTreeSet<String>>;

pub fn check(root: &Path, faults: &mut Vec<String>) -> Result<()> {
    for name in ACYCLIC {
        let graph = imports(&root.join("crates").join(name).join("src"))?;
        let mut done = BTreeSet::new();
        if let Some(cycle) = graph.keys().find_map(|module| find(&graph, module, &mut Vec::new(), &mut done)) {
            faults.push(format!("crate {name} has an import cycle: {}", cycle.join(" -> ")));
        }
    }
    Ok(())
}

fn imports(source: &Path) -> Result<Graph> {
    let (path, reexport) = (Regex::new(r"\bcrate::(\w+|\{[^;]*\})")?, Regex::new(r"pub use (?:self::|crate::)?(\w+)::([^;]*);")?);
    let words =
        |text: &str| text.split(['{', '}', ',']).filter_map(|path| path.trim().split("::").next().map(str::to_owned)).collect::<Vec<_>>();
    let mut homes = BTreeMap::new();
    for found in reexport.captures_iter(&fs::read_to_string(source.join("lib.rs"))?) {
        homes.extend(words(&found[2]).into_iter().filter(|item| !item.is_empty()).map(|item| (item, found[1].to_owned())));
    }
    let mut graph = Graph::new();
    for file in crate::tidy::files(source, "rs")?.iter().filter(|file| !file.ends_with("tests.rs")) {
        let module = file.strip_prefix(source)?.with_extension("").iter().next().unwrap_or_default().to_string_lossy().into_owned();
        let text = fs::read_to_string(file)?;
        let code: String = text.lines().take_while(|line| *line != "mod tests {").filter(|line| !line.trim().starts_with("//")).collect();
        let used = path.captures_iter(&code).flat_map(|found| words(&found[1])).map(|name| homes.get(&name).cloned().unwrap_or(name));
        graph.entry(module.clone()).or_default().extend(used.filter(|other| *other != module));
    }
    Ok(graph)
}

fn find<'a>(graph: &'a Graph, module: &'a str, path: &mut Vec<&'a str>, done: &mut BTreeSet<&'a str>) -> Option<Vec<&'a str>> {
    if let Some(start) = path.iter().position(|other| *other == module) {
        return Some([&path[start..], &[module]].concat());
    }
    let next = graph.get(module).filter(|_| done.insert(module))?;
    path.push(module);
    let cycle = next.iter().find_map(|other| find(graph, other, path, done));
    path.pop();
    cycle
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diamond_is_no_cycle() {
        let edges = [("a", "b c"), ("b", "d"), ("c", "d"), ("d", "")];
        let mut graph: Graph = edges.map(|(from, to)| (from.into(), to.split(' ').map(Into::into).collect())).into();
        assert_eq!(find(&graph, "a", &mut Vec::new(), &mut BTreeSet::new()), None);
        graph.insert("d".into(), ["c".into()].into());
        assert_eq!(find(&graph, "a", &mut Vec::new(), &mut BTreeSet::new()), Some(vec!["d", "c", "d"]));
    }
}
