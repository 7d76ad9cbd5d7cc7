//! Checks and generators of this repository: `cargo xtask TASK`.

#![forbid(unsafe_code)]

use std::path::Path;

use anyhow::{Context as _, Result, bail};

mod cycles;
mod facts;
mod features;
mod gates;
mod links;
mod test;
mod tidy;

fn main() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).context("xtask is two folders below the root")?;
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["facts"] => facts::run(root, false),
        ["facts", "import", checkout] => facts::import(root, checkout.as_ref()),
        ["facts", "--check"] => facts::run(root, true),
        ["gates", release, files @ ..] => gates::run(root, release, files),
        ["tidy"] => tidy::run(),
        ["test"] => test::run(),
        _ => bail!("usage: cargo xtask facts [--check | import DIR] | gates RELEASE FILE... | tidy | test"),
    }
}
