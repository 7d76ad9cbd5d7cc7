//! `--tracing-config-file`: one span for each request that is sampled, for an OpenTelemetry collector (component-base/tracing,
//! apiserver/pkg/endpoints/filters/traces.go).

use std::path::Path as File;
use std::sync::Arc;

use http::{Method, Request, Response, Uri};
use serve::traces::{Configuration, Context, Exporter, Kind, Scalar, Span, Tracer, now};

use crate::audit::AUDIT_ID;
use crate::egress::{Egress, Network};
use crate::options::file;
use crate::pipeline::route;

const FLAG: &str = "--tracing-config-file";

pub struct Traces {
    tracer: Tracer,
    egress: Arc<Egress>,
    exporter: parking_lot::Mutex<Option<Exporter>>,
}

/// What a request says before it is served.
pub struct Begun {
    method: Method,
    uri: Uri,
    from: Option<Context>,
    at: u64,
}

/// `GET /api/v1/namespaces/{:namespace}/pods/{:name}`.
fn name(method: &Method, uri: &Uri) -> String {
    let Some(path) = route::parse(uri.path()) else { return method.to_string() };
    let prefix = if path.group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", path.group) };
    let mut name = format!("{method} {prefix}/{}", path.version);
    if path.namespace.is_some() {
        name.push_str("/namespaces/{:namespace}");
    }
    name.push('/');
    name.push_str(&path.resource);
    if path.name.is_some() {
        name.push_str("/{:name}");
    }
    if let Some(subresource) = &path.subresource {
        name.push('/');
        name.push_str(subresource);
    }
    name
}

impl Traces {
    pub fn load(path: Option<&File>, egress: Arc<Egress>) -> Result<Option<Self>, String> {
        let Some(path) = path else { return Ok(None) };
        let versions = ["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1", "apiserver.config.k8s.io/v1alpha1"];
        let said: Configuration = file::load(FLAG, path, "TracingConfiguration", &versions)?;
        let (tracer, exporter) = said.build().map_err(|error| format!("{FLAG}: {}: {error}", path.display()))?;
        Ok(Some(Self { tracer, egress, exporter: parking_lot::Mutex::new(Some(exporter)) }))
    }

    /// Sends what is sampled from now on.
    pub fn start(&self, tasks: &base::Tasks) {
        let Some(exporter) = self.exporter.lock().take() else { return };
        let (egress, (host, port)) = (self.egress.clone(), exporter.collector.clone());
        let dial: wire::Dial = Box::new(move || {
            let (egress, host) = (egress.clone(), host.clone());
            Box::pin(async move { egress.connect(Network::ControlPlane, &host, port).await })
        });
        tasks.spawn("apiserver-traces", exporter.run(dial, vec![("service.name", "apiserver".into())]));
    }

    pub fn begin<B>(request: &Request<B>) -> Begun {
        Begun { method: request.method().clone(), uri: request.uri().clone(), from: Context::of(request.headers()), at: now() }
    }

    /// Callers who are `trusted` decide themselves whether their traces go on here.
    pub fn end<B>(&self, begun: Begun, is_trusted: bool, response: &Response<B>) {
        let parent = begun.from.filter(|_| is_trusted);
        let Some(own) = parent.map(Context::child).or_else(|| self.tracer.sample()).filter(|own| own.is_sampled) else { return };
        let audit_id = response.headers().get(AUDIT_ID).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
        let mut span = Span::begin(own, Kind::Server, name(&begun.method, &begun.uri));
        (span.parent, span.link, span.begun) = (parent, begun.from.filter(|_| !is_trusted), begun.at);
        span.set_http(&begun.method, response.status());
        span.attributes.extend([("http.target", Scalar::Text(begun.uri.to_string())), ("audit-id", Scalar::Text(audit_id))]);
        self.tracer.record(span);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_named_by_their_route() {
        let check = |path: &str, expected: &str| assert_eq!(name(&Method::GET, &path.parse().unwrap()), expected);
        check("/api/v1/namespaces/default/pods/a/log?follow=true", "GET /api/v1/namespaces/{:namespace}/pods/{:name}/log");
        check("/apis/apps/v1/deployments", "GET /apis/apps/v1/deployments");
        check("/healthz", "GET");
    }

    #[test]
    fn files_are_checked() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tracing.yaml");
        let check = |rest: &str, expected: Option<&str>| {
            std::fs::write(&path, format!("apiVersion: apiserver.config.k8s.io/v1\nkind: TracingConfiguration\n{rest}\n")).unwrap();
            let error = Traces::load(Some(&path), Arc::default()).err();
            assert_eq!(error.is_some(), expected.is_some(), "{rest}: {error:?}");
            assert!(error.unwrap_or_default().contains(expected.unwrap_or_default()), "{rest}");
        };
        check("", None);
        check("endpoint: collector:4317\nsamplingRatePerMillion: 100", None);
        check("samplingRatePerMillion: 1000001", Some("sampling rate must be between 0 and one million"));
        check("endpoint: 'nowhere'", Some("endpoint: Invalid value: \"nowhere\""));
    }
}
