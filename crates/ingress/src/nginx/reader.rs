//! Typed access to an Ingress's annotations. Whatever no parser reads is reported, so that no annotation is silently ignored.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;
use std::str::FromStr;

use api::meta::v1::ObjectMeta;
use http::{HeaderName, HeaderValue};
use ipnet::IpNet;

use super::Global;
use super::guards::{self, Scope};
use crate::references::{Data, Kind, Objects, Reference};

pub const PREFIX: &str = "nginx.ingress.kubernetes.io/";

pub struct Reader<'a> {
    meta: &'a ObjectMeta,
    objects: Option<&'a dyn Objects>,
    used: BTreeSet<&'static str>,
    pub global: Option<&'a Global>,
    pub warnings: Vec<String>,
    pub closed: Option<Scope>,
    pub inputs: Vec<(Reference, Option<Data>)>,
}

impl<'a> Reader<'a> {
    pub fn new(meta: &'a ObjectMeta, global: Option<&'a Global>, objects: Option<&'a dyn Objects>) -> Self {
        let mut reader = Self { meta, objects, global, used: BTreeSet::new(), warnings: Vec::new(), closed: None, inputs: Vec::new() };
        if let Some(key) = global.and_then(|global| global.unenforced.as_ref()) {
            reader.closed = Some(Scope::Paths);
            reader.warnings.push(format!("the global setting {key} cannot be enforced, so all requests get 403"));
        }
        reader
    }

    pub fn namespace(&self) -> &'a str {
        self.meta.namespace.as_deref().unwrap_or_default()
    }

    pub fn has(&self, name: &str) -> bool {
        self.meta.annotations.as_ref().is_some_and(|all| all.contains_key(&format!("{PREFIX}{name}")))
    }

    /// Without the global default.
    pub fn own(&mut self, name: &'static str) -> Option<&'a str> {
        self.used.insert(name);
        Some(self.meta.annotations.as_ref()?.get(&format!("{PREFIX}{name}"))?.trim()).filter(|text| !text.is_empty())
    }

    pub fn text(&mut self, name: &'static str) -> Option<&'a str> {
        self.own(name).or_else(|| self.global?.default_for(name))
    }

    /// An invalid value is reported and treated as absent.
    pub fn with<T>(&mut self, name: &'static str, expected: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        let text = self.text(name)?;
        let value = parse(text);
        if value.is_none() {
            self.warn(name, format_args!("{text:?} is ignored; expected {expected}"));
        }
        value
    }

    pub fn parsed<T: FromStr<Err: Display>>(&mut self, name: &'static str) -> Option<T> {
        let text = self.text(name)?;
        text.parse().inspect_err(|error| self.warn(name, format_args!("{text:?} is ignored: {error}"))).ok()
    }

    pub fn flag(&mut self, name: &'static str) -> Option<bool> {
        self.with(name, "true or false", boolean)
    }

    pub fn is_set(&mut self, name: &'static str) -> bool {
        self.flag(name).unwrap_or(false)
    }

    pub fn choice<T: Copy>(&mut self, name: &'static str, choices: &[(&str, T)]) -> Option<T> {
        let expected = choices.iter().map(|(word, _)| *word).collect::<Vec<_>>().join(" or ");
        self.with(name, &expected, |text| choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(text)).map(|(_, value)| *value))
    }

    /// The Secret or ConfigMap that an annotation names. If it is unavailable, `closes` gets 403.
    pub fn object(&mut self, name: &'static str, kind: Kind, closes: Option<Scope>) -> Option<Data> {
        let text = self.text(name)?;
        let (namespace, object) = text.split_once('/').unwrap_or((self.namespace(), text));
        let problem = if namespace == self.namespace() {
            let reference = Reference::new(kind, namespace, object);
            let data = self.objects?.data(&reference);
            self.inputs.push((reference, data.clone()));
            if data.is_some() {
                return data;
            }
            format!("there is no {kind:?} {object:?}")
        } else {
            format!("{kind:?} {text:?} is in another namespace")
        };
        match closes {
            Some(scope) => self.close(name, scope, problem),
            None => self.warn(name, problem),
        }
        None
    }

    /// The entries of a ConfigMap of headers.
    pub fn headers(&mut self, name: &'static str, closes: Option<Scope>) -> Vec<(HeaderName, HeaderValue)> {
        let mut headers = Vec::new();
        for (key, value) in self.object(name, Kind::ConfigMap, closes).unwrap_or_default() {
            match (key.parse(), HeaderValue::from_bytes(value.trim_ascii())) {
                (Ok(header), Ok(value)) if !crate::headers::is_framing(&header) => headers.push((header, value)),
                _ => self.warn(name, format_args!("header {key:?} is invalid or cannot be set")),
            }
        }
        headers
    }

    pub fn warn(&mut self, name: &str, problem: impl Display) {
        self.warnings.push(format!("{PREFIX}{name}: {problem}"));
    }

    pub fn close(&mut self, name: &str, scope: Scope, cause: impl Display) {
        let outcome = self.fail_closed(scope);
        self.warn(name, format_args!("{cause}, so {outcome}"));
    }

    fn fail_closed(&mut self, scope: Scope) -> &'static str {
        self.closed = self.closed.max(Some(scope));
        if self.own("canary").and_then(boolean) == Some(true) { "this canary gets no requests" } else { "all requests get 403" }
    }

    pub fn report_unused(&mut self) {
        for (key, value) in self.meta.annotations.iter().flatten() {
            if key.strip_prefix(PREFIX).is_some_and(|name| self.used.contains(name)) {
                continue;
            }
            if let Some(scope) = guards::scope(key, value) {
                let outcome = self.fail_closed(scope);
                self.warnings.push(format!("{key} cannot be enforced here, so {outcome}"));
            } else if key.starts_with(PREFIX) {
                self.warnings.push(format!("{key} has no effect here"));
            }
        }
    }
}

/// The spellings of Go's strconv.ParseBool.
pub fn boolean(text: &str) -> Option<bool> {
    match text {
        "true" | "True" | "TRUE" | "t" | "T" | "1" => Some(true),
        "false" | "False" | "FALSE" | "f" | "F" | "0" => Some(false),
        _ => None,
    }
}

pub fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

pub fn cidr(text: &str) -> Option<IpNet> {
    text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).ok()
}

pub fn cidrs(text: &str) -> Option<Vec<IpNet>> {
    list(text).map(cidr).collect()
}

pub fn contains(cidrs: &[IpNet], address: IpAddr) -> bool {
    cidrs.iter().any(|cidr| cidr.contains(&address))
}

/// A number followed by one of `units`, each with its factor.
pub fn scaled(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    let (number, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    number.parse::<u64>().ok()?.checked_mul(units.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?.1)
}
