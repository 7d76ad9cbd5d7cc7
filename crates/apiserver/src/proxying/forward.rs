//! One request sent on over a connection of its own, its answer or its upgraded bytes sent back.

use api::{Reason, StatusError};
use http::header::{AUTHORIZATION, CONNECTION, COOKIE, HOST, HeaderMap, HeaderName, HeaderValue, TE, TRANSFER_ENCODING, UPGRADE};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;

use super::dial::Target;
use super::slowed::Slowed;
use crate::pipeline::Core;
use crate::transport::body::{Body, RequestBody};
use crate::transport::held::Held;

/// Of a refusal's text, as upstream's GenericHttpResponseChecker.
const MAX_TEXT: usize = 50_000;

/// Sends the request as it is, with the target as Host.
pub async fn send(tasks: &base::Tasks, target: &Target, mut request: Request<RequestBody>) -> Result<Response<Incoming>, StatusError> {
    let host = HeaderValue::from_str(&target.authority()).map_err(StatusError::internal)?;
    request.headers_mut().insert(HOST, host);
    send_as_is(tasks, target, request).await
}

async fn send_as_is(tasks: &base::Tasks, target: &Target, mut request: Request<RequestBody>) -> Result<Response<Incoming>, StatusError> {
    let failed = |error: hyper::Error| StatusError::internal(format!("error dialing backend: {error}"));
    *request.version_mut() = http::Version::HTTP_11;
    let connection = target.dial().await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(connection)).await.map_err(failed)?;
    // Ends with the answer's body, or with the streams that it is upgraded to.
    tasks.spawn("apiserver-proxied-connection", async move {
        if let Err(error) = connection.with_upgrades().await {
            tracing::debug!(%error, "a proxied connection ended");
        }
    });
    sender.send_request(request).await.map_err(failed)
}

/// Sends the request on without the caller's credentials, and the answer back; upgraded connections are joined. `host`: what the target is called, where
/// that is not its address.
pub async fn relay(
    core: &Core,
    target: &Target,
    mut request: Request<RequestBody>,
    host: Option<&str>,
) -> Result<Response<Body>, StatusError> {
    let upgrades = stream::upgrade::requested(request.headers()).is_some();
    let ours = upgrades.then(|| Ours::of(&mut request, core.options.connections.max_connection_bytes_per_sec));
    clean(request.headers_mut(), upgrades);
    join_cookies(request.headers_mut());
    let host = HeaderValue::from_str(host.filter(|host| !host.is_empty()).unwrap_or(&target.authority())).map_err(StatusError::internal)?;
    request.headers_mut().insert(HOST, host);
    let response = send_as_is(&core.tasks, target, request).await?;
    passed_on(&core.tasks, ours, response)
}

/// HTTP/2 brings each cookie in a header of its own; servers of HTTP/1.1 expect one for all.
fn join_cookies(headers: &mut HeaderMap) {
    let cookies: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1
        && let Ok(all) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(COOKIE, all);
    }
}

/// The client's connection, if it asks for another protocol.
pub struct Ours {
    upgrade: OnUpgrade,
    held: Option<Held>,
    bytes_per_second: u64,
}

impl Ours {
    pub fn of(request: &mut Request<RequestBody>, bytes_per_second: u64) -> Self {
        Self { upgrade: hyper::upgrade::on(&mut *request), held: Held::of(request.extensions()), bytes_per_second }
    }
}

/// The answer of a backend for the client; where both change the protocol, their connections are joined.
pub fn passed_on(tasks: &base::Tasks, ours: Option<Ours>, mut response: Response<Incoming>) -> Result<Response<Body>, StatusError> {
    // A client would follow a node's redirect with its own credentials, and run its command in a pod of the node's choice (CVE-2020-8559).
    if ours.is_some() && response.status().is_redirection() {
        return Ok(crate::transport::response::text(502, format!("invalid upgrade response: status code {}", response.status().as_u16())));
    }
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        clean(response.headers_mut(), false);
        let (parts, body) = response.into_parts();
        return Ok(Response::from_parts(parts, Body::Proxied(body.map_err(Into::into).boxed_unsync())));
    }
    let Some(ours) = ours else { return Err(StatusError::internal("the backend changed the protocol without being asked")) };
    let theirs = hyper::upgrade::on(&mut response);
    tasks.spawn("apiserver-stream", async move {
        let (_held, rate) = (ours.held, ours.bytes_per_second);
        let (ours, theirs) = match tokio::try_join!(ours.upgrade, theirs) {
            Ok(joined) => joined,
            Err(error) => return tracing::debug!(%error, "an upgrade did not happen"),
        };
        let ended = tokio::io::copy_bidirectional(&mut TokioIo::new(ours), &mut Slowed::new(TokioIo::new(theirs), rate)).await;
        if let Err(error) = ended {
            tracing::debug!(%error, "a stream ended");
        }
    });
    let (parts, _) = response.into_parts();
    Ok(Response::from_parts(parts, Body::empty()))
}

/// Drops what is about one hop only, and who asks.
pub fn clean(headers: &mut HeaderMap, upgrades: bool) {
    let named: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .flat_map(|value| value.to_str().unwrap_or_default().split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    if !upgrades {
        named.iter().for_each(|name| drop(headers.remove(name)));
        for name in [CONNECTION, UPGRADE] {
            headers.remove(name);
        }
    }
    // Transfer-Encoding overrides Content-Length (RFC 9112, 6.3); forwarding the length would truncate the body.
    if headers.remove(TRANSFER_ENCODING).is_some() {
        headers.remove(http::header::CONTENT_LENGTH);
    }
    for name in [TE, AUTHORIZATION, HeaderName::from_static("keep-alive"), HeaderName::from_static("proxy-connection")] {
        headers.remove(name);
    }
    let identity: Vec<HeaderName> = headers
        .keys()
        .filter(|name| name.as_str().starts_with("impersonate-") || name.as_str().starts_with("x-remote-"))
        .cloned()
        .collect();
    identity.iter().for_each(|name| drop(headers.remove(name)));
}

/// The text of a refusal.
pub async fn text(response: Response<Incoming>) -> String {
    match Limited::new(response.into_body(), MAX_TEXT).collect().await {
        Ok(body) => String::from_utf8_lossy(&body.to_bytes()).into_owned(),
        Err(error) => format!("the response cannot be read: {error}"),
    }
}

/// A refusal of the kubelet as a Status (GenericHttpResponseChecker in registry/generic/rest/response_checker.go).
pub fn as_status(code: u16, text: &str, resource: &str, name: &str) -> StatusError {
    match code {
        400 => StatusError::bad_request(text),
        404 => {
            let message = format!("the server could not find the requested resource ({resource} {name}): {text}");
            StatusError::new(Reason::NotFound, message).with_object("", resource, name)
        }
        401 | 403 => {
            let message = format!("the kubelet refuses the API server ({code}): {text}");
            StatusError::new(Reason::InternalError, message)
        }
        _ => StatusError::internal(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunked_body_loses_its_content_length() {
        let headers = [(TRANSFER_ENCODING, "chunked"), (http::header::CONTENT_LENGTH, "3")];
        let mut headers = HeaderMap::from_iter(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
        clean(&mut headers, false);
        assert!(headers.is_empty(), "{headers:?}");
    }

    #[test]
    fn cookies_go_on_in_one_header() {
        let mut headers = HeaderMap::from_iter(["a=1", "b=2"].map(|cookie| (COOKIE, HeaderValue::from_static(cookie))));
        join_cookies(&mut headers);
        assert_eq!(headers.get_all(COOKIE).iter().collect::<Vec<_>>(), ["a=1; b=2"]);
    }
}
