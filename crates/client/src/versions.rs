//! Lets a component use one Rust type for a kind whose served version differs by release, by translating requests and responses.

use api::features::Features;
use api::versions::{self, VERSIONED, Versioned};
use bytes::Bytes;
use futures::TryStreamExt;
use http::header::CONTENT_LENGTH;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use kube::Client;
use kube::client::Body;
use serde_json::Value;
use tower::BoxError;

/// A client that requests the kinds of `api::versions` in the versions that the release serves. It is `client` itself if none differs.
pub fn for_release(client: Client, features: &Features) -> Client {
    let enabled = VERSIONED.iter().filter(|kind| features.has(kind.gate));
    let routes = enabled.filter_map(|kind| Some(Route { kind, served: kind.api_version(features.release())? }));
    let routes: Vec<Route> = routes.filter(|route| route.served != route.kind.typed).collect();
    if routes.is_empty() {
        return client;
    }
    let namespace = client.default_namespace().to_owned();
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, route) = (client.clone(), routes.iter().copied().find(|route| route.matches(request.uri().path())));
        async move {
            match route {
                Some(route) => route.send(&client, request).await,
                None => Ok(client.send(request).await?.map(BodyExt::boxed_unsync)),
            }
        }
    });
    Client::new(service, namespace)
}

#[derive(Clone, Copy)]
struct Route {
    kind: &'static Versioned,
    served: &'static str,
}

impl Route {
    fn matches(self, path: &str) -> bool {
        let rest = path.strip_prefix("/apis/").and_then(|path| path.strip_prefix(self.kind.typed)?.strip_prefix('/'));
        rest.and_then(|rest| rest.split('/').nth(if rest.starts_with("namespaces/") { 2 } else { 0 })) == Some(self.kind.resource)
    }

    async fn send(self, client: &Client, request: Request<Body>) -> Result<Response<UnsyncBoxBody<Bytes, kube::Error>>, BoxError> {
        let (mut head, body) = request.into_parts();
        let is_watch = head.uri.query().is_some_and(|query| query.split('&').any(|pair| pair == "watch=true"));
        head.uri = head.uri.to_string().replacen(self.kind.typed, self.served, 1).parse()?;
        let body = rewrite(body.collect().await?.to_bytes(), |object| {
            set_version(object, self.kind.typed, self.served);
            versions::from_typed(self.served, object);
        });
        let (mut head, body) = client.send(Request::from_parts(head, body.into())).await?.into_parts();
        head.headers.remove(CONTENT_LENGTH);
        let translate = move |json| rewrite(json, |value| self.make_typed(value));
        let body = if is_watch && head.status.is_success() {
            StreamBody::new(crate::events::lines(body).map_ok(move |line| Frame::data(translate(line)))).boxed_unsync()
        } else {
            Body::from(translate(body.collect().await?.to_bytes())).boxed_unsync()
        };
        Ok(Response::from_parts(head, body))
    }

    /// `value` is an object, a list or a watch event.
    fn make_typed(self, value: &mut Value) {
        set_version(value, self.served, self.kind.typed);
        versions::to_typed(self.served, value);
        value.get_mut("object").into_iter().for_each(|object| self.make_typed(object));
        value.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten().for_each(|item| self.make_typed(item));
    }
}

fn set_version(object: &mut Value, from: &str, to: &str) {
    if object["apiVersion"] == from {
        object["apiVersion"] = to.into();
    }
}

/// Returns one line. Bytes that are not JSON pass unchanged, and their reader reports them.
fn rewrite(json: Bytes, change: impl FnOnce(&mut Value)) -> Bytes {
    let Ok(mut value) = serde_json::from_slice(&json) else { return json };
    change(&mut value);
    format!("{value}\n").into()
}
