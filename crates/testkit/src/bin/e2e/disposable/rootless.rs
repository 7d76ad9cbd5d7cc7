//! Real nodes of a user without root, who has subordinate IDs and a delegated cgroup.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use testkit::host::{fails_with, output};
use testkit::wait;
use testkit::workstation::{NOBODY, User, Workstation};

use super::{TIMEOUT, nothing_is_left, prints};

/// Its file belongs to a subordinate ID, in a directory that the user cannot enter.
const WEB: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  nodeName: dev-worker
  securityContext: {runAsUser: 1234}
  volumes: [{name: site, emptyDir: {}}]
  containers:
  - name: web
    image: oxikube.io/busybox:1
    command: [sh, -c, 'mkdir -pm 700 /site/a; id -u >/site/a/index.html; exec httpd -f -p 8080 -h /site/a']
    ports: [{containerPort: 8080, hostPort: 80}]
    resources: {limits: {memory: 64Mi}}
    volumeMounts: [{name: site, mountPath: /site}]
";
const HIERARCHIES: &str = "$(findmnt -rno TARGET -t cgroup,cgroup2 | grep ^/sys/fs/cgroup)";

/// A cgroup of the user in each hierarchy.
struct Delegation(String);

impl Delegation {
    fn in_each(&self, script: &str) -> String {
        format!("set -e; for root in {HIERARCHIES}; do own=$root/{}; {script}; done", self.0)
    }

    fn run(&self, script: &str) -> Result<String> {
        output(std::process::Command::new("sh").args(["-c", &self.in_each(script)]))
    }

    fn oxikube(&self, user: &User<'_>, arguments: &str) -> Result<String> {
        let (inner, mut command) = (user.oxikube(arguments), std::process::Command::new("sh"));
        command
            .args(["-c", &(self.in_each("echo $$ >$own/cgroup.procs") + "; exec \"$@\""), "sh"])
            .arg(inner.get_program())
            .args(inner.get_args());
        output(command.env_clear().envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?)))))
    }
}

impl Drop for Delegation {
    fn drop(&mut self) {
        if let Err(error) = self.run("find $own -depth -type d -exec rmdir {} +") {
            eprintln!("{error:#}");
        }
    }
}

pub fn run(binary: &Path) -> Result<()> {
    let delegation = Delegation(format!("oxi-rootless-{}", std::process::id()));
    delegation.run("mkdir $own; chown -R 65534 $own; for file in cpuset.cpus cpuset.mems; do [ ! -e $root/$file ] || cat $root/$file >$own/$file; done")?;
    let workstation = Workstation::new(binary, "user")?;
    let user = &workstation.user(NOBODY);
    fs::write(user.host.path("subids"), format!("{NOBODY}:2000000:65536\n"))?;
    for file in ["/etc/subuid", "/etc/subgid"] {
        output(user.host.command("mount").arg("--bind").arg(user.host.path("subids")).arg(file))?;
    }
    fails_with(user.run("cluster create dev"), "a delegated cgroup")?;
    delegation.oxikube(user, "cluster create dev --nodes 2 --port 8080:80@worker --mount .:/home:ro")?;
    user.apply(WEB)?;
    wait::until(TIMEOUT, "the published port serves", || {
        let page = output(user.host.command("curl").args(["-fsS", "--noproxy", "*", "--max-time", "5", "http://127.0.0.1:8080"]))?;
        ensure!(page == "1234\n", "the page is {page:?}");
        Ok(())
    })?;
    let limit =
        output(user.oxikube("kubectl exec web -- sh -c").arg("cd /sys/fs/cgroup; cat memory.max || cat memory/memory.limit_in_bytes"))?;
    ensure!(limit == "67108864\n", "the memory limit is {limit}");
    prints(user, "cluster exec dev worker -- cat /home/manifest.yaml", "dev-worker")?;
    prints(user, "image ls --cluster dev", "busybox")?;
    user.run("cluster delete dev")?;
    let left = delegation.run("find $own -name 'oxikube-cluster-*'")?;
    ensure!(left.is_empty(), "left behind: {left}");
    nothing_is_left(user)
}
