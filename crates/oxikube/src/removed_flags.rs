//! Flags that components of earlier Kubernetes versions had, as courses and old unit files show them. Each is answered with one line that says what has replaced it; one whose
//! effect is missing today stops the start. Flags that the component has are none of these.

use std::ffi::OsString;

use anyhow::{Result, bail};

/// What becomes of a flag.
#[derive(Clone, Copy, Debug)]
enum Fate {
    /// Its value goes to this flag.
    Now(&'static str),
    /// What it asked for is so in any case, or means nothing any more.
    Needless(&'static str),
    /// Only with this value; any other asks for what is gone.
    Only(&'static str, &'static str),
    /// What it asked for is gone.
    Gone(&'static str),
}

use Fate::{Gone, Needless, Now, Only};

/// A switch may stand without a value, and never takes the next word for one.
struct Flag {
    name: &'static str,
    is_switch: bool,
    fate: Fate,
}

const fn value(name: &'static str, fate: Fate) -> Flag {
    Flag { name, is_switch: false, fate }
}

const fn switch(name: &'static str, fate: Fate) -> Flag {
    Flag { name, is_switch: true, fate }
}

const LOG: &str = "logs go to standard error; the service manager collects them";
const SECURE_ONLY: &str = "everything is served over HTTPS at --bind-address and --secure-port";
const RUNTIME: &str = "set it in the container runtime's configuration";
const DOCKER: &str = "the kubelet uses CRI: set --container-runtime-endpoint";

/// klog's, which all had until v1.26.
const ALL: &[Flag] = &[
    switch("add-dir-header", Needless(LOG)),
    switch("alsologtostderr", Needless(LOG)),
    value("log-backtrace-at", Needless(LOG)),
    value("log-dir", Needless(LOG)),
    value("log-file", Needless(LOG)),
    value("log-file-max-size", Needless(LOG)),
    switch("logtostderr", Needless(LOG)),
    switch("one-output", Needless(LOG)),
    switch("skip-headers", Needless(LOG)),
    switch("skip-log-headers", Needless(LOG)),
    value("stderrthreshold", Needless(LOG)),
];

const APISERVER: &[Flag] = &[
    value("address", Needless(SECURE_ONLY)),
    value("apiserver-count", Needless("API servers discover each other through etcd")),
    value("basic-auth-file", Gone("use client certificates or --token-auth-file")),
    value("cloud-config", Gone("use an external cloud-controller-manager")),
    value("cloud-provider", Only("external", "use an external cloud-controller-manager")),
    value("deserialization-cache-size", Needless("the watch cache sizes itself")),
    switch("enable-swagger-ui", Needless("the API describes itself at /openapi/v2 and /openapi/v3")),
    switch("etcd-quorum-read", Needless("reads are linearizable by default")),
    value("experimental-encryption-provider-config", Now("encryption-provider-config")),
    value("insecure-bind-address", Needless(SECURE_ONLY)),
    value("insecure-port", Only("0", SECURE_ONLY)),
    switch("kubelet-https", Needless("kubelets are always reached over HTTPS")),
    value("kubelet-port", Needless("each Node reports its kubelet port")),
    value("master-service-namespace", Needless("the Service kubernetes is in the namespace default")),
    value("port", Only("0", SECURE_ONLY)),
    switch("repair-malformed-updates", Needless("malformed updates are refused")),
    value("service-account-api-audiences", Now("api-audiences")),
    value("storage-backend", Only("etcd3", "etcd3 is the only storage backend")),
    value("target-ram-mb", Needless("the watch cache sizes itself")),
    value("tls-ca-file", Now("client-ca-file")),
];

const CONTROLLER_MANAGER: &[Flag] = &[
    value("address", Needless(SECURE_ONLY)),
    value("cloud-config", Gone("use an external cloud-controller-manager")),
    value("cloud-provider", Only("external", "use an external cloud-controller-manager")),
    value("deleting-pods-burst", Needless("pods are evicted by their tolerations")),
    value("deleting-pods-qps", Needless("pods are evicted by their tolerations")),
    switch("enable-taint-manager", Needless("taints always evict; leave the controller out with --controllers=-taint-eviction-controller")),
    value("experimental-cluster-signing-duration", Now("cluster-signing-duration")),
    value("horizontal-pod-autoscaler-downscale-delay", Now("horizontal-pod-autoscaler-downscale-stabilization")),
    value("horizontal-pod-autoscaler-upscale-delay", Needless("use the HorizontalPodAutoscaler's spec.behavior")),
    switch("horizontal-pod-autoscaler-use-rest-clients", Needless("metrics always come from the metrics API")),
    value("pod-eviction-timeout", Needless("use the pod's tolerationSeconds (300 by default)")),
    value("port", Only("0", SECURE_ONLY)),
    value("register-retry-count", Needless("nodes register themselves")),
    value("service-sync-period", Needless("changes are watched")),
];

const SCHEDULER: &[Flag] = &[
    value("address", Needless(SECURE_ONLY)),
    value("algorithm-provider", Gone("configure plugins with --config")),
    value("failure-domains", Needless("use each term's topologyKey")),
    value("hard-pod-affinity-symmetric-weight", Gone("set it with --config: pluginConfig, InterPodAffinityArgs, hardPodAffinityWeight")),
    value("lock-object-name", Now("leader-elect-resource-name")),
    value("lock-object-namespace", Now("leader-elect-resource-namespace")),
    value("policy-configmap", Gone("configure plugins with --config")),
    value("policy-configmap-namespace", Gone("configure plugins with --config")),
    value("port", Only("0", SECURE_ONLY)),
    value("scheduler-name", Gone("set it with --config: profiles, schedulerName")),
    switch("use-legacy-policy-config", Gone("configure plugins with --config")),
];

const KUBELET: &[Flag] = &[
    switch("allow-privileged", Needless("the API server's --allow-privileged decides")),
    value("api-servers", Gone("use --kubeconfig")),
    value("cadvisor-port", Needless("container metrics are at /metrics/cadvisor of the kubelet's port")),
    value("cni-bin-dir", Needless(RUNTIME)),
    value("cni-cache-dir", Needless(RUNTIME)),
    value("cni-conf-dir", Needless(RUNTIME)),
    value("container-runtime", Only("remote", DOCKER)),
    value("docker-endpoint", Gone(DOCKER)),
    value("dynamic-config-dir", Gone("use --config")),
    value("experimental-allowed-unsafe-sysctls", Now("allowed-unsafe-sysctls")),
    value("experimental-bootstrap-kubeconfig", Now("bootstrap-kubeconfig")),
    value("experimental-dockershim-root-directory", Gone(DOCKER)),
    switch("experimental-fail-swap-on", Now("fail-swap-on")),
    value("hairpin-mode", Needless("the network plugin decides")),
    value("image-pull-progress-deadline", Needless(RUNTIME)),
    switch("keep-terminated-pod-volumes", Needless("volumes of pods that ended are unmounted")),
    value("master-service-namespace", Needless("the Service kubernetes is in the namespace default")),
    value("network-plugin", Only("cni", "the container runtime calls CNI plugins; there are no others")),
    value("network-plugin-mtu", Needless("the network plugin decides")),
    value("non-masquerade-cidr", Needless("the network plugin decides")),
    value("pod-infra-container-image", Needless(RUNTIME)),
    switch("redirect-container-streaming", Needless("streams always go through the kubelet")),
    value("register-schedulable", Only("true", "use --register-with-taints")),
    value("remote-runtime-endpoint", Now("container-runtime-endpoint")),
    switch("require-kubeconfig", Needless("--kubeconfig decides")),
    value("seccomp-profile-root", Needless("profiles are in the directory seccomp below --root-dir")),
];

const PROXY: &[Flag] = &[
    switch("cleanup-iptables", Now("cleanup")),
    value("healthz-port", Needless("use --healthz-bind-address")),
    value("metrics-port", Needless("use --metrics-bind-address")),
    value("port", Needless("use --healthz-bind-address and --metrics-bind-address")),
    value("proxy-port-range", Needless("the kernel forwards Services")),
    value("resource-container", Needless("set it in the service manager")),
    value("udp-timeout", Needless("use --conntrack-udp-timeout")),
];

const ETCD: &[Flag] = &[
    switch("debug", Needless("use --log-level=debug")),
    switch("enable-v2", Needless("the etcd v2 API was removed")),
    value("log-package-levels", Needless("use --log-level")),
    value("proxy", Only("off", "the v2 proxy was removed: use `etcd gateway` or `etcd grpc-proxy`")),
];

const STANDARDS: &str = "use Pod Security admission, with the namespace label pod-security.kubernetes.io/enforce";

/// Admission plugins of the API server that are no more.
const PLUGINS: &[Flag] = &[
    value("DenyEscalatingExec", Gone(STANDARDS)),
    value("DenyExecOnPrivileged", Gone(STANDARDS)),
    value("Initializers", Needless("webhooks have replaced it")),
    value("PersistentVolumeLabel", Gone("CSI drivers label their volumes")),
    value("PodPreset", Gone("use a MutatingAdmissionPolicy or a webhook")),
    value("PodSecurityPolicy", Gone(STANDARDS)),
    value("SecurityContextDeny", Gone(STANDARDS)),
];

/// The list without plugins that nobody misses.
fn plugins(list: &str, told: &mut Vec<String>) -> Result<String> {
    let mut kept = Vec::new();
    for name in list.split(',') {
        match PLUGINS.iter().find(|plugin| plugin.name == name).map(|plugin| plugin.fate) {
            Some(Needless(why)) => told.push(format!("The admission plugin {name} has no effect any more: {why}")),
            Some(Gone(why)) => bail!("the admission plugin {name} was removed: {why}"),
            _ => kept.push(name),
        }
    }
    Ok(kept.join(","))
}

fn of(component: &str) -> &'static [Flag] {
    match component {
        "kube-apiserver" => APISERVER,
        "kube-controller-manager" => CONTROLLER_MANAGER,
        "kube-scheduler" => SCHEDULER,
        "kubelet" => KUBELET,
        "kube-proxy" => PROXY,
        "etcd" => ETCD,
        _ => &[],
    }
}

/// The command line (program, component, flags) without flags of the past, and a line about each of them. `has`: whether the component has a flag.
pub fn modernize(arguments: Vec<OsString>, has: impl Fn(&str) -> bool) -> Result<(Vec<OsString>, Vec<String>)> {
    let component = arguments.get(1).and_then(|name| name.to_str()).unwrap_or_default().to_owned();
    let known = of(&component);
    if known.is_empty() || arguments.get(2).is_some_and(|word| etcd::Proxy::is_command(word)) {
        return Ok((arguments, Vec::new()));
    }
    let (mut kept, mut told) = (Vec::new(), Vec::new());
    let mut words = arguments.into_iter();
    kept.extend(words.by_ref().take(2));
    while let Some(word) = words.next() {
        let text = word.to_str().and_then(|word| word.strip_prefix("--")).unwrap_or_default();
        let (name, given) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value.to_owned())));
        let name = name.replace('_', "-");
        if component == "kube-apiserver" && ["admission-control", "enable-admission-plugins"].contains(&name.as_str()) {
            let list = given.or_else(|| words.next().and_then(|next| next.into_string().ok())).unwrap_or_default();
            if name == "admission-control" {
                told.push("Flag --admission-control has been replaced: use --enable-admission-plugins".into());
            }
            kept.push(format!("--enable-admission-plugins={}", plugins(&list, &mut told)?).into());
            continue;
        }
        let Some(flag) = known.iter().chain(ALL).find(|flag| flag.name == name).filter(|_| !has(&name)) else {
            kept.push(word);
            continue;
        };
        let given = match given {
            None if flag.is_switch => "true".into(),
            None => words.next().and_then(|next| next.into_string().ok()).unwrap_or_default(),
            Some(given) => given,
        };
        match flag.fate {
            Now(new) => {
                told.push(format!("Flag --{name} has been replaced: use --{new}"));
                kept.push(format!("--{new}={given}").into());
            }
            Needless(why) => told.push(format!("Flag --{name} has no effect any more: {why}")),
            Only(value, why) if given == value => told.push(format!("Flag --{name}={value} is not needed any more: {why}")),
            Only(_, why) | Gone(why) => bail!("--{name}={given}: {component} no longer supports this: {why}"),
        }
    }
    Ok((kept, told))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> Result<(String, usize), String> {
        let words = text.split(' ').map(OsString::from).collect();
        let (kept, told) = modernize(words, |name| name == "port").map_err(|error| error.to_string())?;
        Ok((kept.iter().filter_map(|word| word.to_str()).collect::<Vec<_>>().join(" "), told.len()))
    }

    #[test]
    fn lines_of_old_courses() {
        let check = |given: &str, expected: &str, told| assert_eq!(line(given), Ok((expected.into(), told)), "{given}");
        check("x kube-apiserver --apiserver-count=3 --insecure-port=0 --v=2", "x kube-apiserver --v=2", 2);
        check("x kube-apiserver --apiserver-count 3 --enable-swagger-ui --v=2", "x kube-apiserver --v=2", 2);
        check("x kube-apiserver --experimental-encryption-provider-config=/f", "x kube-apiserver --encryption-provider-config=/f", 1);
        check(
            "x kubelet --network-plugin=cni --container-runtime=remote --cni-bin-dir=/o --image-pull-progress-deadline=2m",
            "x kubelet",
            4,
        );
        check("x kube-proxy --cleanup-iptables --port=1", "x kube-proxy --cleanup=true --port=1", 1);
        check("x up --address=1", "x up --address=1", 0);
        check("x kube-apiserver --admission-control=Initializers,Priority", "x kube-apiserver --enable-admission-plugins=Priority", 2);
        assert!(line("x kube-apiserver --enable-admission-plugins PodPreset").is_err_and(|why| why.contains("MutatingAdmissionPolicy")));
        for refused in
            ["x kubelet --container-runtime=docker", "x kube-apiserver --insecure-port=8080", "x kube-scheduler --policy-configmap=c"]
        {
            assert!(line(refused).is_err_and(|why| why.contains("no longer supports this")), "{refused}");
        }
    }
}
