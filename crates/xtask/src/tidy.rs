//! Repository rules that a compiler cannot check: layers, unused dependencies, their features, file sizes, head comments, documentation links. Must never change a file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use cargo_metadata::{DependencyKind, MetadataCommand};

/// The layer of each crate (ARCHITECTURE.md). A crate depends on lower layers only; inside its own only on what `SIDEWAYS` names.
const LAYERS: &[(&str, u8)] = &[
    ("workspace-hack", 0),
    ("allocator", 0),
    ("api", 0),
    ("base", 0),
    ("bbolt", 0),
    ("cel", 0),
    ("codec", 0),
    ("connections", 0),
    ("container-api", 0),
    ("plugins", 0),
    ("schemas", 0),
    ("trash", 0),
    ("wire", 0),
    ("yaml", 0),
    ("kinds", 1),
    ("store", 1),
    ("etcd", 1),
    ("client", 1),
    ("host", 1),
    ("pki", 1),
    ("outbound", 1),
    ("stream", 1),
    ("serve", 1),
    ("apiserver", 2),
    ("backup", 2),
    ("controllers", 2),
    ("scheduler", 2),
    ("kubelet", 2),
    ("proxy", 2),
    ("namespaces", 2),
    ("network", 2),
    ("failover", 2),
    ("vip", 2),
    ("policy", 2),
    ("dns", 2),
    ("ingress", 2),
    ("kubeadm", 2),
    ("kubectl", 2),
    ("why", 2),
    ("etcdctl", 2),
    ("dashboard", 3),
    ("node-state", 3),
    ("node-runtime", 4),
    ("steps", 5),
    ("daemon", 6),
    ("operations", 7),
    ("disposable", 8),
    ("oxikube", 9),
    ("simulator", 9),
    ("testkit", 9),
    ("xtask", 9),
];

/// Who may see `store`: the API server, and what composes or tests it.
const STORE_USERS: &[&str] = &["etcd", "apiserver", "steps", "daemon", "operations", "disposable", "oxikube", "simulator", "testkit"];

/// Lines of a source file without its tests.
const FILE_LIMIT: usize = 800;

/// Runs every check and lists all that is wrong.
pub fn run() -> Result<()> {
    let metadata = MetadataCommand::new().no_deps().other_options(vec!["--offline".into()]).exec().context("cargo metadata")?;
    let root = metadata.workspace_root.clone().into_std_path_buf();
    let mut faults = Vec::new();
    layers(&metadata, &mut faults);
    crate::features::check(&mut faults)?;
    crate::cycles::check(&root, &mut faults)?;
    for package in &metadata.packages {
        unused(package, &mut faults)?;
    }
    for file in files(&root.join("crates"), "rs")? {
        source(&root, &file, &mut faults)?;
    }
    faults.extend(crate::links::check(&root)?);
    if faults.is_empty() {
        println!("tidy: ok");
        return Ok(());
    }
    for fault in &faults {
        eprintln!("tidy: {fault}");
    }
    bail!("{} rule(s) broken", faults.len())
}

fn layers(metadata: &cargo_metadata::Metadata, faults: &mut Vec<String>) {
    let layer_of: BTreeMap<&str, u8> = LAYERS.iter().copied().collect();
    let ours: BTreeSet<&str> = metadata.packages.iter().map(|p| p.name.as_str()).collect();
    for package in &metadata.packages {
        let name = package.name.as_str();
        let Some(layer) = layer_of.get(name) else {
            faults.push(format!("crate {name} has no layer: add it to LAYERS in crates/xtask/src/tidy.rs and to ARCHITECTURE.md"));
            continue;
        };
        // What tests and build scripts use is no part of the program.
        for dependency in package.dependencies.iter().filter(|d| d.kind == DependencyKind::Normal && ours.contains(d.name.as_str())) {
            let other = dependency.name.as_str();
            let other_layer = layer_of.get(other).copied().unwrap_or(u8::MAX);
            let allowed = other_layer < *layer || (other_layer == *layer && SIDEWAYS.contains(&(name, other))) || other == "workspace-hack";
            if !allowed {
                faults.push(format!("crate {name} (layer {layer}) must not depend on {other} (layer {other_layer})"));
            }
            if other == "store" && !STORE_USERS.contains(&name) {
                faults.push(format!("crate {name} must not depend on store: components talk through the API"));
            }
        }
    }
}

/// Packages whose library has another name.
const RENAMED: &[(&str, &str)] = &[("rustls-webpki", "webpki")];

/// An entry that no code names makes every build wait for a crate that it does not need.
fn unused(package: &cargo_metadata::Package, faults: &mut Vec<String>) -> Result<()> {
    let folder = package.manifest_path.parent().context("a manifest is in a folder")?.as_std_path();
    let mut code = String::new();
    for file in files(folder, "rs")? {
        code.push_str(&fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))?);
    }
    for dependency in package.dependencies.iter().filter(|dependency| dependency.target.is_none()) {
        let name = dependency.rename.as_ref().unwrap_or(&dependency.name).as_str();
        let name = RENAMED.iter().find(|(package, _)| *package == name).map_or(name, |(_, library)| library).replace('-', "_");
        let used = regex::Regex::new(&format!(r"\b{name}(::|;|!| as )")).context("names of crates are words")?;
        // What protocols are made into uses these.
        let is_generated = code.contains("include_proto!") && ["prost", "prost_types", "tonic_prost"].contains(&name.as_str());
        if package.name.as_str() != "workspace-hack" && name != "workspace_hack" && !is_generated && !used.is_match(&code) {
            faults.push(format!("crate {} does not use its dependency {}", package.name, dependency.name));
        }
    }
    Ok(())
}

/// Dependencies inside a layer that are wanted: the protocol of the store is its own crate, so that the store stays free of gRPC and TLS; expressions
/// count with quantities.
const SIDEWAYS: &[(&str, &str)] = &[
    ("cel", "api"),
    ("kubectl", "why"),
    ("why", "policy"),
    ("why", "scheduler"),
    ("connections", "base"),
    ("client", "pki"),
    ("client", "outbound"),
    ("outbound", "pki"),
    ("etcd", "store"),
    ("etcd", "pki"),
    ("serve", "client"),
    ("serve", "pki"),
];

pub fn files(dir: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("reading {}", dir.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            if path.file_name().is_none_or(|n| n != "target") {
                found.extend(files(&path, extension)?);
            }
        } else if path.extension().is_some_and(|e| e == extension) {
            found.push(path);
        }
    }
    Ok(found)
}

fn source(root: &Path, file: &Path, faults: &mut Vec<String>) -> Result<()> {
    let text = fs::read_to_string(file).with_context(|| format!("reading {}", file.display()))?;
    let shown = file.strip_prefix(root).unwrap_or(file).display().to_string();
    if !text.starts_with("//!") && !text.starts_with("#!") {
        faults.push(format!("{shown}: starts without a //! line that says what it owns"));
    }
    let generated = shown.contains("generated");
    let is_test = shown.contains("/tests/") || shown.ends_with("/tests.rs") || shown.contains("/benches/");
    let code_lines = text.lines().take_while(|line| !line.starts_with("#[cfg(test)]")).count();
    if !generated && !is_test && code_lines > FILE_LIMIT {
        faults.push(format!("{shown}: {code_lines} lines without tests, the limit is {FILE_LIMIT}: split it by what it owns"));
    }
    Ok(())
}
