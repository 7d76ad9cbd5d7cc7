//! The GitHub Action's script and real sudo, as the unprivileged user of a CI runner.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use testkit::host::{fails_with, output};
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

    /// Runs the step of action.yml, with its defaults and variables. The shell expands the inputs.
    fn action(&self, inputs: &[(&str, &str)]) -> Result<String> {
        let action = yaml::value(&fs::read_to_string(Path::new(REPOSITORY).join("action.yml"))?).map_err(anyhow::Error::msg)?;
        let (step, mut script) = (&action["runs"]["steps"][0], String::new());
        for (variable, expression) in step["env"].as_object().context("no env")? {
            let name = expression.as_str().context("no expression")?.trim_start_matches("${{ inputs.").trim_end_matches(" }}");
            let value =
                inputs.iter().find(|(given, _)| *given == name).map(|(_, value)| *value).or(action["inputs"][name]["default"].as_str());
            script += &format!("{variable}=\"{}\" ", value.unwrap_or_default());
        }
        self.step(&(script + step["run"].as_str().context("no script")?))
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

pub fn run(binary: &Path) -> Result<()> {
    let (runner, source) = (Runner::new(binary)?, ("source", "$OXIKUBE"));
    fails_with(runner.action(&[]), "Set the input source")?;
    fails_with(runner.action(&[("source", "absent")]), "cannot fetch")?;
    fails_with(runner.action(&[source, ("registry", "yes")]), "true or false")?;
    let printed = runner.action(&[source, ("install_only", "true"), ("version", "v0.31.0")])?;
    ensure!(printed.contains("input version is ignored") && runner.step("kind get clusters")?.is_empty(), "{printed}");
    runner
        .step("echo '{kind: Cluster, apiVersion: kind.x-k8s.io/v1alpha4, nodes: [{role: control-plane, labels: {a: b}}]}' >'my config'")?;
    fails_with(runner.step("kind create cluster --config <(sed s/labels/unheardOf/ 'my config')"), "unheardOf")?;
    runner.action(&[source, ("config", "my config"), ("node_image", "kindest/node:v1.36.1"), ("registry", "true")])?;
    let printed =
        runner.step(r#"kubectl --context kind-chart-testing get nodes -l a=b; . ./output; curl -fsS "http://$LOCAL_REGISTRY/v2/""#)?;
    ensure!(printed.contains("chart-testing-control-plane"), "{printed}");
    // "not found" is the registry's own response, so the node has reached it by its name.
    runner.step(
        r#". ./output; kubectl run app --image "$LOCAL_REGISTRY/app:1"
        timeout 180 sh -c 'until kubectl get events | grep "Failed to pull"; do sleep 1; done' >event; cat event; grep "app:1: not found" event"#,
    )?;
    runner.step("kind delete cluster --name chart-testing").map(drop)
}
