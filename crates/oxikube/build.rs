//! The commit that `oxikube version` prints, and linker flags for the release binary.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let commit = archived_commit().or_else(checked_out_commit);
    println!("cargo::rustc-env=OXIKUBE_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
    linker_flags();
}

/// `git archive` fills in the file (.gitattributes).
fn archived_commit() -> Option<String> {
    let commit = include_str!("commit.txt").trim();
    (!commit.starts_with('$')).then(|| commit.to_owned())
}

fn checked_out_commit() -> Option<String> {
    let branch = git(&["symbolic-ref", "HEAD"]);
    // A packed branch has no file, but its next commit reaches the reflog. Cargo would rebuild every time for a missing file.
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

/// The explicit directory keeps a copy of the source from reporting the commit of a repository around it.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--git-dir=../../.git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Folds identical functions where the linker is Rust's own LLD. Relocations are not packed, because that needs glibc 2.36.
fn linker_flags() {
    let is = |name, value| std::env::var(name).as_deref() == Ok(value);
    if is("PROFILE", "release") && is("TARGET", "x86_64-unknown-linux-gnu") && std::env::var_os("RUSTC_LINKER").is_none() {
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
    }
}
