//! What pods of one operating system may not ask for, and the options of containers on Windows.

use api::core::v1::{PodSpec, WindowsSecurityContextOptions};
use api::{FieldErrors, Path, names};
use serde_json::Value;

use super::{each, required, shown, visit};

pub fn options(errors: &mut FieldErrors, path: &Path, options: Option<&WindowsSecurityContextOptions>) {
    let Some(options) = options else { return };
    if let Some(name) = &options.gmsa_credential_spec_name {
        each(errors, &path.child("gmsaCredentialSpecName"), name, names::dns_subdomain(name));
    }
    if let Some(spec) = &options.gmsa_credential_spec {
        let path = path.child("gmsaCredentialSpec");
        if spec.is_empty() {
            errors.invalid(&path, spec, "gmsaCredentialSpec cannot be an empty string");
        } else if spec.len() > 64 * 1024 {
            errors.invalid(&path, spec, "gmsaCredentialSpec size must be under 64 KiB");
        }
    }
    if let Some(name) = &options.run_as_user_name {
        each(errors, &path.child("runAsUserName"), name, user_problems(name));
    }
}

/// `USER` or `DOMAIN\USER`.
fn user_problems(name: &str) -> Vec<String> {
    let one = |problem: &str| vec![format!("runAsUserName {problem}")];
    if name.is_empty() {
        return one("cannot be an empty string");
    }
    if name.chars().any(char::is_control) {
        return one("cannot contain control characters");
    }
    let parts: Vec<&str> = name.split('\\').collect();
    let (domain, user) = match parts[..] {
        [user] => (None, user),
        [domain, user] => (Some(domain), user),
        _ => return one("cannot contain more than one backslash"),
    };
    let mut problems = Vec::new();
    let mut complain = |wrong: bool, text: &str| {
        if wrong {
            problems.push(format!("runAsUserName's {text}"));
        }
    };
    complain(domain.is_some_and(|domain| domain.len() >= 256), "Domain length must be under 256 characters");
    complain(domain.is_some_and(|domain| !is_domain(domain)), "Domain doesn't match the NetBios nor the DNS format");
    complain(user.is_empty(), "User cannot be empty");
    complain(user.len() > 104, "User length must not be longer than 104 characters");
    complain(!user.is_empty() && user.chars().all(|c| matches!(c, '.' | ' ')), "User cannot contain only periods or spaces");
    complain(user.contains(|c| "\"/\\:;|=,+*?<>@[]".contains(c)), "User cannot contain the following characters: \"/\\:;|=,+*?<>@[]");
    problems
}

fn is_domain(domain: &str) -> bool {
    let is_netbios =
        (1..=15).contains(&domain.chars().count()) && !domain.starts_with('.') && !domain.contains(|c| "\\/:*?\"<>|".contains(c));
    let is_label = |label: &str| !label.contains('.') && names::dns_label(&label.to_lowercase()).is_empty();
    is_netbios || domain.split('.').all(is_label)
}

/// Containers that are processes of a Windows host: all of a pod or none.
pub fn host_process(errors: &mut FieldErrors, path: &Path, spec: &PodSpec) {
    let of_pod = spec.security_context.as_ref().and_then(|context| context.windows_options.as_ref()?.host_process);
    let (mut count, mut on_host) = (0, 0);
    visit(spec, path, |path, container| {
        let own = container.security_context.as_ref().and_then(|context| context.windows_options.as_ref()?.host_process);
        if let (Some(of_pod), Some(own)) = (of_pod, own)
            && of_pod != own
        {
            let detail = format!("pod hostProcess value must be identical if both are specified, was {of_pod}");
            errors.invalid(&path.child("securityContext").child("windowsOptions").child("hostProcess"), own, &detail);
        }
        count += 1;
        on_host += usize::from(own.or(of_pod) == Some(true));
    });
    if on_host == 0 {
        return;
    }
    if on_host != count {
        let detail = "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        errors.invalid(path, "", detail);
    }
    if spec.host_network != Some(true) {
        errors.invalid(&path.child("hostNetwork"), false, "hostNetwork must be true if pod contains any hostProcess containers");
    }
}

const NOT_ON_WINDOWS: &[&str] = &[
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "fsGroup",
    "fsGroupChangePolicy",
    "sysctls",
    "runAsUser",
    "runAsGroup",
    "supplementalGroups",
    "supplementalGroupsPolicy",
    "seLinuxChangePolicy",
];

const NOT_IN_WINDOWS_CONTAINERS: &[&str] = &[
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "capabilities",
    "readOnlyRootFilesystem",
    "privileged",
    "allowPrivilegeEscalation",
    "procMount",
    "runAsUser",
    "runAsGroup",
];

/// The system that a pod asks for, and what it cannot ask for beside.
pub fn system(errors: &mut FieldErrors, path: &Path, spec: &PodSpec) {
    let Some(os) = &spec.os else { return };
    match os.name.as_str() {
        "linux" => {
            let detail = "windows options cannot be set for a linux pod";
            forbid(errors, path, shown(&spec.security_context), &["windowsOptions"], detail);
            visit(spec, path, |path, container| {
                forbid(errors, path, shown(&container.security_context), &["windowsOptions"], detail);
            });
        }
        "windows" => windows_pod(errors, path, spec),
        "" => required(errors, &path.child("os").child("name"), "", ""),
        other => errors.not_supported(&path.child("os"), other, &["linux", "windows"]),
    }
}

fn windows_pod(errors: &mut FieldErrors, path: &Path, spec: &PodSpec) {
    let detail = "cannot be set for a windows pod";
    forbid(errors, path, shown(&spec.security_context), NOT_ON_WINDOWS, detail);
    for (field, is_set) in [
        ("hostUsers", spec.host_users.is_some()),
        ("hostPID", spec.host_pid == Some(true)),
        ("hostIPC", spec.host_ipc == Some(true)),
        ("shareProcessNamespace", spec.share_process_namespace.is_some()),
    ] {
        if is_set {
            errors.forbidden(&path.child(field), detail);
        }
    }
    visit(spec, path, |path, container| forbid(errors, path, shown(&container.security_context), NOT_IN_WINDOWS_CONTAINERS, detail));
}

/// The fields of a security context that may not be there.
fn forbid(errors: &mut FieldErrors, path: &Path, context: Value, fields: &[&str], detail: &str) {
    for field in
        fields.iter().filter(|field| if **field == "sysctls" { context["sysctls"][0].is_object() } else { !context[**field].is_null() })
    {
        errors.forbidden(&path.child("securityContext").child(field), detail);
    }
}
