//! Protections and kernel settings that a pod asks for and this node does not give: such a pod is refused, never run without them. Pure
//! (pkg/kubelet/sysctl, pkg/security/apparmor, pkg/kubelet/lifecycle/predicate.go).

use api::core::v1::{Node, Pod};
use api::release::Release;

use super::rejected;
use crate::changes::MORE_SAFE_SYSCTLS;
use crate::pod::security::apparmor_profile;
use crate::pod::status::Verdict;
use crate::pod::{init_containers, regular_containers, spec};

/// What the node has.
pub struct Protections<'a> {
    pub apparmor: bool,
    /// `allowedUnsafeSysctls`: names, or beginnings of names with a `*`.
    pub unsafe_sysctls: &'a [String],
    pub release: Release,
}

pub fn check(pod: &Pod, node: Option<&Node>, protections: &Protections<'_>) -> Result<(), Verdict> {
    sysctls(pod, protections.unsafe_sysctls, protections.release)?;
    if wants_apparmor(pod) && !protections.apparmor {
        return Err(rejected("AppArmor".into(), "Cannot enforce AppArmor: AppArmor is not enabled on the host".into()));
    }
    let strict = spec(pod).security_context.as_ref().and_then(|context| context.supplemental_groups_policy.as_deref()) == Some("Strict");
    let features = node.and_then(|node| node.status.as_ref()?.features.as_ref());
    if strict && node.is_some() && features.is_none_or(|features| features.supplemental_groups_policy != Some(true)) {
        let message = "SupplementalGroupsPolicy=Strict is not supported in this node";
        return Err(rejected("SupplementalGroupsPolicyNotSupported".into(), message.into()));
    }
    Ok(())
}

fn sysctls(pod: &Pod, allowed: &[String], release: Release) -> Result<(), Verdict> {
    let safe = if release.includes(MORE_SAFE_SYSCTLS) { &api::sysctls::SAFE[..] } else { &api::sysctls::SAFE[..12] };
    let spec = spec(pod);
    let forbidden = |cause: String| Err(rejected("SysctlForbidden".into(), format!("forbidden sysctl: {cause}")));
    for sysctl in spec.security_context.iter().flat_map(|context| context.sysctls.iter().flatten()) {
        let name = sysctl.name.replace('/', ".");
        let is_allowed = |pattern: &String| pattern.strip_suffix('*').map_or(*pattern == name, |start| name.starts_with(start));
        if !safe.contains(&name.as_str()) && !allowed.iter().any(is_allowed) {
            return forbidden(format!("{name:?} not allowlisted"));
        }
        let (shared, namespace) = match name.starts_with("net.") {
            true => (spec.host_network, "net"),
            false => (spec.host_ipc, "ipc"),
        };
        if shared.unwrap_or(false) {
            return forbidden(format!("{name:?} not allowed with host {namespace} enabled"));
        }
    }
    Ok(())
}

fn wants_apparmor(pod: &Pod) -> bool {
    let mut profiles = init_containers(pod).iter().chain(regular_containers(pod)).filter_map(|container| apparmor_profile(pod, container));
    profiles.any(|profile| profile.type_ != "Unconfined")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn what_the_node_does_not_give_is_refused() {
        let allowed = ["net.core.somaxconn".to_owned(), "kernel.msg*".to_owned()];
        let check = |mut spec: Value, strict_groups: Option<bool>, apparmor: bool, wanted: Option<&str>| {
            spec["containers"] = json!([{"name": "a"}]);
            let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
            let node = serde_json::from_value(json!({"status": {"features": {"supplementalGroupsPolicy": strict_groups}}})).unwrap();
            let got = super::check(&pod, Some(&node), &Protections { apparmor, unsafe_sysctls: &allowed, release: Release::DEFAULT });
            assert_eq!(got.err().map(|verdict| verdict.message).as_deref(), wanted, "{spec}");
        };
        let sysctl = |name: &str| json!({"securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
        check(json!({}), None, false, None);
        check(sysctl("net.ipv4.tcp_syncookies"), None, false, None);
        check(sysctl("net/ipv4/tcp_syncookies"), None, false, None);
        check(sysctl("kernel.msgmax"), None, false, None);
        check(sysctl("net.core.somaxconn"), None, false, None);
        check(sysctl("vm.swappiness"), None, false, Some("forbidden sysctl: \"vm.swappiness\" not allowlisted"));
        let mut shared = sysctl("kernel.msgmax");
        shared["hostIPC"] = json!(true);
        check(shared, None, false, Some("forbidden sysctl: \"kernel.msgmax\" not allowed with host ipc enabled"));
        let confined = |type_: &str| json!({"securityContext": {"appArmorProfile": {"type": type_}}});
        check(confined("RuntimeDefault"), None, true, None);
        check(confined("Unconfined"), None, false, None);
        check(confined("RuntimeDefault"), None, false, Some("Cannot enforce AppArmor: AppArmor is not enabled on the host"));
        let strict = json!({"securityContext": {"supplementalGroupsPolicy": "Strict"}});
        check(strict.clone(), Some(true), false, None);
        check(strict, None, false, Some("SupplementalGroupsPolicy=Strict is not supported in this node"));
    }

    #[test]
    fn safe_sysctls_follow_the_release() {
        let context = json!({"sysctls": [{"name": "net.ipv4.tcp_notsent_lowat", "value": "1"}]});
        let pod = serde_json::from_value(json!({"spec": {"containers": [], "securityContext": context}})).unwrap();
        assert_eq!([36, 37].map(|minor| sysctls(&pod, &[], Release::of(minor)).is_ok()), [false, true]);
    }
}
