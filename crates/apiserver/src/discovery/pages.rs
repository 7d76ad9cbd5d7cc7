//! `/flagz` and `/statusz`: how this process was started and how it does, for people to read (component-base/zpages). `/debug/flags`: what they may change
//! while it runs (apiserver/pkg/server/routes/flags.go).

use std::num::IntErrorKind;

use api::features::Gate;
use http::{HeaderValue, Method, Request, Response};
use http_body_util::BodyExt;

use crate::metrics::hash_label;
use crate::pipeline::Core;
use crate::transport::body::Body;
use crate::transport::response::{self, no_such_page};

const PATHS: [&str; 5] = ["/healthz", "/livez", "/metrics", "/readyz", "/version"];
const CHANGEABLE: &str = "<html><head><title>/debug/flags/</title></head><body>Flags that a PUT sets:<ul><li>v</li></ul></body></html>\n";

/// `/flagz`, `/statusz` and `/metrics`.
pub async fn diagnostics(core: &Core, request: &Request<()>) -> Response<Body> {
    let page = match request.uri().path().trim_end_matches('/') {
        "/metrics" => Some(core.diagnostics.metrics(request.headers(), |page| metrics(core, page))),
        path => core.diagnostics.page(path, request.headers(), &PATHS),
    };
    let Some((head, body)) = page.map(Response::into_parts) else { return no_such_page() };
    let Ok(body) = body.collect().await;
    Response::from_parts(head, body.to_bytes().into())
}

fn metrics(core: &Core, page: &mut serve::Exposition) -> std::fmt::Result {
    page.add_registry(&core.metrics.registry.read())?;
    let server = core.identity.as_ref().map(|identity| hash_label(identity.id.as_bytes())).unwrap_or_default();
    if core.features.has(Gate::StructuredAuthenticationConfigurationJWKSMetrics) {
        page.add_text(&core.auth.jwks_metrics(&server))?;
    }
    page.add_text(&core.admission.manifest_metrics(&server))
}

/// A page of `/debug/flags`; `rest` is what follows that in its path.
pub fn debug_flags(core: &Core, method: &Method, rest: &str, body: &[u8]) -> Response<Body> {
    match rest {
        _ if !core.options.profiling => no_such_page(),
        "" | "/" => response::respond(200, HeaderValue::from_static("text/html; charset=utf-8"), CHANGEABLE.to_owned()),
        "/v" if *method == Method::PUT => set_verbosity(&String::from_utf8_lossy(body)),
        "/v" => response::text(406, "unsupported http method\n"),
        _ => no_such_page(),
    }
}

fn set_verbosity(text: &str) -> Response<Body> {
    match text.parse::<i32>() {
        Ok(verbosity) => {
            base::logging::set_verbosity(u32::try_from(verbosity).unwrap_or(0));
            tracing::info!(verbosity, "the verbosity of the log was set");
            response::text(200, format!("successfully set klog.logging.verbosity to {text}\n"))
        }
        Err(error) => {
            let is_large = matches!(error.kind(), IntErrorKind::PosOverflow | IntErrorKind::NegOverflow);
            let cause = if is_large { "value out of range" } else { "invalid syntax" };
            response::text(400, format!("failed set klog.logging.verbosity {text}: strconv.ParseInt: parsing {text:?}: {cause}\n"))
        }
    }
}
