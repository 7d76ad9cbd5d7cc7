//! Rules on the spec of an Ingress (pkg/apis/networking/validation).

use api::features::Features;
use api::networking::v1::{HTTPIngressPath, IngressBackend, IngressServiceBackend, IngressSpec};
use api::{FieldErrors, Path, names};

use crate::validation::{each, each_int, optional_text, required_text, shown};

pub fn check(errors: &mut FieldErrors, path: &Path, spec: &IngressSpec, features: &Features) {
    let rules = spec.rules.as_deref().unwrap_or_default();
    match &spec.default_backend {
        Some(backend) => backend_rules(errors, &path.child("defaultBackend"), backend, features),
        None if rules.is_empty() => {
            errors.invalid(path, &shown(&rules), "either `defaultBackend` or `rules` must be specified");
        }
        None => {}
    }
    for (index, rule) in rules.iter().enumerate() {
        let path = path.child("rules").index(index);
        let name = rule.host.as_deref().unwrap_or_default();
        if name.parse::<std::net::IpAddr>().is_ok() {
            errors.invalid(&path.child("host"), name, "must be a DNS name, not an IP address");
        }
        optional_text(errors, &path.child("host"), Some(name), host_problems);
        let Some(http) = &rule.http else { continue };
        let paths_path = path.child("http").child("paths");
        if http.paths.is_empty() {
            errors.required(&paths_path, "");
        }
        for (index, rule) in http.paths.iter().enumerate() {
            path_rules(errors, &paths_path.index(index), rule, features);
        }
    }
    for (index, tls) in spec.tls.iter().flatten().enumerate() {
        let path = path.child("tls").index(index);
        for (position, name) in tls.hosts.iter().flatten().enumerate() {
            each(errors, &path.child("hosts").index(position), name, host_problems(name));
        }
        optional_text(errors, &path.child("secretName"), tls.secret_name.as_deref(), names::dns_subdomain);
    }
    if let Some(class) = &spec.ingress_class_name {
        each(errors, &path.child("ingressClassName"), class, names::dns_subdomain(class));
    }
}

fn host_problems(host: &str) -> Vec<String> {
    if host.contains('*') { names::wildcard_dns_subdomain(host) } else { names::dns_subdomain(host) }
}

fn path_rules(errors: &mut FieldErrors, path: &Path, rule: &HTTPIngressPath, features: &Features) {
    let (text, at) = (rule.path.as_deref().unwrap_or_default(), path.child("path"));
    match rule.path_type.as_str() {
        "" => return errors.required(&path.child("pathType"), "pathType must be specified"),
        "Exact" | "Prefix" => {
            if !text.starts_with('/') {
                errors.invalid(&at, text, "must be an absolute path");
            }
            for bad in ["//", "/./", "/../", "%2f", "%2F"].iter().filter(|bad| text.contains(**bad)) {
                errors.invalid(&at, text, &format!("must not contain '{bad}'"));
            }
            for bad in ["/..", "/."].iter().filter(|bad| text.ends_with(**bad)) {
                errors.invalid(&at, text, &format!("cannot end with '{bad}'"));
            }
        }
        "ImplementationSpecific" => {
            if !text.is_empty() && !text.starts_with('/') {
                errors.invalid(&at, text, "must be an absolute path");
            }
        }
        other => errors.not_supported(&path.child("pathType"), other, &["Exact", "ImplementationSpecific", "Prefix"]),
    }
    backend_rules(errors, &path.child("backend"), &rule.backend, features);
}

fn backend_rules(errors: &mut FieldErrors, path: &Path, backend: &IngressBackend, features: &Features) {
    match (&backend.service, &backend.resource) {
        (Some(_), Some(_)) => errors.invalid(path, "", "cannot set both resource and service backends"),
        (None, None) => errors.invalid(path, "", "resource or service backend is required"),
        (None, Some(resource)) => super::reference(errors, &path.child("resource"), resource),
        (Some(service), None) => service_rules(errors, path, service, features),
    }
}

fn service_rules(errors: &mut FieldErrors, path: &Path, service: &IngressServiceBackend, features: &Features) {
    let at = path.child("service");
    required_text(errors, &at.child("name"), &service.name, crate::validation::service_name(features));
    let port = service.port.clone().unwrap_or_default();
    let (name, number) = (port.name.unwrap_or_default(), port.number.unwrap_or(0));
    match (name.is_empty(), number) {
        (true, 0) => errors.required(path, "port name or number is required"),
        (true, number) => each_int(errors, &at.child("port").child("number"), i64::from(number), names::port_number(number)),
        (false, 0) => each(errors, &at.child("port").child("name"), &name, names::port_name(&name)),
        (false, _) => errors.invalid(path, "", "cannot set both port name & port number"),
    }
}
