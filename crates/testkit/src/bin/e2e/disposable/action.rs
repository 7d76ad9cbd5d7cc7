//! Real sudo, as the unprivileged user of a CI runner.

use std::path::Path;

use anyhow::{Result, ensure};
use testkit::host::output;
use testkit::workstation::{NOBODY, Workstation};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Gives the test host its own /etc with the runner's account, and a readable copy of the action.
const SETUP: &str = r#"
mkdir "$0/overlay" && mount -t tmpfs overlay "$0/overlay" && cd "$0/overlay" && mkdir -m 755 upper work
mount -t overlay -o lowerdir=/etc,upperdir=upper,workdir=work etc /etc
printf 'root:x:0:0::%s:/bin/sh\nnobody:x:65534:65534::%s:/bin/sh\n' "$0" "$1" >/etc/passwd
printf 'Defaults env_reset, !pam_session, !syslog, !fqdn, env_keep=OXIKUBE_CLUSTERS_DIR\nnobody ALL=(ALL) NOPASSWD: ALL\n' >/etc/sudoers
echo "127.0.0.1 localhost $(uname -n)" >/etc/hosts
mkdir "$1/action" && cd "$2" && cp -r packaging scripts install.sh Cargo.toml "$1/action" && chmod -R a+rX "$1/action"
"#;

struct Runner(Workstation);

impl Runner {
    fn new(binary: &Path) -> Result<Self> {
        let workstation = Workstation::new(binary, "gha")?;
        let user = workstation.user(NOBODY);
        output(user.host.command("sh").args(["-ec", SETUP]).arg(user.host.folder()).arg(&user.home).arg(REPOSITORY))?;
        Ok(Self(workstation))
    }

    /// Runs a step of a job, with the PATH entries of earlier steps.
    fn step(&self, script: &str) -> Result<String> {
        let (user, id) = (self.0.user(NOBODY), NOBODY.to_string());
        let mut command = user.host.command("setpriv");
        let script = format!("cd; touch path; while read -r entry; do PATH=$entry:$PATH; done <path; {script}");
        command
            .args(["--reuid", &id, "--regid", &id, "--clear-groups", "bash", "-euc", &script])
            .env_clear()
            .env("PATH", "/usr/bin:/usr/sbin");
        let files =
            [("HOME", ""), ("RUNNER_TEMP", "temp"), ("GITHUB_PATH", "path"), ("GITHUB_OUTPUT", "output"), ("GITHUB_ACTION_PATH", "action")];
        command.envs(files.map(|(name, file)| (name, user.home.join(file))));
        output(command.env("OXIKUBE", user.host.path("oxikube")).env("OXIKUBE_CLUSTERS_DIR", self.0.user(0).clusters()))
    }
}

pub fn sudo(binary: &Path) -> Result<()> {
    let script = r#"export KUBECONFIG=$HOME/work.conf
        "$OXIKUBE" kubectl config set current-context production
        sudo sh -c '"$0" cluster create dev --simulated; exit' "$OXIKUBE"
        "$OXIKUBE" kubectl config current-context"#;
    let printed = Runner::new(binary)?.step(script)?;
    ensure!(printed.lines().last() == Some("oxikube-dev"), "kubectl is still on the previous cluster: {printed}");
    Ok(())
}
