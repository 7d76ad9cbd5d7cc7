//! How soon disposable clusters are usable, beside upstream's control plane and beside `oxikube up`. Each time is the median of three.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use testkit::host::output;
use testkit::wait;
use testkit::workstation::{NOBODY, User, Workstation};

use crate::memory::Memory;
use crate::{Running, report};

const UPSTREAM: [&str; 3] = ["etcd", "kube-apiserver", "kube-controller-manager"];
const AT_ONCE: usize = 20;

pub fn run(binary: &Path) -> Result<()> {
    let workstation = Workstation::new(binary, "bench")?;
    let (root, nobody, node) = (&workstation.user(0), &workstation.user(NOBODY), &workstation.node);
    let create = |user: &User<'_>, flags| {
        let seconds = timed(|| user.run(&format!("cluster create timed {flags}")))?;
        user.run("cluster delete timed").map(|_| seconds)
    };
    let simulated = median("a simulated cluster is usable", || create(nobody, "--simulated"))?;
    match upstream_programs() {
        Some(programs) => {
            let theirs = median("upstream's control plane is usable", || upstream(root, &programs))?;
            report("a simulated cluster, sooner than upstream", theirs / simulated, "times", 15.0, true);
        }
        None => println!("SKIPPED: the comparison with upstream. Set UPSTREAM to a directory with {}", UPSTREAM.join(", ")),
    }
    at_once(nobody)?;
    let up = median("oxikube up", || timed(|| node.start(&[])).and_then(|seconds| node.down().map(|_| seconds)))?;
    let three = median("three real nodes", || create(root, "--nodes 3"))?;
    report("three real nodes, relative to up", three / up, "times", 3.0, false);
    Ok(())
}

fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<f64> {
    let started = wait::now();
    work().map(|_| started.elapsed().as_secs_f64())
}

fn median(what: &str, measure: impl Fn() -> Result<f64>) -> Result<f64> {
    let mut seconds = [measure()?, measure()?, measure()?];
    seconds.sort_by(f64::total_cmp);
    println!("{what:<52} {:>10.2} s", seconds[1]);
    Ok(seconds[1])
}

fn upstream_programs() -> Option<Vec<PathBuf>> {
    let in_directory = |name| Path::new(&std::env::var_os("UPSTREAM")?).join(name).canonicalize().ok();
    UPSTREAM.into_iter().map(|name| in_directory(name).or_else(|| host::programs::find(name))).collect()
}

/// Seconds until the default ServiceAccount exists, without which no pod is admitted. Unlike ours, this excludes certificates, a scheduler and nodes.
fn upstream(user: &User<'_>, programs: &[PathBuf]) -> Result<f64> {
    let directory = tempfile::tempdir_in(user.host.folder())?;
    let names = pki::layout::ClusterNames {
        cluster: "upstream".into(),
        server: "https://127.0.0.1:6443".into(),
        node_name: "upstream".into(),
        dns_domain: "cluster.local".into(),
        service_ip: [10, 96, 0, 1].into(),
        addresses: Vec::new(),
        extra_names: Vec::new(),
    };
    pki::layout::ensure(directory.path(), &names, base::clock::now())?;
    std::fs::write(directory.path().join("tokens"), "bench,bench,bench,system:masters\n")?;
    let command = |program: &Path, arguments: &str| {
        let mut command = user.host.command("env");
        command.arg("--chdir").arg(directory.path()).arg(program).args(arguments.split_whitespace());
        command
    };
    // Each starts once the previous one responds, which is faster than their own retries.
    let stages = [
        ("--data-dir=etcd --unsafe-no-fsync --heartbeat-interval=10 --election-timeout=100", "http://127.0.0.1:2379/health"),
        (
            "--etcd-servers=http://127.0.0.1:2379 --authorization-mode=Node,RBAC --token-auth-file=tokens --client-ca-file=pki/ca.crt \
             --tls-cert-file=pki/apiserver.crt --tls-private-key-file=pki/apiserver.key --service-cluster-ip-range=10.96.0.0/16 \
             --service-account-issuer=https://kubernetes.default.svc --service-account-key-file=pki/sa.pub --service-account-signing-key-file=pki/sa.key",
            "https://127.0.0.1:6443/readyz",
        ),
        (
            "--kubeconfig=super-admin.conf --leader-elect=false --secure-port=0 --flex-volume-plugin-dir=flex",
            "https://127.0.0.1:6443/api/v1/namespaces/default/serviceaccounts/default",
        ),
    ];
    let (started, mut running) = (wait::now(), Vec::new());
    for (program, (arguments, url)) in programs.iter().zip(stages) {
        let log = directory.path().join(format!("{}.log", running.len()));
        running.push(Running::start(&mut command(program, arguments), &log)?);
        let probe = format!("-fsS --max-time 30 --noproxy * --cacert pki/ca.crt --oauth2-bearer bench {url}");
        wait::closely(Duration::from_secs(120), url, || output(&mut command(Path::new("curl"), &probe)))
            .with_context(|| std::fs::read_to_string(&log).unwrap_or_default())?;
    }
    Ok(started.elapsed().as_secs_f64())
}

fn at_once(user: &User<'_>) -> Result<()> {
    let seconds = timed(|| {
        std::thread::scope(|scope| {
            let create = |number| scope.spawn(move || user.run(&format!("cluster create c{number} --simulated")));
            let threads: Vec<_> = (0..AT_ONCE).map(create).collect();
            threads.into_iter().try_for_each(|thread| thread.join().ok().context("a thread panicked")?.map(drop))
        })
    })?;
    let (mut working, mut pss_mb) = (0, 0.0);
    for number in 0..AT_ONCE {
        let kubectl = |arguments| user.run(&format!("kubectl --context oxikube-c{number} {arguments}"));
        working += u32::from(kubectl("run one --image=any").and_then(|_| kubectl("wait --for=condition=Ready pod/one")).is_ok());
        pss_mb += Memory::of(std::fs::read_to_string(user.clusters().join(format!("c{number}/supervisor.pid")))?.trim().parse()?)?.pss_mb;
    }
    report("simulated clusters at once, each running a pod", working.into(), "", AT_ONCE as f64, true);
    println!("  created together in {seconds:.2} s; {:.0} MB PSS each", pss_mb / AT_ONCE as f64);
    user.run("cluster delete --all").map(drop)
}
