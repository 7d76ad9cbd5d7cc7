//! Reads struct tags and markers out of the Go declarations of k8s.io/api, as words of the overlay. It is no general Go parser.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

const MARKERS: [&str; 7] = ["+listType=", "+listMapKey=", "+mapType=", "+structType=", "+patchMergeKey=", "+patchStrategy=", "+default="];

#[derive(Default)]
pub struct Struct {
    pub is_atomic: bool,
    /// By JSON name: `=NUMBER MARKER... FLAG...`.
    pub fields: BTreeMap<String, String>,
}

/// The structs of `GROUP/VERSION/types.go`, by OpenAPI name.
pub fn read(checkout: &Path) -> Result<BTreeMap<String, Struct>> {
    let mut structs = BTreeMap::new();
    for group in directories(checkout)? {
        for version in directories(&group)?.into_iter().filter(|version| version.join("types.go").is_file()) {
            let package = version.strip_prefix(checkout)?.to_string_lossy().replace('/', ".");
            let source = std::fs::read_to_string(version.join("types.go"))?;
            structs.extend(parse(&source).into_iter().map(|(name, found)| (format!("io.k8s.api.{package}.{name}"), found)));
        }
    }
    Ok(structs)
}

fn directories(parent: &Path) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(parent).with_context(|| format!("reading {}", parent.display()))?;
    Ok(entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()).collect())
}

/// The words of each line of code, with the markers in the comments above it.
fn declarations(source: &str) -> Vec<(Vec<&str>, Vec<&str>)> {
    let (mut found, mut markers) = (Vec::new(), Vec::new());
    for line in source.lines().map(str::trim).filter(|line| !line.is_empty()) {
        match line.strip_prefix("//") {
            Some(comment) => markers.extend(Some(comment.trim()).filter(|comment| comment.starts_with('+'))),
            None => found.push((line.split_whitespace().collect(), std::mem::take(&mut markers))),
        }
    }
    found
}

#[derive(Default)]
struct Package<'s> {
    structs: BTreeSet<&'s str>,
    enums: BTreeSet<&'s str>,
    /// By type.
    constants: BTreeMap<&'s str, BTreeSet<&'s str>>,
}

fn parse(source: &str) -> BTreeMap<&str, Struct> {
    let (lines, mut package) = (declarations(source), Package::default());
    for (words, markers) in &lines {
        match words[..] {
            ["type", name, kind, ..] if kind.starts_with("struct") => _ = package.structs.insert(name),
            ["type", name, ..] if markers.contains(&"+enum") => _ = package.enums.insert(name),
            [_, kind, "=", value, ..] => _ = package.constants.entry(kind).or_default().insert(value.trim_matches('"')),
            _ => {}
        }
    }
    let (mut structs, mut current) = (BTreeMap::<_, Struct>::new(), "");
    for (words, markers) in &lines {
        if let ["type", name, ..] = words[..] {
            current = name;
            structs.entry(name).or_default().is_atomic = markers.contains(&"+structType=atomic");
        }
        structs.entry(current).or_default().fields.extend(package.field(words, markers));
    }
    structs
}

impl Package<'_> {
    fn field(&self, words: &[&str], markers: &[&str]) -> Option<(String, String)> {
        let tag = |name: &str| words.iter().find_map(|word| word.trim_matches('`').strip_prefix(name)?.split('"').nth(1));
        let (json, number) = (tag("json:")?, tag("protobuf:")?.split(',').nth(1)?);
        let kind = *words.iter().take_while(|word| !word.starts_with('`')).last()?;
        let mut found = vec![format!("={number}")];
        found.extend(
            markers.iter().filter(|marker| MARKERS.iter().any(|name| marker.starts_with(name))).map(|marker| marker.replace(' ', "")),
        );
        found.extend(markers.iter().filter_map(|marker| Some(format!("gate:{}", marker.strip_prefix("+featureGate=")?))));
        found.extend(self.encoding(kind, json.contains(",omitempty")).map(str::to_owned));
        let item = kind.trim_start_matches(['*', '[', ']']);
        if let Some(values) = self.constants.get(item).filter(|_| self.enums.contains(item)) {
            found.push(format!("enum:{}", values.iter().copied().collect::<Vec<_>>().join(",")));
        }
        Some((json.split(',').next()?.to_owned(), found.join(" ")))
    }

    /// What Go writes for the field's zero.
    fn encoding(&self, kind: &str, omits_empty: bool) -> Option<&'static str> {
        let is_struct = self.structs.contains(kind) || kind.starts_with("metav1.") || kind == "resource.Quantity";
        match kind {
            _ if kind.starts_with('*') => Some("pointer"),
            _ if kind.contains('[') && kind != "[]byte" => None,
            _ if omits_empty && !is_struct => Some("omitzero"),
            _ => Some("value"),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn tags_and_markers_become_overlay_words() {
        let source = r#"
            // +structType=atomic
            type Boat struct {
                // +optional
                // +featureGate=Sails
                Rig *Rig `json:"rig,omitempty" protobuf:"bytes,1,opt,name=rig"`
                // +listType=set
                Crew []string `json:"crew" protobuf:"bytes,2,rep,name=crew"`
                Name string `json:"name,omitempty" protobuf:"bytes,3,opt,name=name"`
                Tender Boat `json:"tender,omitempty" protobuf:"bytes,4,opt,name=tender"`
            }
            // +enum
            type Rig string
            const (
                RigSloop Rig = "Sloop"
                RigKetch Rig = "Ketch"
            )
        "#;
        let boat = &super::parse(source)["Boat"];
        let words: Vec<_> = boat.fields.values().collect();
        assert_eq!(words, ["=2 +listType=set", "=3 omitzero", "=1 gate:Sails pointer enum:Ketch,Sloop", "=4 value"]);
        assert!(boat.is_atomic);
    }
}
