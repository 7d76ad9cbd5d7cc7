//! Rules on the addresses of Services: at most one of each family, and the first stays (pkg/apis/core/validation:
//! ValidateServiceClusterIPsRelatedFields).

use api::core::v1::ServiceSpec;
use api::{FieldErrors, Path, names};

use super::is_headless;
use crate::validation::{each, one_of_present, shown};

const ONCE: &str = "may not change once set";

/// The addresses of a Service, their families and its policy; `path` is that of the spec.
pub fn cluster_ips(errors: &mut FieldErrors, path: &Path, spec: &ServiceSpec) {
    if spec.type_.as_deref() == Some("ExternalName") {
        return;
    }
    let ips = spec.cluster_ips.as_deref().unwrap_or_default();
    let ips_path = path.child("clusterIPs");
    match (spec.cluster_ip.as_deref().unwrap_or_default(), ips.first()) {
        ("", None) => {}
        ("", Some(_)) => errors.invalid(&ips_path, &shown(&ips), "must be empty when `clusterIP` is not specified"),
        (_, None) => errors.required(&ips_path, ""),
        (own, Some(first)) if own != first => errors.invalid(&ips_path, &shown(&ips), "first value must match `clusterIP`"),
        _ => {}
    }
    let families = spec.ip_families.as_deref().unwrap_or_default();
    for (index, family) in families.iter().enumerate() {
        let path = path.child("ipFamilies").index(index);
        one_of_present(errors, &path, Some(family), &["IPv4", "IPv6"]);
        if families.iter().take(index).any(|other| other == family) {
            errors.duplicate(&path, family);
        }
    }
    let policies = &["PreferDualStack", "RequireDualStack", "SingleStack"];
    one_of_present(errors, &path.child("ipFamilyPolicy"), spec.ip_family_policy.as_deref(), policies);
    let before = errors.0.len();
    for (index, ip) in ips.iter().enumerate() {
        match ip.as_str() {
            "None" if index == 0 && ips.len() == 1 => {}
            "None" if index == 0 => errors.invalid(&ips_path, &shown(&ips), "'None' must be the first and only value"),
            ip => each(errors, &ips_path.index(index), ip, names::ip(ip)),
        }
    }
    let are_addresses = errors.0.len() == before;
    if ips.len() > 2 {
        errors.invalid(&ips_path, &shown(&ips), "may only hold up to 2 values");
    }
    if are_addresses {
        by_family(errors, &ips_path, ips, families);
    }
}

fn by_family(errors: &mut FieldErrors, path: &Path, ips: &[String], families: &[String]) {
    let family = |ip: &String| if ip.contains(':') { "IPv6" } else { "IPv4" };
    let has = |wanted: &str| ips.iter().any(|ip| family(ip) == wanted);
    if ips.len() > 1 && !(has("IPv4") && has("IPv6")) {
        errors.invalid(path, &shown(&ips), "may specify no more than one IP for each IP family");
    }
    for (index, (ip, wanted)) in ips.iter().zip(families).enumerate().filter(|(_, (ip, _))| *ip != "None") {
        if family(ip) != wanted && matches!(wanted.as_str(), "IPv4" | "IPv6") {
            errors.invalid(&path.index(index), ip, &format!("expected an {wanted} value as indicated by `ipFamilies[{index}]`"));
        }
    }
}

/// A second address can come and go; the first one stays while the service has one.
pub fn update(errors: &mut FieldErrors, path: &Path, new: &ServiceSpec, old: &ServiceSpec) {
    if [new, old].iter().any(|spec| spec.type_.as_deref() == Some("ExternalName")) {
        return;
    }
    let (was_headless, headless) = (is_headless(old), is_headless(new));
    let single = new.ip_family_policy.as_deref() == Some("SingleStack");
    if !(was_headless && headless) {
        let change = Change { field: "clusterIPs", one: "clusterIP", single };
        change.check(errors, path, new.cluster_ips.as_deref(), old.cluster_ips.as_deref(), &new.ip_family_policy);
    }
    if !was_headless && !headless {
        let change = Change { field: "ipFamilies", one: "ipFamily", single };
        change.check(errors, path, new.ip_families.as_deref(), old.ip_families.as_deref(), &new.ip_family_policy);
    }
}

struct Change<'a> {
    field: &'a str,
    one: &'a str,
    single: bool,
}

impl Change<'_> {
    fn check(&self, errors: &mut FieldErrors, path: &Path, new: Option<&[String]>, old: Option<&[String]>, policy: &Option<String>) {
        let (new, old) = (new.unwrap_or_default(), old.unwrap_or_default());
        let list_path = path.child(self.field);
        if new.len() == old.len() {
            for (index, _) in new.iter().zip(old).enumerate().filter(|(_, (new, old))| new != old) {
                errors.invalid(&list_path.index(index), &shown(&new), ONCE);
            }
            return;
        }
        match (new.first(), old.first()) {
            (None, Some(_)) => errors.invalid(&list_path.index(0), &shown(&new), &format!("primary {} can not be unset", self.one)),
            (Some(new_one), Some(old_one)) if new_one != old_one => errors.invalid(&list_path.index(0), &shown(&new), ONCE),
            _ => {}
        }
        if new.len() == 1 && old.len() > 1 && !self.single {
            let detail = format!("must be set to 'SingleStack' when releasing the secondary {}", self.one);
            errors.invalid(&path.child("ipFamilyPolicy"), &shown(policy), &detail);
        }
    }
}
