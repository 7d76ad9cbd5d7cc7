//! What this server itself asks the others: what they offer.

use std::time::Duration;

use futures::future::select_ok;
use http::Request;
use http::header::{ACCEPT, HeaderValue};
use http_body_util::{BodyExt, Empty, Limited};
use serde_json::Value;

use super::Extension;
use super::forward::name_user;
use crate::auth::UserInfo;
use crate::callouts::Remote;
use crate::transport::body::request_body;

const TIMEOUT: Duration = Duration::from_secs(5);
/// After a failure, so many at once: one of the service's servers may be well.
const MORE_ATTEMPTS: usize = 4;
const MAX_DOCUMENT: usize = 64 * 1024 * 1024;

/// The server's APIResourceList.
pub async fn offer_of(extension: &Extension) -> Result<Value, String> {
    let remote = extension.remote.as_ref().map_err(|error| error.0.clone())?;
    let root = extension.root();
    if let Ok(found) = get(remote, &root).await {
        return Ok(found);
    }
    let attempts = (0..MORE_ATTEMPTS).map(|_| Box::pin(get(remote, &root)));
    let answered = select_ok(attempts).await;
    answered.map(|(found, _)| found).map_err(|cause| format!("failing or missing response from {}: {cause}", remote.url(&root)))
}

pub async fn get(remote: &Remote, path: &str) -> Result<Value, String> {
    get_as(remote, path, "application/json").await
}

pub async fn get_as(remote: &Remote, path: &str, accept: &'static str) -> Result<Value, String> {
    let mut request = Request::get(path).header(ACCEPT, HeaderValue::from_static(accept));
    if let Some(headers) = request.headers_mut() {
        // Whoever may do everything may look.
        let user = UserInfo { name: "system:kube-aggregator".into(), groups: vec!["system:masters".into()], ..UserInfo::default() };
        name_user(headers, &user);
    }
    let request = request.body(request_body(Empty::new())).map_err(|error| error.to_string())?;
    let url = remote.url(path);
    let answered = tokio::time::timeout(TIMEOUT, async {
        let response = remote.send(request).await.map_err(|error| format!("Get {url:?}: {error}"))?;
        let status = response.status();
        if !status.is_success() {
            return Err(format!("bad status from {url}: {}", status.as_u16()));
        }
        let body = Limited::new(response.into_body(), MAX_DOCUMENT).collect().await.map_err(|error| format!("Get {url:?}: {error}"))?;
        serde_json::from_slice(&body.to_bytes()).map_err(|error| format!("the response of {url} is not JSON: {error}"))
    });
    answered.await.map_err(|_| format!("Get {url:?}: context deadline exceeded"))?
}
