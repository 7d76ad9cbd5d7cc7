//! ComponentStatus: made anew for each request, from what the parts of the control plane say of themselves (pkg/registry/core/componentstatus).

use std::sync::Arc;
use std::time::Duration;

use api::StatusError;
use futures::future::join_all;
use http::{Request, Response};
use http_body_util::{BodyExt, Empty, Limited};
use serde_json::json;
use store::Kv;

use super::call::Call;
use super::encode::ListMeta;
use super::list::{self, Found};
use super::select::Selection;
use super::{Core, get};
use crate::cache::Entry;
use crate::callouts::{Destination, Peer, Trust};
use crate::transport::body::{Body, request_body};

/// Where upstream asks: the ports that these have on the machine of the API server.
const PARTS: [(&str, u16); 2] = [("controller-manager", 10257), ("scheduler", 10259)];
/// A number follows: each store is a part.
const STORE: &str = "etcd-";
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ANSWER: usize = 4096;

pub async fn list(call: &Call) -> Result<Response<Body>, StatusError> {
    let selection = Selection::of(call)?;
    let stores = (0..call.core.cache.sources().count()).map(|store| format!("{STORE}{store}"));
    let names: Vec<String> = PARTS.iter().map(|(name, _)| (*name).to_owned()).chain(stores).collect();
    let all = join_all(names.iter().map(|name| entry(call, name))).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let entries = all.into_iter().flatten().filter(|entry| selection.matches(entry)).map(Arc::new).collect();
    list::reply(call, Found { entries, meta: ListMeta::default() }).await
}

pub async fn one(call: &Call) -> Result<Response<Body>, StatusError> {
    let entry = entry(call, call.name()).await?.ok_or_else(|| call.not_found(call.name()))?;
    get::reply(call, 200, &entry).await
}

async fn entry(call: &Call, name: &str) -> Result<Option<Entry>, StatusError> {
    let store = name.strip_prefix(STORE).and_then(|number| call.core.cache.sources().nth(number.parse().ok()?));
    let said = if let Some(source) = store {
        source.storage.status().await.map(|_| "ok".to_owned()).map_err(|error| error.to_string())
    } else if let Some((_, port)) = PARTS.iter().find(|(part, _)| *part == name) {
        ask(&call.core, *port).await
    } else {
        return Ok(None);
    };
    let condition = match said {
        Ok(message) => json!({"type": "Healthy", "status": "True", "message": message}),
        Err(error) => json!({"type": "Healthy", "status": "False", "message": error}),
    };
    let object = json!({"kind": "ComponentStatus", "apiVersion": "v1", "metadata": {"name": name}, "conditions": [condition]});
    let row = &*call.resource.row;
    Entry::parse(name, 0, object.to_string().into(), row, &row.selectable_names().into()).map(Some).map_err(StatusError::internal)
}

async fn ask(core: &Core, port: u16) -> Result<String, String> {
    // A part that fails ends the process, and with it this answer.
    if core.options.shares_process {
        return Ok("ok".into());
    }
    let peer = Peer { place: Destination::Host { host: "127.0.0.1".into(), port }, trust: Trust::Anybody, identity: None };
    let remote = core.callouts.remote(&peer).map_err(|error| error.0)?;
    let request = Request::get("/healthz").body(request_body(Empty::new())).map_err(|error| error.to_string())?;
    let failed = |cause: String| format!("Get \"{}\": {cause}", remote.url("/healthz"));
    let answered = tokio::time::timeout(TIMEOUT, async {
        let response = remote.send(request).await.map_err(|error| error.0)?;
        let status = response.status();
        let body = Limited::new(response.into_body(), MAX_ANSWER).collect().await.map_err(|error| error.to_string())?.to_bytes();
        let text = String::from_utf8_lossy(&body).into_owned();
        if status.is_success() { Ok(text) } else { Err(format!("{status}: {text}")) }
    });
    answered.await.map_err(|_| "context deadline exceeded".to_owned()).flatten().map_err(failed)
}
