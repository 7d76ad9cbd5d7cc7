//! The events of a watch: a line of JSON each, with the object decoded. Must not know what a watch is for.

use std::error::Error as _;
use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use http_body_util::BodyExt;
use kube::client::Body;
use kube::core::Status;
use kube::core::watch::{Bookmark, WatchEvent};
use kube::{Error, Result};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::decoded::Shared;
use crate::erased::AnyArc;

/// Where so many events wait, as at a list, other threads decode them while those before are delivered.
const BATCH: usize = 128;
const BATCHES_AT_ONCE: usize = 3;

#[derive(Deserialize)]
struct RawEvent<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(borrow)]
    object: &'a RawValue,
}

type Made = fn(AnyArc) -> WatchEvent<AnyArc>;

const BEGINNINGS: [(&str, Made); 3] = [
    (r#"{"type":"ADDED","object":"#, WatchEvent::Added),
    (r#"{"type":"MODIFIED","object":"#, WatchEvent::Modified),
    (r#"{"type":"DELETED","object":"#, WatchEvent::Deleted),
];

/// Ends with the body; a connection that was cut ends it too, as the caller goes on from the last revision either way.
pub fn read(body: Body, decoder: Shared) -> BoxStream<'static, Result<WatchEvent<AnyArc>>> {
    let decoder = Arc::new(decoder);
    let decode = move |lines: Vec<Result<Bytes>>| {
        let (decoder, is_long) = (decoder.clone(), lines.len() == BATCH);
        let events = move || futures::stream::iter(lines.into_iter().map(|line| parse(&line?, &decoder)).collect::<Vec<_>>());
        match is_long {
            true => base::simulation::spawn_blocking(events).map(|events| events.unwrap_or_else(failed)).left_future(),
            false => std::future::ready(events()).right_future(),
        }
    };
    lines(body).ready_chunks(BATCH).map(decode).buffered(BATCHES_AT_ONCE).flatten().boxed()
}

/// The runtime ends.
fn failed(error: tokio::task::JoinError) -> futures::stream::Iter<std::vec::IntoIter<Result<WatchEvent<AnyArc>>>> {
    futures::stream::iter(vec![Err(Error::ReadEvents(io::Error::other(error)))])
}

fn parse(line: &[u8], decoder: &Shared) -> Result<WatchEvent<AnyArc>> {
    // As servers write it the object is found without looking through its text. One that does not fit is looked at again below.
    let event = BEGINNINGS.iter().find_map(|(beginning, event)| {
        let json = line.strip_prefix(beginning.as_bytes())?.trim_ascii_end().strip_suffix(b"}")?;
        Some(event(decoder.decode(json).ok()?))
    });
    if let Some(event) = event {
        return Ok(event);
    }
    let Ok(event) = serde_json::from_slice::<RawEvent<'_>>(line) else {
        // A server that fails after it began to answer sends its Status alone.
        return Err(serde_json::from_slice::<Status>(line).map_or_else(Error::SerdeError, |status| Error::Api(status.boxed())));
    };
    let json = event.object.get().as_bytes();
    let object = || decoder.decode(json).map_err(Error::SerdeError);
    Ok(match event.kind {
        "ADDED" => WatchEvent::Added(object()?),
        "MODIFIED" => WatchEvent::Modified(object()?),
        "DELETED" => WatchEvent::Deleted(object()?),
        "BOOKMARK" => WatchEvent::Bookmark(serde_json::from_slice::<Bookmark>(json).map_err(Error::SerdeError)?),
        "ERROR" => WatchEvent::Error(serde_json::from_slice::<Box<Status>>(json).map_err(Error::SerdeError)?),
        other => return Err(Error::ReadEvents(io::Error::other(format!("the server sent an event of the unknown type {other:?}")))),
    })
}

/// The body's lines without their ends. What follows the last one is an event that was cut off.
pub fn lines(body: Body) -> impl Stream<Item = Result<Bytes>> + Send {
    let state = (body.into_data_stream(), Chunks::default());
    futures::stream::try_unfold(state, |(mut body, mut chunks)| async move {
        loop {
            if let Some(line) = chunks.line() {
                return Ok(Some((line, (body, chunks))));
            }
            match body.next().await {
                Some(Ok(chunk)) => chunks.push(chunk),
                None => return Ok(None),
                Some(Err(error)) if is_cut_off(&error) => return Ok(None),
                Some(Err(error)) => return Err(Error::ReadEvents(io::Error::other(error))),
            }
        }
    })
}

/// Chunks mostly hold whole events, which are then taken without a copy.
#[derive(Default)]
struct Chunks {
    /// The beginning of a line whose end has not come.
    begun: BytesMut,
    chunk: Bytes,
}

impl Chunks {
    fn push(&mut self, chunk: Bytes) {
        self.chunk = chunk;
    }

    fn line(&mut self) -> Option<Bytes> {
        loop {
            let Some(end) = memchr::memchr(b'\n', &self.chunk) else {
                self.begun.extend_from_slice(&self.chunk);
                self.chunk.clear();
                return None;
            };
            let rest = self.chunk.split_to(end);
            self.chunk.advance(1);
            let line = if self.begun.is_empty() {
                rest
            } else {
                self.begun.extend_from_slice(&rest);
                self.begun.split().freeze()
            };
            if !line.is_empty() {
                return Some(line);
            }
        }
    }
}

fn is_cut_off(error: &kube::Error) -> bool {
    let mut cause = error.source();
    while let Some(error) = cause {
        if error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::UnexpectedEof)
            || error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_incomplete_message)
        {
            return true;
        }
        cause = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pods() -> Shared {
        Shared::of(crate::erased::Decoder::of::<api::core::v1::Pod>(), "events")
    }

    fn check(chunks: &[&'static str], expected: &[&str]) {
        let (mut state, mut lines) = (Chunks::default(), Vec::new());
        for chunk in chunks {
            state.push(Bytes::from_static(chunk.as_bytes()));
            while let Some(line) = state.line() {
                lines.push(String::from_utf8(line.to_vec()).expect("text"));
            }
        }
        assert_eq!(lines, expected, "{chunks:?}");
    }

    #[test]
    fn lines_are_whole_however_they_come() {
        check(&["a\nb\n"], &["a", "b"]);
        check(&["a", "b\nc", "", "d\n", "cut"], &["ab", "cd"]);
        check(&["\n\na\n\n"], &["a"]);
    }

    #[test]
    fn events_are_read_however_they_are_written() {
        let check = |line: &str| {
            let event = parse(line.as_bytes(), &pods()).expect("an event");
            assert!(matches!(event, WatchEvent::Deleted(pod) if pod.meta().name.as_deref() == Some("a")), "{line}");
        };
        check(r#"{"type":"DELETED","object":{"metadata":{"name":"a"}}}"#);
        check(r#"{"type":"DELETED","object":{"metadata":{"name":"a"}},"more":{}}"#);
        check(r#"{ "object": {"metadata":{"name":"a"}}, "type": "DELETED" }"#);
    }

    #[test]
    fn a_status_alone_is_an_error() {
        let line = br#"{"kind":"Status","apiVersion":"v1","status":"Failure","message":"gone","reason":"Expired","code":410}"#;
        let error = parse(line, &pods()).expect_err("an error");
        assert!(matches!(error, Error::Api(status) if status.code == 410));
    }

    #[tokio::test]
    async fn a_burst_keeps_its_order_up_to_what_is_wrong() {
        let names: Vec<String> = (0..BATCH * 5 + 3).map(|at| at.to_string()).collect();
        let line = |name: &String| format!("{{\"type\":\"ADDED\",\"object\":{{\"metadata\":{{\"name\":\"{name}\"}}}}}}\n");
        let body: String = names.iter().map(line).chain(["nonsense\n".to_owned()]).collect();
        let mut events: Vec<_> = read(Body::from(body.into_bytes()), pods()).collect().await;
        assert!(events.pop().is_some_and(|last| last.is_err()));
        let name = |event| if let Ok(WatchEvent::<AnyArc>::Added(pod)) = event { pod.meta().name.clone() } else { None };
        assert_eq!(events.into_iter().filter_map(name).collect::<Vec<_>>(), names);
    }
}
