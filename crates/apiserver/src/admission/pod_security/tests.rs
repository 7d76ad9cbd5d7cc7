//! The checks by pods whose findings are known.

use api::core::v1::{Pod, PodSpec};

use super::checks::violations;
use super::{Level, Policy};

fn check(level: Level, spec: serde_json::Value, expected: &[&str]) {
    let spec: PodSpec = serde_json::from_value(spec).unwrap();
    assert_eq!(violations(Policy { level, minor: None }, None, &spec), expected);
}

#[test]
fn older_rules_stay_as_they_were() {
    let check = |level: Level, minor: u32, spec: serde_json::Value, expected: &str| {
        let spec: PodSpec = serde_json::from_value(spec).unwrap();
        let found = violations(Policy { level, minor: Some(minor) }, None, &spec);
        assert_eq!(found.iter().map(|text| text.split(" (").next().unwrap()).collect::<Vec<_>>().join(", "), expected, "{minor}");
    };
    let probe = serde_json::json!({"containers": [{"name": "c", "livenessProbe": {"httpGet": {"port": 80, "host": "10.0.0.1"}}}]});
    check(Level::Baseline, 33, probe.clone(), "");
    check(Level::Baseline, 34, probe, "probe or lifecycle host");
    let sysctl = serde_json::json!({"containers": [], "securityContext": {"sysctls": [{"name": "net.ipv4.tcp_rmem", "value": "1"}]}});
    check(Level::Baseline, 31, sysctl.clone(), "forbidden sysctls");
    check(Level::Baseline, 32, sysctl, "");
    let root = serde_json::json!({"hostUsers": false, "securityContext": {"runAsUser": 0, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{"name": "c", "securityContext": {"allowPrivilegeEscalation": false, "procMount": "Unmasked",
                "capabilities": {"drop": ["ALL"]}}}]});
    check(Level::Baseline, 35, root.clone(), "");
    check(Level::Baseline, 34, root.clone(), "procMount");
    check(Level::Restricted, 35, root.clone(), "procMount");
    check(Level::Restricted, 34, root, "procMount, runAsNonRoot != true, runAsUser=0");
}

#[test]
fn restricted_wants_much() {
    check(
        Level::Restricted,
        serde_json::json!({"containers": [{"name": "c"}]}),
        &[
            "allowPrivilegeEscalation != false (container \"c\" must set securityContext.allowPrivilegeEscalation=false)",
            "unrestricted capabilities (container \"c\" must set securityContext.capabilities.drop=[\"ALL\"])",
            "runAsNonRoot != true (pod or container \"c\" must set securityContext.runAsNonRoot=true)",
            "seccompProfile (pod or container \"c\" must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\")",
        ],
    );
    let good = serde_json::json!({
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [{"name": "c", "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}],
    });
    check(Level::Restricted, good, &[]);
}

#[test]
fn baseline_refuses_the_hosts_things() {
    check(Level::Baseline, serde_json::json!({"containers": [{"name": "c"}]}), &[]);
    check(
        Level::Baseline,
        serde_json::json!({
            "hostNetwork": true, "hostPID": true,
            "volumes": [{"name": "h", "hostPath": {"path": "/"}}],
            "containers": [
                {"name": "a", "ports": [{"containerPort": 80, "hostPort": 80}]},
                {"name": "b", "securityContext": {"privileged": true, "capabilities": {"add": ["SYS_ADMIN", "CHOWN"]}}},
            ],
        }),
        &[
            "non-default capabilities (container \"b\" must not include \"SYS_ADMIN\" in securityContext.capabilities.add)",
            "host namespaces (hostNetwork=true, hostPID=true)",
            "hostPath volumes (volume \"h\")",
            "hostPort (container \"a\" uses hostPort 80)",
            "privileged (container \"b\" must not set securityContext.privileged=true)",
        ],
    );
    check(Level::Privileged, serde_json::json!({"hostNetwork": true, "containers": []}), &[]);
}

#[test]
fn findings_of_the_baseline_come_first() {
    let spec = serde_json::json!({"hostPID": true, "securityContext": {"runAsNonRoot": false, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [{"name": "c", "readinessProbe": {"tcpSocket": {"port": 80, "host": "127.0.0.1"}},
            "ports": [{"containerPort": 80, "hostPort": 80}, {"containerPort": 443, "hostPort": 443}],
            "securityContext": {"runAsNonRoot": false, "capabilities": {"drop": ["ALL"]}}}]});
    let expected = [
        "host namespaces (hostPID=true)",
        r#"hostPort (container "c" uses hostPorts 443, 80)"#,
        r#"probe or lifecycle host (container "c" uses probe or lifecycle host "127.0.0.1")"#,
        r#"allowPrivilegeEscalation != false (container "c" must set securityContext.allowPrivilegeEscalation=false)"#,
        r#"runAsNonRoot != true (pod and container "c" must not set securityContext.runAsNonRoot=false)"#,
    ];
    check(Level::Restricted, spec, &expected);
}

#[test]
fn annotations_count() {
    let check = |minor: Option<u32>, key: &str, value: &str, expected: &str| {
        let pod = serde_json::json!({"metadata": {"annotations": {key: value}}, "spec": {"containers": [{"name": "c"}]}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        assert_eq!(violations(Policy { level: Level::Baseline, minor }, Some(&pod.metadata), &pod.spec.unwrap()).concat(), expected);
    };
    let armor = "container.apparmor.security.beta.kubernetes.io/c";
    check(None, armor, "localhost/own", "");
    let expected = format!(r#"forbidden AppArmor profile (annotation must not set AppArmor profile type to "{armor}="unconfined"")"#);
    check(None, armor, "unconfined", &expected);
    let seccomp = "seccomp.security.alpha.kubernetes.io/pod";
    check(Some(18), seccomp, "unconfined", &format!(r#"seccompProfile (forbidden annotation {seccomp}="unconfined")"#));
    check(Some(18), seccomp, "docker/default", "");
    check(Some(19), seccomp, "unconfined", "");
}
