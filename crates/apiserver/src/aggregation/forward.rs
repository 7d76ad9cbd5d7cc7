//! A request on its way to another API server, in the name of its caller: watches and upgrades too.

use std::sync::Arc;
use std::time::Duration;

use api::features::Gate;
use api::{Reason, StatusError};
use http::header::{HeaderMap, HeaderName, HeaderValue, LOCATION};
use http::{Request, Response};

use super::Extension;
use crate::auth::{PeerAddress, UserInfo};
use crate::pipeline::Core;
use crate::proxying::{forward, through};
use crate::transport::body::{Body, RequestBody};
use crate::transport::response;

/// Upstream: aggregatedDiscoveryTimeout in kube-aggregator/pkg/apiserver/handler_proxy.go.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

impl Extension {
    pub async fn serve(&self, core: &Arc<Core>, user: &UserInfo, mut request: Request<RequestBody>) -> Result<Response<Body>, StatusError> {
        let remote = match &self.remote {
            _ if !self.is_available => return Ok(response::text(503, "service unavailable\n")),
            Ok(remote) => remote,
            Err(error) => return Ok(response::text(500, format!("{error}\n"))),
        };
        let upgrades = stream::upgrade::requested(request.headers()).is_some();
        let ours = upgrades.then(|| forward::Ours::of(&mut request, 0));
        let path = request.uri().path().trim_end_matches('/').to_owned();
        let is_watch = upgrades || request.uri().query().is_some_and(|query| query.contains("watch="));
        forward::clean(request.headers_mut(), upgrades);
        // Another name would be looked for in vain: the server knows itself by that of its service.
        request.headers_mut().remove(http::header::HOST);
        let client = request.extensions().get::<PeerAddress>().map(|peer| peer.0.ip());
        through::forwarded(request.headers_mut(), &path, client);
        name_user(request.headers_mut(), user);
        if !core.features.has(Gate::RemoteRequestHeaderUID) {
            request.headers_mut().remove("x-remote-uid");
        }
        let limit = match core.options.request_timeout {
            _ if path == self.root() => DISCOVERY_TIMEOUT,
            limit if is_watch || limit.is_zero() => Duration::MAX,
            limit => limit,
        };
        let answered = tokio::time::timeout(limit, remote.send(request)).await;
        let answered = answered.map_err(|_| {
            let message = format!("Timeout: the API server of {} did not respond within {limit:?}", self.name);
            StatusError::new(Reason::Timeout, message)
        })?;
        let is_redirect = |answer: &Response<_>| answer.status().is_redirection() && answer.headers().contains_key(LOCATION);
        match answered {
            // Whoever follows it would show his credentials elsewhere.
            Ok(answer) if is_redirect(&answer) && core.options.connections.aggregator_reject_forwarding_redirect => {
                Ok(response::text(502, "the backend attempted to redirect this request, which is not permitted"))
            }
            Ok(answer) => forward::passed_on(&core.tasks, ours, answer),
            Err(error) => {
                let message = format!("error trying to reach service: {error}");
                tracing::warn!(apiservice = self.name, "{message}");
                Ok(response::text(503, format!("{message}\n")))
            }
        }
    }
}

/// The front proxy's headers, which the other server believes beside our certificate (client-go/transport/round_trippers.go).
pub fn name_user(headers: &mut HeaderMap, user: &UserInfo) {
    let mut add = |name: &str, text: &str| {
        if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), HeaderValue::from_bytes(text.as_bytes())) {
            headers.append(name, value);
        }
    };
    add("x-remote-user", &user.name);
    if !user.uid.is_empty() {
        add("x-remote-uid", &user.uid);
    }
    user.groups.iter().for_each(|group| add("x-remote-group", group));
    for (key, values) in &user.extra {
        let name = format!("x-remote-extra-{}", escaped(key));
        values.iter().for_each(|value| add(&name, value));
    }
}

/// What is no letter of a header's name is written `%41`.
fn escaped(key: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$&'*+-.^_`|~".contains(&byte);
    key.to_ascii_lowercase()
        .bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_named_in_headers() {
        let extra = [("Acme.com/scope".to_owned(), vec!["a".to_owned(), "b".to_owned()])].into();
        let user = UserInfo { name: "jo".into(), uid: String::new(), groups: vec!["x".into(), "y".into()], extra };
        let mut headers = HeaderMap::new();
        name_user(&mut headers, &user);
        let all = |name: &str| headers.get_all(name).iter().map(|value| value.to_str().unwrap()).collect::<Vec<_>>();
        assert_eq!((all("x-remote-user"), all("x-remote-group"), all("x-remote-uid")), (vec!["jo"], vec!["x", "y"], vec![]));
        assert_eq!(escaped("Acme.com/scope"), "acme.com%2Fscope");
    }
}
