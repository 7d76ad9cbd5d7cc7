//! Generates the `Gate` enum and the list of releases from the tables in `gates`.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Write;
use std::path::PathBuf;

/// The words of each row, by the first of them.
type Table = BTreeMap<String, Vec<String>>;

/// The tables of a directory, by file stem.
fn tables(directory: &str) -> Result<BTreeMap<String, Table>, Box<dyn Error>> {
    let mut tables = BTreeMap::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let text = std::fs::read_to_string(&path)?;
        let rows = text.lines().filter(|line| !line.starts_with('#')).map(|line| line.split_whitespace().map(str::to_owned));
        let table = rows.filter_map(|mut words| Some((words.next()?, words.collect()))).collect();
        tables.insert(path.file_stem().unwrap_or_default().to_string_lossy().into_owned(), table);
    }
    Ok(tables)
}

fn spec(words: &[String]) -> String {
    let has = |word: &str| words.iter().any(|other| other == word);
    let needs: String = words.iter().filter_map(|word| Some(format!("Gate::{}, ", word.strip_prefix("needs=")?))).collect();
    format!("Some(Spec {{ stage: {:?}, default: {}, is_locked: {}, needs: &[{needs}] }}), ", words[0], has("on"), has("locked"))
}

/// The weakest support among the components that the gate affects.
fn support(gate: &str, components: &BTreeMap<String, Table>) -> &'static str {
    let any = |status: &str| components.values().filter_map(|table| table.get(gate)?.first()).any(|word| word == status);
    let levels = [("unsupported", "Unsupported"), ("always-on", "AlwaysOn"), ("implemented", "Implemented")];
    levels.into_iter().find(|(status, _)| any(status)).map_or("NotApplicable", |(_, variant)| variant)
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=gates");
    let (releases, components) = (tables("gates/releases")?, tables("gates/support")?);
    let (mut variants, mut rows, mut versions) = (String::new(), String::new(), String::new());
    for gate in releases.values().flat_map(Table::keys).collect::<BTreeSet<_>>() {
        let specs: String = releases.values().map(|table| table.get(gate).map_or("None, ".into(), |words| spec(words))).collect();
        writeln!(variants, "{gate},")?;
        writeln!(
            rows,
            "Row {{ gate: Gate::{gate}, name: {gate:?}, support: Support::{}, specs: &[{specs}] }},",
            support(gate, &components)
        )?;
    }
    for release in releases.keys() {
        write!(versions, "({}, \"v{release}.0\"), ", release.trim_start_matches("1."))?;
    }
    let out = PathBuf::from(std::env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let derive = "/// A feature gate of any served release.\n#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]";
    std::fs::write(out.join("gates.rs"), format!("{derive}\npub enum Gate {{\n{variants}}}\nstatic ROWS: &[Row] = &[\n{rows}];\n"))?;
    Ok(std::fs::write(out.join("releases.rs"), format!("&[{versions}]"))?)
}
