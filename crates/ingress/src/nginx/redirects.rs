//! Annotations that redirect requests, rewrite their paths or add host names. Pure.

use http::StatusCode;

use super::guards::Scope;
use super::reader::{Reader, list};
use super::template::Template;
use crate::exchange::Exchange;

/// When HTTP is redirected to HTTPS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ToHttps {
    Never,
    WithCertificate,
    Always,
}

pub struct Redirects {
    pub to_https: ToHttps,
    pub fixed: Option<(StatusCode, Template)>,
    pub app_root: Option<String>,
    pub aliases: Vec<String>,
    rewrite: Option<(String, Template)>,
    uses_regex: bool,
    has_www_redirect: bool,
}

pub enum Rewritten {
    Target(String),
    Redirect(String),
}

impl Redirects {
    pub fn parse(reader: &mut Reader<'_>) -> Self {
        let to_https = match (reader.is_set("force-ssl-redirect"), reader.flag("ssl-redirect")) {
            (true, _) => ToHttps::Always,
            (false, Some(false)) => ToHttps::Never,
            (false, _) => ToHttps::WithCertificate,
        };
        reader.choice("preserve-trailing-slash", &[("true", ())]);
        let is_host = |host: &&str| api::names::dns_subdomain(host.strip_prefix("*.").unwrap_or(host)).is_empty();
        let hosts = |text: &str| {
            list(&text.to_lowercase().replace(' ', ",")).map(|host| is_host(&host).then(|| host.to_owned())).collect::<Option<_>>()
        };
        Self {
            to_https,
            fixed: fixed(reader, "temporal-redirect", "temporal-redirect-code", StatusCode::FOUND)
                .or_else(|| fixed(reader, "permanent-redirect", "permanent-redirect-code", StatusCode::MOVED_PERMANENTLY)),
            app_root: reader.with("app-root", "a path below /", |path| (path.starts_with('/') && path != "/").then(|| path.to_owned())),
            aliases: reader
                .with("server-alias", "at most 100 host names", |text| hosts(text).filter(|all: &Vec<String>| all.len() <= 100))
                .unwrap_or_default(),
            // Without the rewrite, clients would reach backend paths that it hides.
            rewrite: reader.text("rewrite-target").and_then(|text| {
                Some((text.to_owned(), text.parse().map_err(|error| reader.close("rewrite-target", Scope::Paths, error)).ok()?))
            }),
            uses_regex: reader.is_set("use-regex"),
            has_www_redirect: reader.is_set("from-to-www-redirect"),
        }
    }

    pub fn needs_regex(&self, path: &str) -> bool {
        self.uses_regex || self.rewrite.as_ref().is_some_and(|(target, _)| target != path)
    }

    /// The name that redirects to `host`.
    pub fn www_counterpart(&self, host: &str) -> Option<String> {
        let applies = self.has_www_redirect && !host.is_empty() && !host.starts_with(['*', '.']);
        applies.then(|| host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned))
    }

    /// As nginx's `rewrite`: the target replaces the whole path, and the query is appended unless the target ends with `?`.
    pub fn rewrite(&self, request: &Exchange<'_>) -> Option<Rewritten> {
        // A default backend has no path to rewrite.
        let (text, template) =
            self.rewrite.as_ref().filter(|(text, _)| *text != request.route.source.path && !request.captures.is_empty())?;
        let mut target = template.expand(request);
        if text.ends_with('?') {
            target.pop();
        } else if let Some(query) = request.head.uri.query() {
            target = format!("{target}{}{query}", if target.contains('?') { '&' } else { '?' });
        }
        if ["http://", "https://", "$scheme"].iter().any(|start| text.starts_with(start)) {
            return Some(Rewritten::Redirect(target));
        }
        Some(Rewritten::Target(if target.starts_with('/') { target } else { format!("/{target}") }))
    }
}

fn fixed(reader: &mut Reader<'_>, url: &'static str, code: &'static str, default: StatusCode) -> Option<(StatusCode, Template)> {
    // The backend of a redirect is not meant to be reached.
    let location = reader.text(url)?.parse().map_err(|error| reader.close(url, Scope::Paths, error)).ok()?;
    let code = reader.with(code, "300 to 308", |text| text.parse().ok().filter(|code: &StatusCode| (300..=308).contains(&code.as_u16())));
    Some((code.unwrap_or(default), location))
}
