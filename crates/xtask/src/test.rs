//! The unit and integration tests of all crates, several programs beside one another: most of them wait more than they compute.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use cargo_metadata::{Message, TargetKind};
use parking_lot::Mutex;

/// A program that hangs fails with status 124, and has said by then which test it was.
const LONGEST: &str = "20m";
const SEED: &str = "PROPTEST_RNG_SEED";

struct Program {
    /// The crate and what is tested of it, as `cargo test` takes them.
    name: String,
    file: PathBuf,
    folder: PathBuf,
    integration: bool,
}

pub fn run() -> Result<()> {
    let mut programs = build()?;
    // The longest are among the integration tests; begun first, none of them is left alone at the end.
    programs.sort_by_key(|program| !program.integration);
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    let total = programs.len();
    ensure!(total > 0, "cargo built no tests");
    let (waiting, failed) = (Mutex::new(programs.into_iter().zip(1..)), Mutex::new(Vec::new()));
    let next = || waiting.lock().next();
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some((program, number)) = next() {
                    println!("[{number}/{total}] running {}", program.name);
                    if !passes(&program) {
                        failed.lock().push(program);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner();
    if failed.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = failed.iter().map(|program| format!("PROPTEST_RNG_SEED=1 cargo test {}", program.name)).collect();
    bail!("tests failed; to run them again:\n{}", names.join("\n"))
}

fn build() -> Result<Vec<Program>> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let arguments = ["test", "--workspace", "--no-run", "--message-format", "json-render-diagnostics"];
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
    command.args(["--foreground", LONGEST]).arg(&program.file).arg("--show-output");
    // A failure must repeat. Set the variable to explore other cases.
    command.env(SEED, std::env::var_os(SEED).unwrap_or_else(|| "1".into()));
    let result = command.current_dir(&program.folder).stdin(Stdio::null()).output();
    let output = match result {
        Ok(output) => output,
        Err(error) => {
            println!("{}: {error}", program.name);
            return false;
        }
    };
    let text = String::from_utf8_lossy(&output.stdout);
    for skip in skipped(&text) {
        println!("SKIPPED: {} {skip}", program.name);
    }
    // A test that calls exit(0) ends its binary successfully, but without this line.
    let result = text.lines().rfind(|line| line.starts_with("test result: ok")).filter(|_| output.status.success());
    match result {
        Some(result) => println!("{}: {result}", program.name),
        None => {
            let failures = text.find("\nfailures:").map_or(&*text, |start| &text[start..]);
            println!("{} failed ({}):\n{failures}{}", program.name, output.status, String::from_utf8_lossy(&output.stderr));
        }
    }
    result.is_some()
}

/// Ignored tests, and tests that printed `SKIPPED: reason`.
fn skipped(output: &str) -> Vec<String> {
    let describe = |line: &str| match line.strip_prefix("SKIPPED: ") {
        Some(reason) => Some(reason.to_owned()),
        None => line.strip_prefix("test ")?.split_once(" ... ignored").map(|(name, reason)| format!("{name}{reason}")),
    };
    output.lines().filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn skips_are_named() {
        let output =
            "test a ... ok\ntest b ... ignored, needs a GPU\ntest c ... ignored\nSKIPPED: d: no systemd\ntest result: ok. 2 ignored";
        assert_eq!(super::skipped(output), ["b, needs a GPU", "c", "d: no systemd"]);
    }
}
