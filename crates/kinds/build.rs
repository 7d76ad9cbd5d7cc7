//! Packs the schemas of k8s-openapi's types, descriptions included, for `src/openapi/built_in.rs`: a line each, its name, its releases and its JSON.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Another version of k8s-openapi also makes cargo run this again: it has a build script with `links`.
    println!("cargo::rerun-if-changed=build.rs");
    let source = schemas::source_of("k8s-openapi", Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").ok_or("cargo names no folder")?))?;
    let out = PathBuf::from(std::env::var_os("OUT_DIR").ok_or("cargo names OUT_DIR")?).join("schemas.gz");
    let mut packed = flate2::write::GzEncoder::new(std::fs::File::create(out)?, flate2::Compression::best());
    let mut variants = BTreeMap::<_, Vec<String>>::new();
    for minor in schemas::RELEASES {
        for (name, schema) in schemas::read(&source, minor)? {
            variants.entry((name, schema.to_string())).or_default().push(format!("1.{minor}"));
        }
    }
    for ((name, schema), releases) in variants {
        writeln!(packed, "{name}\t{}\t{schema}", releases.join(","))?;
    }
    packed.finish()?;
    Ok(())
}
