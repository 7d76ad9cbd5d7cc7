//! What every Kubernetes component reports about itself: `/flagz`, `/statusz`, its version and its feature gates. The caller authorizes the request.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::features::{Features, Gate};
use api::release::Release;
use base::scrape::{Family, Kind, labels};
use http::header::WARNING;
use http::{HeaderMap, HeaderValue};
use serde_json::{Value, json};

use crate::accept::{self, Clause};
use crate::changes::{BETA_ZPAGES, STRUCTURED_ZPAGES};
use crate::exposition::Exposition;
use crate::plain::{Answer, PLAIN, text};

const GROUP: &str = "config.k8s.io";
const NOTICE: &str = "Warning: This endpoint is not meant to be machine parseable, has no formatting compatibility guarantees and is for debugging purposes only.";
/// Path, kind and gate.
const PAGES: [(&str, &str, Gate); 2] = [("/flagz", "Flagz", Gate::ComponentFlagz), ("/statusz", "Statusz", Gate::ComponentStatusz)];

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct Diagnostics {
    component: &'static str,
    features: Features,
    flags: Arc<BTreeMap<String, String>>,
    started: jiff::Timestamp,
}

impl Diagnostics {
    /// `flags` come from a [`crate::CommandLine`].
    pub fn new(component: &'static str, features: Features, mut flags: BTreeMap<String, String>) -> Self {
        // A node sets the version after it has parsed the flags.
        flags.insert("emulated-version".into(), features.release().to_string());
        Self { component, features, flags: Arc::new(flags), started: base::clock::now() }
    }

    /// Those of `/flagz` and `/statusz` that are enabled.
    pub fn paths(&self) -> impl Iterator<Item = &'static str> {
        PAGES.iter().filter(|(.., gate)| self.features.has(*gate)).map(|(path, ..)| *path)
    }

    /// `None` unless `path` is among [`Self::paths`]. `/statusz` lists `other_paths` too.
    pub fn page(&self, path: &str, headers: &HeaderMap, other_paths: &[&str]) -> Option<Answer> {
        let &(_, kind, gate) = PAGES.iter().find(|(known, _, gate)| *known == path && self.features.has(*gate))?;
        let (plain, fields) = if gate == Gate::ComponentFlagz { self.flagz() } else { self.statusz(other_paths) };
        let respond = |clause: Clause<'_>| match clause.accepts_text() {
            true => Some(text(200, PLAIN, plain.clone())),
            false => self.structured(clause, kind, &fields),
        };
        Some(accept::clauses(headers).into_iter().find_map(respond).unwrap_or_else(|| {
            let mut message = "only the following media types are accepted: text/plain".to_owned();
            message.extend(self.versions().map(|version| format!(", application/json;as={kind};v={version};g={GROUP}")));
            let status =
                json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": message, "reason": "NotAcceptable", "code": 406});
            text(406, "application/json", status.to_string())
        }))
    }

    fn versions(&self) -> impl Iterator<Item = &'static str> {
        let all = [("v1beta1", BETA_ZPAGES), ("v1alpha1", STRUCTURED_ZPAGES)];
        all.into_iter().filter(|(_, change)| self.features.includes(*change)).map(|(version, _)| version)
    }

    fn structured(&self, clause: Clause<'_>, kind: &str, fields: &Value) -> Option<Answer> {
        let is_kind = clause.parameter("as") == Some(kind) && clause.parameter("g") == Some(GROUP);
        let version = self.versions().find(|version| is_kind && clause.parameter("v") == Some(*version))?;
        let mut object = json!({"kind": kind, "apiVersion": format!("{GROUP}/{version}"), "metadata": {"name": self.component}});
        object.as_object_mut()?.extend(fields.as_object()?.clone());
        let mut answer = match clause.media_type() {
            "application/json" => text(200, "application/json", format!("{object}\n")),
            "application/yaml" => text(200, "application/yaml", yaml::text(&object).ok()?),
            _ => return None,
        };
        if self.versions().next() != Some(version) {
            let page = kind.to_lowercase();
            let warning = format!("299 - \"This version of the {page} endpoint is deprecated. Please use a newer version.\"");
            answer.headers_mut().insert(WARNING, HeaderValue::try_from(warning).ok()?);
        }
        Some(answer)
    }

    fn flagz(&self) -> (String, Value) {
        let title = if self.features.includes(STRUCTURED_ZPAGES) { "flagz" } else { "flags" };
        let mut plain = format!("\n{} {title}\n{NOTICE}\n\n", self.component);
        plain.extend(self.flags.iter().map(|(name, value)| format!("{name}={value}\n")));
        (plain, json!({"flags": *self.flags}))
    }

    fn statusz(&self, other_paths: &[&str]) -> (String, Value) {
        let mut paths: Vec<&str> = self.paths().filter(|path| *path != "/statusz").collect();
        paths.extend(other_paths);
        paths.sort_unstable();
        let uptime = (base::clock::now().as_second() - self.started.as_second()).max(0);
        let (hours, minutes, seconds) = (uptime / 3600, uptime / 60 % 60, uptime % 60);
        let release = self.features.release();
        let binary = release.git_version().trim_start_matches('v');
        let plain = format!(
            "\n{} statusz\n{NOTICE}\n\nStarted: {}\nUp: {hours} hr {minutes:02} min {seconds:02} sec\nGo version: none\n\
             Binary version: {binary}\nEmulation version: {release}\nPaths: {}\n",
            self.component,
            self.started.strftime("%a %b %e %H:%M:%S UTC %Y"),
            paths.join(" "),
        );
        let fields = json!({
            "startTime": self.started.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
            "uptimeSeconds": uptime,
            "goVersion": "none",
            "binaryVersion": binary,
            "emulationVersion": release,
            "paths": paths,
        });
        (plain, fields)
    }

    /// The `/metrics` response: what `collect` adds, [`Self::metrics_text`], and the metrics of the process and its API clients.
    pub fn metrics(&self, headers: &HeaderMap, collect: impl FnOnce(&mut Exposition) -> std::fmt::Result) -> Answer {
        let exposition = if self.features.has(Gate::NativeHistograms) { Exposition::negotiate(headers) } else { Exposition::default() };
        exposition.respond(|exposition| {
            collect(exposition)?;
            exposition.add_text(&self.metrics_text())?;
            exposition.add_process()
        })
    }

    /// `kubernetes_feature_enabled` and `kubernetes_build_info`.
    pub fn metrics_text(&self) -> String {
        let mut gates = Family::new("kubernetes_feature_enabled", Kind::GAUGE, "1 for each feature gate that is enabled and supported");
        for (name, stage, is_on) in self.features.all() {
            let stage = if stage == "ga" { String::new() } else { stage.to_uppercase() };
            gates.add(&labels(&[("name", name), ("stage", &stage)]), is_on.into());
        }
        let mut text = build_info(self.features.release());
        gates.write(&mut text);
        text
    }
}

fn build_info(release: Release) -> String {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let (minor, platform) = (release.minor().to_string(), format!("linux/{architecture}"));
    let pairs = [("major", "1"), ("minor", &minor), ("git_version", release.git_version()), ("compiler", "rustc"), ("platform", &platform)];
    Family::single("kubernetes_build_info", Kind::GAUGE, "The version of this component", &pairs, 1.0)
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    /// The status, whether there is a warning, and the body.
    async fn get(features: Features, path: &str, accept: &str) -> Option<(u16, bool, String)> {
        let diagnostics = Diagnostics::new("kubelet", features, [("v".into(), "2".into())].into());
        let headers = HeaderMap::from_iter([(http::header::ACCEPT, accept.parse().unwrap())]);
        let (head, body) = diagnostics.page(path, &headers, &["/healthz"])?.into_parts();
        let body = String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap();
        Some((head.status.as_u16(), head.headers.contains_key(WARNING), body))
    }

    #[tokio::test]
    async fn pages_follow_the_release_and_the_accept_header() {
        for (minor, path, accept, status, warns, expected) in [
            (36, "/flagz", "", 200, false, "emulated-version=1.36\nv=2\n"),
            (36, "/statusz", "application/json, */*", 200, false, "Paths: /flagz /healthz\n"),
            (36, "/flagz", "application/json", 406, false, "NotAcceptable"),
            (36, "/flagz", "application/json;as=Statusz;v=v1beta1;g=config.k8s.io", 406, false, "as=Flagz"),
            (36, "/flagz", "text/plain;q=0.5,application/json;as=Flagz;v=v1beta1;g=config.k8s.io", 200, false, r#""v":"2""#),
            (37, "/statusz", "application/yaml;as=Statusz;v=v1alpha1;g=config.k8s.io", 200, true, "kind: Statusz"),
            (35, "/statusz", "application/json;as=Statusz;v=v1alpha1;g=config.k8s.io", 200, false, r#""emulationVersion":"1.35""#),
            (35, "/statusz", "application/json;as=Statusz;v=v1beta1;g=config.k8s.io", 406, false, "v1alpha1"),
        ] {
            let features = Features::of(Release::of(minor)).with(Gate::ComponentFlagz, true).with(Gate::ComponentStatusz, true);
            let seen = get(features, path, accept).await.unwrap();
            assert!((seen.0, seen.1) == (status, warns) && seen.2.contains(expected), "1.{minor} {accept}: {seen:?}");
        }
        for (path, _, gate) in PAGES {
            assert_eq!(get(Features::default().with(gate, false), path, "").await, None);
        }
    }
}
