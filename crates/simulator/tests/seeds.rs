//! The simulations of `make test`. No test depends on the trace of a particular seed, which changes with the code.

use std::process::Command;

fn simulate(arguments: &str, should_pass: bool) -> String {
    let output =
        Command::new(env!("CARGO_BIN_EXE_simulator")).args(["--jobs", "1"]).args(arguments.split(' ')).output().expect("it starts");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.success(), should_pass, "simulator {arguments}:\n{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

fn fingerprint(output: &str) -> u64 {
    u64::from_str_radix(output.split_whitespace().last().expect("a summary"), 16).expect("the summary ends with the trace's hash")
}

#[test]
fn fixed_seeds_keep_the_invariants() {
    assert!(simulate("--seeds 24", true).contains("24 seeds, 0 failed"));
}

#[test]
fn one_seed_gives_one_trace() {
    let (first, other) = (simulate("--seed 1", true), simulate("--seed 2", true));
    assert!(first.lines().count() > 50, "{first}");
    assert_eq!(first, simulate("--seed 1", true));
    assert_ne!(fingerprint(&first), fingerprint(&other));
    // A seed runs the same in a batch as alone.
    assert_eq!(fingerprint(&simulate("--first 1 --seeds 2", true)), fingerprint(&first) ^ fingerprint(&other));
}

#[test]
fn every_injected_bug_is_found() {
    assert!(simulate("--find-bugs", true).matches(" violates ").count() >= 14);
}

#[test]
fn a_failure_prints_its_seed_and_a_short_history() {
    let output = simulate("--bug statefulset-force-deletes --first 1 --seeds 1 --steps 200", false);
    for expected in ["seed 1 violates StatefulSetIdentity", "removes Pod store-", "make sim-cluster SEED=1"] {
        assert!(output.contains(expected), "{output}");
    }
    assert!(output.lines().count() < 45, "{output}");
}
