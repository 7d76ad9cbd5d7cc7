//! The unit and integration tests of all crates, several programs beside one another: most of them wait more than they compute.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use cargo_metadata::{Message, TargetKind};
use parking_lot::Mutex;

/// A program that hangs fails with status 124, and has said by then which test it was. The longest take two minutes.
const LONGEST: &str = "10m";

struct Program {
    /// The crate and what is tested of it, as `cargo test` takes them.
    name: String,
    file: PathBuf,
    folder: PathBuf,
    integration: bool,
}

/// With `retry`, programs that fail run once more, alone: a loaded machine may make one wait run out. What failed is told all the same.
pub fn run(retry: bool) -> Result<()> {
    let mut programs = build()?;
    // The longest are among the integration tests; begun first, none of them is left alone at the end.
    programs.sort_by_key(|program| !program.integration);
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    let (waiting, failed) = (Mutex::new(programs.into_iter()), Mutex::new(Vec::new()));
    let next = || waiting.lock().next();
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(program) = next() {
                    if !passes(&program) {
                        failed.lock().push(program);
                    }
                }
            });
        }
    });
    let mut failed = failed.into_inner();
    if retry {
        failed.retain(|program| {
            println!("failed once, trying again: {}", program.name);
            !passes(program)
        });
    }
    if failed.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = failed.iter().map(|program| format!("cargo test {}", program.name)).collect();
    bail!("tests failed; to run them again:\n{}", names.join("\n"))
}

fn build() -> Result<Vec<Program>> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let arguments = ["test", "--workspace", "--quiet", "--no-run", "--message-format", "json-render-diagnostics"];
    let mut command = Command::new(cargo);
    // What `cargo run` says of this program would be news to ring's build script: all that needs ring would be built again, now and by the next plain `cargo build`.
    let of_this =
        |name: &str| ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_", "CARGO_CRATE_", "OUT_DIR"].iter().any(|start| name.starts_with(start));
    std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(of_this)).for_each(|(name, _)| _ = command.env_remove(name));
    let output = command.args(arguments).stderr(Stdio::inherit()).output().context("starting cargo")?;
    if !output.status.success() {
        bail!("the tests cannot be built");
    }
    let mut programs = Vec::new();
    for message in Message::parse_stream(output.stdout.as_slice()) {
        let Message::CompilerArtifact(artifact) = message.context("reading what cargo built")? else { continue };
        let Some(file) = artifact.executable.filter(|_| artifact.profile.test) else {
            continue;
        };
        let folder = artifact.manifest_path.parent().context("a manifest is in a folder")?;
        let (integration, target) = (artifact.target.kind.contains(&TargetKind::Test), &artifact.target.name);
        let part = match () {
            () if integration => format!("--test {target}"),
            () if artifact.target.kind.contains(&TargetKind::Bin) => format!("--bin {target}"),
            () => "--lib".to_owned(),
        };
        let name = format!("-p {} {part}", folder.file_name().unwrap_or_default());
        programs.push(Program { name, file: file.into(), folder: folder.into(), integration });
    }
    Ok(programs)
}

/// Runs it and prints its last line, or all that it said where a test failed.
fn passes(program: &Program) -> bool {
    let mut command = Command::new("timeout");
    command.args(["--foreground", LONGEST]).arg(&program.file).arg("--quiet");
    let result = command.current_dir(&program.folder).stdin(Stdio::null()).output();
    let output = match result {
        Ok(output) => output,
        Err(error) => {
            println!("{}: {error}", program.name);
            return false;
        }
    };
    let text = String::from_utf8_lossy(&output.stdout);
    if output.status.success() {
        let result = text.lines().rfind(|line| line.starts_with("test result:")).unwrap_or("it says nothing of tests");
        println!("{}: {result}", program.name);
    } else {
        println!("{} failed ({}):\n{text}{}", program.name, output.status, String::from_utf8_lossy(&output.stderr));
    }
    output.status.success()
}
