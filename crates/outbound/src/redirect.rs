//! Which redirects are followed, and what of a request follows them.

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, HOST, LOCATION, USER_AGENT};
use http::{Method, Request, Response};
use url::Url;

use crate::Cause;

/// A redirect that is not followed is returned as the response.
///
/// Whatever the policy, another host gets only the `Accept` and `User-Agent` headers, since any other may hold a credential. So does plain HTTP
/// after HTTPS. A request with a body or a client certificate is not repeated there at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redirects {
    Never,
    /// The same scheme, host and port.
    SameOrigin,
    /// Any scheme and port of the same host.
    SameHost,
    /// Any host. A redirect to plain HTTP is an error.
    HttpsOnly,
    Any,
}

impl Redirects {
    /// The request to send next, if any.
    pub(crate) fn follow<B>(
        self,
        mut request: Request<Bytes>,
        response: &Response<B>,
        has_certificate: bool,
    ) -> Result<Option<Request<Bytes>>, Cause> {
        let status = response.status().as_u16();
        let is_redirect = self != Self::Never && matches!(status, 301..=303 | 307 | 308);
        let Some(location) = response.headers().get(LOCATION).filter(|_| is_redirect) else { return Ok(None) };
        let invalid = |error: &dyn std::fmt::Display| Cause::Url(format!("redirect to {location:?}: {error}"));
        let from = Url::parse(&request.uri().to_string()).map_err(|error| invalid(&error))?;
        let to = from.join(&String::from_utf8_lossy(location.as_bytes())).map_err(|error| invalid(&error))?;
        match self {
            Self::SameOrigin if to.origin() != from.origin() => return Ok(None),
            Self::SameHost if to.host() != from.host() => return Ok(None),
            Self::HttpsOnly if to.scheme() == "http" => return Err(Cause::InsecureRedirect),
            _ => {}
        }
        if status <= 303 && request.method() != Method::HEAD {
            *request.method_mut() = Method::GET;
            request.body_mut().clear();
            request.headers_mut().remove(CONTENT_TYPE);
            request.headers_mut().remove(CONTENT_LENGTH);
        }
        if to.origin() != from.origin() {
            request.headers_mut().remove(HOST);
        }
        if to.host() != from.host() || (from.scheme(), to.scheme()) == ("https", "http") {
            if has_certificate || !request.body().is_empty() {
                return Ok(None);
            }
            let mut previous = std::mem::take(request.headers_mut());
            request
                .headers_mut()
                .extend([ACCEPT, USER_AGENT].into_iter().filter_map(|name| previous.remove(&name).map(|value| (name, value))));
        }
        *request.uri_mut() = to.as_str().parse().map_err(|error| invalid(&error))?;
        Ok(Some(request))
    }
}
