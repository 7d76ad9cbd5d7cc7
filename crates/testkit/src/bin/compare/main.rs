//! `make compare`: sends the same requests to our API server and to upstream's, and fails on any difference that `differences.yaml` does not explain.

mod bootstrap;
mod builtin;
#[path = "../../../../kinds/src/rows/tests/fixtures.rs"]
mod fixtures;
mod generated;
mod mutations;
mod normalize;
mod openapi;
mod recording;
mod report;
mod scenarios;
mod servers;
mod sweep;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Parser;
use serde_json::Value;
use testkit::TestHost;
use testkit::lan::Lans;

use crate::report::Report;
use crate::servers::Server;

#[derive(Parser)]
struct Arguments {
    /// The oxikube binary
    #[arg(long)]
    binary: PathBuf,
    /// Upstream's kube-apiserver
    #[arg(long)]
    upstream: PathBuf,
    /// The directory with differences.yaml and scenarios/
    #[arg(long, default_value = "crates/testkit/compare")]
    data: PathBuf,
    /// Print every difference, explained or not, instead of one example of each cause
    #[arg(long)]
    verbose: bool,
    /// Feature gates for both servers
    #[arg(long, default_value = "AllAlpha=false")]
    feature_gates: String,
    #[command(flatten)]
    generated: generated::Options,
    /// Run only these: discovery, openapi, gates, roles, sweep, verbs, rules, generated, or the name of a scenario
    sections: Vec<String>,
}

struct Comparison {
    ours: Server,
    upstream: Server,
    report: Report,
}

impl Comparison {
    /// Runs `exchange` against each server, and compares the responses that it returns.
    fn case(&mut self, name: &str, exchange: impl Fn(&Server) -> Result<Value>) -> Result<()> {
        let ours = exchange(&self.ours).with_context(|| format!("{name}: oxikube"))?;
        let upstream = exchange(&self.upstream).with_context(|| format!("{name}: upstream"))?;
        self.report.add(name, &normalize::response(ours), &normalize::response(upstream));
        Ok(())
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let lans = Lans::new(1)?;
    let host = TestHost::on_lan("cmp", &lans, 0, 1)?;
    host.enter(|| compare(&host, &arguments))
}

fn compare(host: &TestHost, arguments: &Arguments) -> Result<()> {
    println!("Starting both API servers");
    let (ours, upstream) = servers::start(host, &arguments.binary, &arguments.upstream, &arguments.feature_gates)?;
    let version = upstream.get("/version")?["body"].take();
    println!("Upstream is {}", version["gitVersion"]);

    let report = Report::new(&arguments.data.join("differences.yaml"), arguments.verbose)?;
    let mut comparison = Comparison { ours, upstream, report };
    let resources = builtin::resources(&comparison)?;
    let mut section = |name: &str, run: &dyn Fn(&mut Comparison) -> Result<()>| {
        if !arguments.sections.is_empty() && !arguments.sections.iter().any(|wanted| wanted == name) {
            return Ok(());
        }
        println!("Comparing {name}");
        run(&mut comparison)
    };
    section("discovery", &|comparison| builtin::discovery(comparison, &resources))?;
    section("openapi", &openapi::run)?;
    section("gates", &bootstrap::gates)?;
    section("roles", &bootstrap::roles)?;
    section("sweep", &|comparison| sweep::run(comparison, &resources))?;
    section("verbs", &|comparison| resources.iter().try_for_each(|resource| builtin::verbs(comparison, resource)))?;
    for (name, source) in files(&arguments.data.join("scenarios"))? {
        section(&name, &|comparison| scenarios::run(comparison, &name, &source))?;
    }
    section("rules", &|comparison| builtin::rules(comparison, &resources))?;
    let setup = format!("{} {}", version["gitVersion"], arguments.feature_gates);
    section("generated", &|comparison| generated::run(comparison, &resources, &arguments.data, &setup, &arguments.generated))?;
    comparison.report.finish()
}

/// The stem and the content of each file, sorted.
fn files(directory: &Path) -> Result<Vec<(String, String)>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let path = entry?.path();
        files.push((path.file_stem().unwrap_or_default().to_string_lossy().into_owned(), std::fs::read_to_string(&path)?));
    }
    files.sort();
    Ok(files)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
