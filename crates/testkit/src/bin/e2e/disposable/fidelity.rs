//! What users of kwok and envtest expect: pods that fail as on a real node, any nodes, load balancers, and the binaries.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::json;
use testkit::host::output;
use testkit::workstation::{NOBODY, User, Workstation};

use super::{prints, refuses};

pub fn run(binary: &Path) -> Result<()> {
    let workstation = Workstation::new(binary, "fid")?;
    let user = &workstation.user(NOBODY);
    user.run("cluster create sim --simulated")?;
    blocked_pods(user)?;
    patched_capacity(user)?;
    kwok_nodes(user)?;
    load_balancers(user)?;
    user.run("cluster delete sim")?;
    run_without_kubectl(user)?;
    envtest(user)
}

/// The arguments are YAML fields of the metadata, the spec and the container.
fn pod(metadata: &str, spec: &str, container: &str) -> String {
    let image = if container.contains("image:") { "" } else { "image: app," };
    format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {metadata}}}, spec: {{containers: [{{name: c, {image} {container}}}], {spec}}}}}\n"
    )
}

fn blocked_pods(user: &User<'_>) -> Result<()> {
    const MOUNT: &str = "volumeMounts: [{name: v, mountPath: /v}]";
    let cases = [
        ("variable", "", "env: [{name: A, valueFrom: {secretKeyRef: {name: s, key: k}}}]", "CreateContainerConfigError"),
        ("init", "initContainers: [{name: i, image: app, envFrom: [{configMapRef: {name: m}}]}]", "", "Init:CreateContainerConfigError"),
        ("volume", "volumes: [{name: v, secret: {secretName: s}}]", MOUNT, "ContainerCreating"),
        (
            "key",
            "volumes: [{name: v, projected: {sources: [{configMap: {name: m, items: [{key: x, path: x}]}}]}}]",
            MOUNT,
            "ContainerCreating",
        ),
        ("optional", "volumes: [{name: v, secret: {secretName: s, optional: true}}, {name: unused, configMap: {name: m}}]", MOUNT, "1/1"),
        ("image", "", "image: 'App:'", "InvalidImageName"),
        ("root", "securityContext: {runAsNonRoot: true, runAsUser: 0}", "", "CreateContainerConfigError"),
    ];
    user.apply(&cases.map(|(name, spec, container, _)| pod(name, spec, container)).concat())?;
    user.apply(&pod("crash, annotations: {hollow.oxikube.io/exit-code: '3', hollow.oxikube.io/starts-after: soon}", "", ""))?;
    cases.iter().try_for_each(|(name, .., status)| prints(user, &format!("kubectl get pod {name}"), status))?;
    prints(user, "kubectl get events", r#"MountVolume.SetUp failed for volume "v" : secret "s" not found"#)?;
    user.run("kubectl create secret generic s --from-literal=k=v")?;
    user.run("kubectl create configmap m")?;
    user.run("kubectl wait --for=condition=Ready --timeout=180s pod/variable pod/init pod/volume")?;
    prints(user, "kubectl get events", "references non-existent config key: x")?;
    prints(user, "kubectl get events", "starts-after: expected a duration")?;
    prints(user, "kubectl get pod crash", "CrashLoopBackOff")?;
    user.run("kubectl delete pods --all --timeout=180s").map(drop)
}

fn patched_capacity(user: &User<'_>) -> Result<()> {
    for gpus in ["1", "2"] {
        user.apply(&pod(&format!("gpu{gpus}"), "", "resources: {limits: {example.com/gpu: 1, ephemeral-storage: 1Gi}}"))?;
        prints(user, &format!("kubectl get pod gpu{gpus} -o json"), "Insufficient example.com/gpu")?;
        let patch = json!({"status": {"capacity": {"example.com/gpu": gpus}}});
        user.run(&format!("kubectl patch node sim-0 --subresource=status --type=merge -p {patch}"))?;
        prints(user, &format!("kubectl get pod gpu{gpus}"), "1/1")?;
    }
    Ok(())
}

fn kwok_nodes(user: &User<'_>) -> Result<()> {
    const NODES: &str = "---
{apiVersion: v1, kind: Node, metadata: {name: unmanaged}}
---
{apiVersion: v1, kind: Node, metadata: {name: bare, annotations: {kwok.x-k8s.io/node: fake}}}
---
{apiVersion: v1, kind: Node, metadata: {name: big, annotations: {kwok.x-k8s.io/node: fake}}, status: {allocatable: {cpu: 64}}}";
    user.apply(&(pod("early", "nodeName: bare", "") + &pod("large", "", "resources: {requests: {cpu: 48}}") + NODES))?;
    user.run("kubectl wait --for=condition=Ready --timeout=180s pod/early pod/large node/bare node/big")?;
    prints(user, "kubectl get leases -n kube-node-lease", "big")?;
    ensure!(!user.run("kubectl get node unmanaged")?.contains(" Ready"), "a node without the annotation is simulated");
    user.run("kubectl delete node big")?;
    user.apply(NODES)?;
    prints(user, "kubectl get node big", " Ready")
}

fn load_balancers(user: &User<'_>) -> Result<()> {
    user.apply("apiVersion: v1\nkind: Service\nmetadata: {name: other}\nspec: {type: LoadBalancer, loadBalancerClass: a.io/b, ports: [{port: 80}]}")?;
    let address = |name: &str| {
        let query = format!("kubectl get service {name} -o jsonpath={{.status.loadBalancer.ingress[*].ip}}");
        user.run(&format!("kubectl create service loadbalancer {name} --tcp=80"))?;
        prints(user, &query, "198.18.").and_then(|()| user.run(&query))
    };
    ensure!(address("a")? != address("b")?, "two Services share an address");
    prints(user, "kubectl get service other", "<pending>")
}

fn run_without_kubectl(user: &User<'_>) -> Result<()> {
    let arguments = "cluster run --simulated --capacity cpu=96,a.io/gpu=8 -- kubectl get nodes -o jsonpath={..allocatable}";
    let command = user.oxikube(arguments);
    // PATH changes only after the programs that enter the host have been found.
    let words = command
        .get_args()
        .flat_map(|word| (word == user.host.path("oxikube")).then_some("PATH=/absent".as_ref()).into_iter().chain([word]));
    let variables = command.get_envs().filter_map(|(name, value)| Some((name, value?)));
    let amounts = output(std::process::Command::new(command.get_program()).args(words).env_clear().envs(variables))?;
    ensure!(amounts.contains(r#""a.io/gpu":"8","cpu":"96""#), "{amounts}");
    refuses(user, &[("cluster create a --simulated --capacity gpu=1", "DOMAIN/NAME"), ("cluster create a --capacity cpu=1", "--simulated")])
}

fn envtest(user: &User<'_>) -> Result<()> {
    let assets = user.home.join("bin/k8s/oxikube");
    for (version, warns) in [("1.36.x!", false), (">=1.30", false), ("latest", false), ("1.31.0", true), ("<1.34", true)] {
        let result = user.oxikube(&format!("envtest use {version} --bin-dir bin -p path")).output()?;
        ensure!(result.stdout == assets.as_os_str().as_encoded_bytes() && result.stderr.is_empty() != warns, "{version}: {result:?}");
    }
    let older = output(&mut user.oxikube("envtest use 1.34.x --bin-dir bin -p path"))?;
    let too_new = output(
        user.host
            .command(format!("{older}/kube-apiserver"))
            .arg("--feature-gates=HPAGeneration=true")
            .arg("--data-dir")
            .arg(user.home.join("unused")),
    );
    testkit::host::fails_with(too_new, "newer than Kubernetes 1.34")?;
    let script = r#"ln -s "$0" "$HOME/setup-envtest"; eval "$("$HOME/setup-envtest" use -p env)"; cd "${KUBEBUILDER_ASSETS:?}"
        ./etcd --version; ./kube-apiserver --help; ./kubectl version --client"#;
    let mut shell = user.host.command("sh");
    let printed = output(shell.args(["-ec", script]).arg(user.host.path("oxikube")).env("HOME", &user.home).env_remove("XDG_DATA_HOME"))?;
    ensure!(["etcd Version", "--etcd-servers", "Client Version"].iter().all(|text| printed.contains(text)), "{printed}");
    fs::remove_file(assets.join("etcd"))?;
    fs::write(assets.join("etcd"), "the user's own")?;
    refuses(user, &[("envtest use --bin-dir bin", "File exists")])
}
