//! Jobs and CronJobs: complete, indexed and failing ones, their time to live, runs by schedule and by hand.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use testkit::{Cluster, wait};

use crate::Test;

pub const TESTS: &[Test] = &[
    ("jobs::complete_fail_and_go", jobs),
    ("jobs::suspended_lost_and_late_pods", long),
    ("jobs::kill_9_counts_every_pod_once", killed),
    ("jobs::cron_jobs_by_schedule_and_by_hand", cron_jobs),
];

const IMAGE: &str = "--image=oxikube.io/busybox:1";

const INDEXED: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: {name: indexed}
spec:
  completions: 3
  parallelism: 2
  completionMode: Indexed
  template:
    spec:
      restartPolicy: Never
      containers:
      - {name: c, image: "oxikube.io/busybox:1", command: [sh, -c, "echo $JOB_COMPLETION_INDEX on $(hostname)"]}
"#;

const FAILING: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: {name: failing}
spec:
  backoffLimit: 5
  podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [42]}}]}
  template:
    spec:
      restartPolicy: Never
      containers: [{name: c, image: "oxikube.io/busybox:1", command: [sh, -c, exit 42]}]
"#;

fn complete(cluster: &Cluster, job: &str) -> Result<()> {
    cluster.kubectl(&["wait", "--for=condition=complete", job, "--timeout=60s"]).map(drop)
}

fn jobs(cluster: &Cluster) -> Result<()> {
    cluster.kubectl(&["create", "job", "hello", IMAGE, "--", "echo", "hello"])?;
    cluster.apply(INDEXED)?;
    cluster.apply(FAILING)?;
    complete(cluster, "job/hello")?;
    let log = cluster.kubectl(&["logs", "job/hello"])?;
    ensure!(log.trim() == "hello", "{log}");
    let row = cluster.kubectl(&["get", "job", "hello", "--no-headers"])?;
    ensure!(row.contains("Complete") && row.contains("1/1"), "{row}");

    complete(cluster, "job/indexed")?;
    ensure!(cluster.jsonpath(&["job", "indexed"], "{.status.completedIndexes}")? == "0-2", "every index is done");
    let log = cluster.kubectl(&["logs", "-l", "job-name=indexed,batch.kubernetes.io/job-completion-index=1"])?;
    ensure!(log.trim() == "1 on indexed-1", "{log}");

    cluster.kubectl(&["wait", "--for=condition=failed", "job/failing", "--timeout=60s"])?;
    let reason = cluster.jsonpath(&["job", "failing"], "{.status.conditions[?(@.type==\"Failed\")].reason} {.status.failed}")?;
    ensure!(reason == "PodFailurePolicy 1", "{reason}");

    cluster.kubectl(&["patch", "job", "hello", "-p", r#"{"spec":{"ttlSecondsAfterFinished":0}}"#])?;
    cluster.kubectl(&["wait", "--for=delete", "job/hello", "--timeout=30s"])?;
    cluster.kubectl(&["delete", "job", "indexed", "failing"])?;
    wait::until(Duration::from_secs(30), "the pods go with their jobs", || {
        match cluster.kubectl(&["get", "pods", "-l", "job-name in (hello,indexed,failing)", "-o", "name"])? {
            none if none.trim().is_empty() => Ok(()),
            left => bail!("{left}"),
        }
    })
}

const LONG: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: {name: long}
spec:
  completions: 2
  parallelism: 2
  podReplacementPolicy: Failed
  template:
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers: [{name: c, image: "oxikube.io/busybox:1", command: [sleep, infinity]}]
"#;

fn long(cluster: &Cluster) -> Result<()> {
    cluster.apply(LONG)?;
    let status = |field: &str, wanted: &str| cluster.wait_value(&["job", "long"], &format!("{{.status.{field}}}"), wanted, 30);
    let change = |spec: &str| cluster.kubectl(&["patch", "job", "long", "-p", &format!("{{\"spec\":{{{spec}}}}}")]).map(drop);
    status("ready", "2")?;
    change("\"suspend\":true")?;
    cluster.kubectl(&["wait", "--for=condition=suspended", "job/long", "--timeout=30s"])?;
    status("terminating", "0")?;
    status("failed", "")?;
    change("\"suspend\":false")?;
    status("ready", "2")?;
    let pod = cluster.jsonpath(&["pods", "-l", "job-name=long"], "{.items[0].metadata.name}")?;
    cluster.kubectl(&["delete", "pod", &pod])?;
    status("failed", "1")?;
    change("\"activeDeadlineSeconds\":1")?;
    cluster.kubectl(&["wait", "--for=condition=failed", "job/long", "--timeout=30s"])?;
    status("failed", "2")?;
    let events = cluster.kubectl(&["events", "--for=job/long"])?;
    for reason in ["SuccessfulCreate", "Suspended", "Resumed", "SuccessfulDelete", "DeadlineExceeded"] {
        ensure!(events.contains(reason), "{reason}: {events}");
    }
    cluster.kubectl(&["delete", "job", "long"]).map(drop)
}

const MANY: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: {name: many}
spec:
  completions: 6
  parallelism: 2
  backoffLimit: 0
  # Killing the kubelet cancels a container start in flight, which the runtime reports as exit code 128.
  podFailurePolicy: {rules: [{action: Ignore, onExitCodes: {operator: In, values: [128]}}]}
  template:
    spec:
      restartPolicy: Never
      containers: [{name: c, image: "oxikube.io/busybox:1", command: [sleep, "1"]}]
"#;

fn killed(cluster: &Cluster) -> Result<()> {
    cluster.apply(MANY)?;
    cluster.wait_value(&["job", "many"], "{.status.succeeded}", "2", 30)?;
    kill_process(Pid::from_raw(cluster.pid()?).expect("a pid file holds a positive number"), Signal::KILL)?;
    cluster.start(&[])?;
    complete(cluster, "job/many")?;
    let succeeded = cluster.jsonpath(&["job", "many"], "{.status.succeeded}")?;
    let pods = cluster.kubectl(&["get", "pods", "-l", "job-name=many", "--field-selector=status.phase=Succeeded", "-o", "name"])?;
    ensure!(succeeded == "6" && pods.lines().count() == 6, "{succeeded} succeeded of {pods}");
    cluster.kubectl(&["delete", "job", "many"]).map(drop)
}

fn cron_jobs(cluster: &Cluster) -> Result<()> {
    cluster.kubectl(&["create", "cronjob", "tick", IMAGE, "--schedule=@every 3s", "--", "echo", "tick"])?;
    let last = |field: &str| cluster.jsonpath(&["cronjob", "tick"], field);
    wait::until(Duration::from_secs(60), "a scheduled job succeeds", || match last("{.status.lastSuccessfulTime}")? {
        never if never.is_empty() => bail!("last scheduled at {}", last("{.status.lastScheduleTime}")?),
        _ => Ok(()),
    })?;
    cluster.kubectl(&["create", "job", "--from=cronjob/tick", "by-hand"])?;
    complete(cluster, "job/by-hand")?;
    let log = cluster.kubectl(&["logs", "job/by-hand"])?;
    ensure!(log.trim() == "tick", "{log}");
    cluster.kubectl(&["delete", "cronjob", "tick"])?;
    cluster.kubectl(&["wait", "--for=delete", "job/by-hand", "--timeout=30s"]).map(drop)
}
