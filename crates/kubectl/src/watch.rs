//! Waiting for what happens to objects.

use std::time::Duration;

use anyhow::{Result, anyhow};
use bytes::{Bytes, BytesMut};
use client::kube::client::Body;
use client::kube::core::Status;
use http::Method;
use http_body_util::BodyExt;
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use crate::changes::logged;
use crate::failure::{Refused, status};
use crate::fields::Fields;
use crate::pauses::Pauses;
use crate::session::Session;

#[derive(Debug, thiserror::Error)]
#[error("context deadline exceeded (Client.Timeout or context cancellation while reading body)")]
struct Late;

/// An answer that comes bit by bit, in lines.
pub struct Lines {
    body: Body,
    buffer: BytesMut,
    end: Option<Instant>,
}

impl Lines {
    pub fn new(body: Body) -> Self {
        Self { body, buffer: BytesMut::new(), end: None }
    }

    /// Nothing is waited for after that.
    pub fn until(self, end: Option<Instant>) -> Self {
        Self { end, ..self }
    }

    /// The next bytes as they come, for those who want no lines.
    pub async fn part(&mut self) -> Result<Option<Bytes>> {
        let frame = match self.end {
            Some(end) => tokio::time::timeout_at(end, self.body.frame()).await.map_err(|_| Late)?,
            None => self.body.frame().await,
        };
        Ok(frame.transpose().map_err(|_| anyhow!("unexpected EOF"))?.map(|frame| frame.into_data().unwrap_or_default()))
    }

    /// The next event of a watch. That its time is over is no failure.
    pub async fn event(&mut self) -> Result<Option<(String, Value)>> {
        match self.next().await {
            Err(error) if error.is::<Late>() => Ok(None),
            line => Ok(line?.and_then(|line| event(&line))),
        }
    }

    /// The next line with its end; the last one may have none.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        let mut looked_at = 0;
        loop {
            if let Some(end) = self.buffer[looked_at..].iter().position(|byte| *byte == b'\n') {
                return Ok(Some(self.buffer.split_to(looked_at + end + 1).freeze()));
            }
            looked_at = self.buffer.len();
            match self.part().await? {
                Some(data) => self.buffer.extend_from_slice(&data),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Ok(Some(self.buffer.split().freeze())),
            }
        }
    }
}

/// Reads a line of a watch: what happened, and to what. `None` where the connection broke off in the middle of it. What is no event becomes an `ERROR` with
/// the words of upstream's client.
pub fn event(line: &[u8]) -> Option<(String, Value)> {
    match serde_json::from_slice::<Map<String, Value>>(line) {
        Ok(mut event) => Some((event.get("type").map_or("", |kind| kind.text("")).to_owned(), event.remove("object").unwrap_or_default())),
        Err(error) if error.is_eof() => None,
        Err(error) => {
            let cause = format!("unable to decode an event from the watch stream: {error}");
            let message = format!("an error on the server ({cause:?}) has prevented the request from succeeding");
            let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": message,
                "reason": "InternalError", "code": 500});
            Some(("ERROR".to_owned(), status))
        }
    }
}

/// What the object of an `ERROR` means.
pub fn refusal(object: Value) -> anyhow::Error {
    match serde_json::from_value::<Status>(object) {
        Ok(status) => Refused(Box::new(status)).into(),
        Err(error) => anyhow!("the watch ended with an error that cannot be read: {error}"),
    }
}

/// What `look` says of an object: `Some` ends the wait.
pub type Look<'a, T> = dyn FnMut(&str, &Value) -> Result<Option<T>> + Send + 'a;

/// Shows `look` the objects at a path that a query selects, first as they are (`ADDED`), then as they change. No limit where it is zero.
pub async fn until<T>(session: &Session, path: &str, query: &str, limit: Duration, look: &mut Look<'_, T>) -> Result<T> {
    if limit.is_zero() {
        return forever(session, path, query, look).await;
    }
    let result = tokio::time::timeout(limit, forever(session, path, query, look)).await;
    result.map_err(|_| anyhow!("timed out waiting for the condition"))?
}

async fn forever<T>(session: &Session, path: &str, query: &str, look: &mut Look<'_, T>) -> Result<T> {
    let path = format!("{path}?{query}");
    let (mut known, mut pauses) = (Vec::<Value>::new(), Pauses::new());
    let is_same = |a: &Value, b: &Value| a["metadata"]["uid"] == b["metadata"]["uid"];
    let mut list = session.get(&path).await?;
    loop {
        // These have ended while nobody watched.
        let gone = known.extract_if(.., |old| !list.list("items").iter().any(|object| is_same(object, old)));
        for object in gone {
            if let Some(seen) = look("DELETED", &object)? {
                return Ok(seen);
            }
        }
        let mut note = |kind: &str, object: &Value| {
            known.retain(|old| !is_same(object, old));
            if kind != "DELETED" {
                known.push(object.clone());
            }
            look(kind, object)
        };
        for object in list.list("items") {
            if let Some(seen) = note("ADDED", object)? {
                return Ok(seen);
            }
        }
        let mut version = list.text("metadata.resourceVersion").to_owned();
        loop {
            match once(session, &format!("{path}&watch=true"), &mut version, &mut note).await? {
                End::Seen(seen) => return Ok(seen),
                End::Early => pauses.next().await,
                End::Failed => break,
            }
        }
        list = again(session, &path, &mut pauses).await?;
    }
}

/// How a watch ended.
pub enum End<T> {
    /// With what was looked for.
    Seen(T),
    /// As they do now and then: another one goes on from where it was.
    Early,
    /// The server no longer knows the version to go on from, or has trouble.
    Failed,
}

/// One watch to its end.
pub async fn once<T>(session: &Session, path: &str, version: &mut String, look: &mut Look<'_, T>) -> Result<End<T>> {
    let path = format!("{path}&resourceVersion={version}&allowWatchBookmarks=true");
    let answer = match session.open_answer(Method::GET, &path, "application/json", "", Bytes::new()).await {
        Err(error) if is_passing(&error) => {
            tell(&error);
            return Ok(End::Failed);
        }
        answer => answer?,
    };
    let mut lines = Lines::new(answer.into_body());
    while let Ok(Some(line)) = lines.next().await {
        let Some((kind, object)) = event(&line) else { break };
        if kind == "ERROR" {
            return Ok(End::Failed);
        }
        object.text("metadata.resourceVersion").clone_into(version);
        if kind != "BOOKMARK"
            && let Some(seen) = look(&kind, &object)?
        {
            return Ok(End::Seen(seen));
        }
    }
    Ok(End::Early)
}

/// Asks for a list once more, after a pause, and for as long as the server is away or in trouble.
pub async fn again(session: &Session, path: &str, pauses: &mut Pauses) -> Result<Value> {
    loop {
        pauses.next().await;
        match session.get(path).await {
            Err(error) if is_passing(&error) => tell(&error),
            list => return list,
        }
    }
}

/// Whether another try may go well: nobody answered, or somebody who is busy, in trouble or has forgotten a version.
fn is_passing(error: &anyhow::Error) -> bool {
    status(error).is_none_or(|status| matches!(status.code, 410 | 429 | 500..))
}

/// As upstream's client does while it goes on.
fn tell(error: &anyhow::Error) {
    if status(error).is_none_or(|status| status.code != 410) {
        logged('E', "reflector.go:204", &format!("\"Failed to watch\" err={:?}", format!("{error:#}")));
    }
}

#[cfg(test)]
mod tests;
