//! The registry's HTTP handlers.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use base::Tasks;
use futures::TryStreamExt;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::http::request::Parts;
use hyper::{Request, StatusCode};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::task::block_in_place;

use super::route::{self, Failure, Route};
use super::storage::{Storage, missing};
use crate::protocol::ACCEPT_PAUSE;

const MAX_MANIFEST_BYTES: usize = 4 << 20;
const CHUNK_BYTES: usize = 256 << 10;
const DIGEST: &str = "docker-content-digest";
const UNKNOWN_UPLOAD: &str = "BLOB_UPLOAD_UNKNOWN";

type Body = BoxBody<Bytes, io::Error>;
type Outcome = Result<hyper::Response<Body>, Failure>;

pub fn start(listener: TcpListener, directory: PathBuf, tasks: &Tasks) -> io::Result<()> {
    let (storage, connections) = (Arc::new(Storage::open(directory)?), tasks.clone());
    tasks.spawn_critical("registry", async move {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let storage = storage.clone();
            let service = hyper::service::service_fn(move |request| serve(storage.clone(), request));
            let connection = hyper::server::conn::http1::Builder::new().serve_connection(hyper_util::rt::TokioIo::new(stream), service);
            // Clients try TLS first, so errors are normal.
            connections.spawn("registry connection", async { drop(connection.await) });
        }
    });
    Ok(())
}

async fn serve(storage: Arc<Storage>, request: Request<Incoming>) -> Outcome {
    let (head, body) = request.into_parts();
    handle(&storage, &head, body).await.or_else(|failure| {
        let (status, code) = failure.codes();
        respond_json(status, &json!({ "errors": [{ "code": code, "message": failure.to_string() }] }))
    })
}

async fn handle(storage: &Storage, head: &Parts, body: Incoming) -> Outcome {
    if !route::is_local_client(header(head, "host").unwrap_or_default(), head.headers.contains_key("origin")) {
        return Err(Failure::Denied);
    }
    let (name, route) = route::parse(head.uri.path())?;
    match (head.method.as_str(), route) {
        ("GET" | "HEAD", Route::Base) => respond_json(StatusCode::OK, &json!({})),
        ("GET", Route::Catalog) => respond_json(StatusCode::OK, &json!({ "repositories": page(head, storage.repositories()?) })),
        ("GET", Route::Tags) => respond_json(StatusCode::OK, &json!({ "name": name, "tags": page(head, storage.tags(&name)?) })),
        ("GET" | "HEAD", Route::Blob(digest)) => download(storage, digest, "application/octet-stream").await,
        ("GET" | "HEAD", Route::Manifest(reference)) => {
            let found = storage.manifest(&name, reference)?;
            download(storage, &found.digest, &found.media_type).await
        }
        ("PUT", Route::Manifest(reference)) => {
            let bytes = Limited::new(body, MAX_MANIFEST_BYTES).collect().await.map_err(|_| Failure::Manifest)?.to_bytes();
            let media_type = header(head, "content-type").ok_or(Failure::Manifest)?;
            created(&name, "manifests", &block_in_place(|| storage.put_manifest(&name, reference, media_type, &bytes))?)
        }
        ("POST", Route::Uploads) => {
            match parameter(head, "mount").filter(|digest| route::is_digest(digest) && storage.blob(digest).exists()) {
                Some(digest) => created(&name, "blobs", &digest),
                None => upload(storage, &name, &storage.begin_upload()?, head, body).await,
            }
        }
        ("GET" | "PATCH" | "PUT", Route::Upload(id)) => upload(storage, &name, id, head, body).await,
        ("DELETE", Route::Upload(id)) => {
            std::fs::remove_file(storage.upload(id)).map_err(missing(UNKNOWN_UPLOAD))?;
            respond(StatusCode::NO_CONTENT, &[], Body::default())
        }
        _ => Err(Failure::Unsupported),
    }
}

async fn download(storage: &Storage, digest: &str, media_type: &str) -> Outcome {
    let file = tokio::fs::File::open(storage.blob(digest)).await.map_err(missing("BLOB_UNKNOWN"))?;
    let length = file.metadata().await?.len().to_string();
    let body = StreamBody::new(tokio_util::io::ReaderStream::with_capacity(file, CHUNK_BYTES).map_ok(Frame::data));
    respond(StatusCode::OK, &[("content-type", media_type), ("content-length", &length), (DIGEST, digest)], Body::new(body))
}

/// Appends the body, and completes the upload if the request has a digest.
async fn upload(storage: &Storage, name: &str, id: &str, head: &Parts, mut body: Incoming) -> Outcome {
    let file = std::fs::File::options().append(true).open(storage.upload(id)).map_err(missing(UNKNOWN_UPLOAD))?;
    // A concurrent request could append to a blob that is already verified.
    file.try_lock().map_err(|_| Failure::Range)?;
    let length = storage.upload(id).metadata().map_err(missing(UNKNOWN_UPLOAD))?.len();
    if header(head, "content-range").is_some_and(|range| !range.starts_with(&format!("{length}-"))) {
        return Err(Failure::Range);
    }
    let mut file = tokio::fs::File::from_std(file);
    while let Some(frame) = body.frame().await {
        file.write_all(&frame.map_err(io::Error::other)?.into_data().unwrap_or_default()).await?;
    }
    file.flush().await?;
    let (range, location) = (format!("0-{}", file.metadata().await?.len().saturating_sub(1)), format!("/v2/{name}/blobs/uploads/{id}"));
    let status = match (head.method.as_str(), parameter(head, "digest")) {
        ("POST" | "PUT", Some(digest)) => {
            return block_in_place(|| storage.commit(id, &digest)).and_then(|()| created(name, "blobs", &digest));
        }
        ("PUT", None) => return Err(Failure::Digest),
        ("GET", _) => StatusCode::NO_CONTENT,
        _ => StatusCode::ACCEPTED,
    };
    // Closing is not enough while a child process that is being started holds a copy of the descriptor.
    file.into_std().await.unlock()?;
    respond(status, &[("location", &location), ("range", &range), ("docker-upload-uuid", id)], Body::default())
}

fn header<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name)?.to_str().ok()
}

fn parameter(head: &Parts, name: &str) -> Option<String> {
    url::form_urlencoded::parse(head.uri.query()?.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

fn page(head: &Parts, names: Vec<String>) -> Vec<String> {
    let (last, limit) = (parameter(head, "last").unwrap_or_default(), parameter(head, "n").and_then(|text| text.parse().ok()));
    names.into_iter().filter(|name| *name > last).take(limit.unwrap_or(usize::MAX)).collect()
}

fn created(name: &str, collection: &str, digest: &str) -> Outcome {
    respond(StatusCode::CREATED, &[("location", &format!("/v2/{name}/{collection}/{digest}")), (DIGEST, digest)], Body::default())
}

fn respond_json(status: StatusCode, value: &Value) -> Outcome {
    respond(status, &[("content-type", "application/json")], Body::new(Full::from(value.to_string()).map_err(io::Error::other)))
}

fn respond(status: StatusCode, headers: &[(&str, &str)], body: Body) -> Outcome {
    let response = hyper::Response::builder().status(status).header("docker-distribution-api-version", "registry/2.0");
    Ok(headers.iter().fold(response, |response, (name, value)| response.header(*name, *value)).body(body).map_err(io::Error::other)?)
}
