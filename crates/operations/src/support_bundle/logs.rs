//! Removes from logs the text that a workload can influence, such as hook output and expanded variables in errors. Pure.
//!
//! Searching for Secret values cannot work: the Secret may have changed, a worker may not read it, the API server may be down, and the
//! workload may have encoded it. So such a record keeps only its constant message, the names of its objects and well-known error phrases.

use std::sync::LazyLock;

use regex::Regex;
use why::redact::HIDDEN;

const PHRASES: &str = "address already in use|connection refused|connection reset|context canceled|deadline exceeded|\
    device or resource busy|exec format error|failed to setup network|forbidden|input/output error|invalid argument|\
    network is unreachable|no route to host|no space left on device|no such file or directory|no such host|not found|\
    operation not permitted|out of memory|permission denied|read-only file system|timed out|too many open files|unauthorized|x509";

static RECORD: LazyLock<Regex> = LazyLock::new(|| compile(r"^\d{4}-\d\d-\d\dT[\d:.]+Z +(?:ERROR|WARN|INFO|DEBUG|TRACE) "));
/// Records that are verbose, concern an object, or come from code that handles manifests, tokens, queries or webhook responses.
static EXPOSED: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r"Z +(?:DEBUG|TRACE) |[ {](?:pod|container|uid|key|object|victim)=| (?:kubelet::(?:pod|source|csi|credentials)|client::recorder",
        r"|apiserver::(?:webhooks|cache|aggregation)|dns::server|\w+::manifests)\b"
    ))
});
/// The time, level, spans and target, the words of the message, and the names that follow it.
static CONSTANT: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r#"^[\dT:.-]+Z +\w+ (?:(?:\w+\{[\w ="/.-]*\}:)+ )?[\w:]+: (?:[A-Za-z',;-]+(?: |$))*"#,
        r#"(?:(?:pod|container|uid|key|controller|reason|volume|node|webhook|id)="?[\w/.()-]*"?(?: |$))*"#
    ))
});
/// The message up to its first argument, unless that is a container ID.
static CONTAINERD: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"^time="[\w:.+-]+" level=\w+ (?:msg="(?:[A-Za-z ]|\\"[0-9a-f]{64}\\")*"?)?"#));
/// Written before containerd knows any container.
static STARTUP: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r#"^(?:containerd: |time="[\w:.+-]+" level=\w+ msg="(?:failed to load (?:plugin|cni)|could not use snapshotter|Ignoring unknown key))"#,
    )
});

fn compile(pattern: &str) -> Regex {
    Regex::new(&format!("(?-u){pattern}")).expect("the expression is constant")
}

fn keep_start(line: &str, start: &Regex) -> String {
    let (kept, rest) = line.split_at(start.find(line).map_or(0, |found| found.end()));
    let rest = rest.to_lowercase();
    let phrases: String = PHRASES.split('|').filter(|phrase| rest.contains(phrase)).flat_map(|phrase| [" (", phrase, ")"]).collect();
    format!("{kept}{}{phrases}\n", if rest.is_empty() { "" } else { HIDDEN })
}

pub fn oxikube(log: &str) -> String {
    // A line without a timestamp continues the previous record, which at the start is unknown.
    let (mut kept, mut is_exposed) = (String::new(), true);
    for line in log.lines() {
        if RECORD.is_match(line) {
            is_exposed = EXPOSED.is_match(line);
        }
        let is_panic = line.starts_with("thread '") && line.contains(" panicked at ");
        kept += &if is_exposed && !is_panic { keep_start(line, &CONSTANT) } else { format!("{line}\n") };
    }
    kept
}

pub fn containerd(log: &str) -> String {
    log.lines().map(|line| if STARTUP.is_match(line) { format!("{line}\n") } else { keep_start(line, &CONTAINERD) }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_about_workloads_keep_only_constant_text() {
        let log = r#"hush, from a truncated record
@ WARN kubelet::pod::start: the postStart hook failed pod="a/b" container="c" cause="hush pod=hush"
@ WARN kubelet::pod::worker::act: the container does not start pod="a/b" reason="Error" exec: "hush": Permission denied
hush
@DEBUG client::recorder: event object=Some("b") note="hush"
@ WARN reconcile{controller="job" key=a/b}: controllers::frame: cannot reconcile; retrying key=a/b error=denied: hush
@ WARN daemon::manifests: add-on a.yaml: invalid value hush
@ERROR store::wal: cannot write error=offset 7
Error: the datastore failed"#;
        let kept = oxikube(&log.replace('@', "2026-01-02T03:04:05.678Z "));
        assert!(!kept.contains("hush"), "{kept}");
        for wanted in
            [r#"failed pod="a/b" container="c" <hidden>"#, "(permission denied)", "retrying key=a/b", "offset 7\nError: the datastore"]
        {
            assert!(kept.contains(wanted), "{wanted}: {kept}");
        }
    }

    #[test]
    fn containerd_keeps_its_startup_errors() {
        let log = "time=\"1\" level=error msg=\"Exec failed\" error=\"hush: not found\"\nhush\ncontainerd: invalid timeout\n";
        assert_eq!(
            containerd(log),
            "time=\"1\" level=error msg=\"Exec failed\"<hidden> (not found)\n<hidden>\ncontainerd: invalid timeout\n"
        );
    }
}
