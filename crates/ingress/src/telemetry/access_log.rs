//! The access log, in ingress-nginx's default format. A slow disk drops lines instead of delaying requests.

use std::fmt::{self, Display};
use std::fs::File;
use std::io::{self, Write};
use std::net::IpAddr;
use std::sync::mpsc::{SyncSender, sync_channel};

use http::header::{REFERER, USER_AGENT};
use http::{HeaderMap, HeaderValue, Request};
use prometheus_client::metrics::counter::Counter;

use super::RequestRecord;
use crate::headers;
use crate::routes::Backend;

const QUEUE: usize = 4096;
const MAX_FIELD: usize = 2048;

#[derive(Clone)]
pub struct AccessLog {
    lines: SyncSender<String>,
    pub dropped: Counter,
}

pub struct Entry {
    log: AccessLog,
    client: IpAddr,
    user: String,
    request: String,
    referer: Option<HeaderValue>,
    agent: Option<HeaderValue>,
    id: Option<HeaderValue>,
}

impl AccessLog {
    /// The writer ends with the last clone.
    pub fn start(mut file: File) -> io::Result<Self> {
        let ((lines, queue), dropped) = (sync_channel(QUEUE), Counter::default());
        let log = Self { lines, dropped: dropped.clone() };
        std::thread::Builder::new().name("ingress-log".into()).spawn(move || {
            while let Ok(first) = queue.recv() {
                let batch: Vec<String> = std::iter::once(first).chain(queue.try_iter().take(QUEUE)).collect();
                if let Err(error) = file.write_all(batch.concat().as_bytes())
                    && dropped.inc_by(batch.len() as u64) == 0
                {
                    tracing::warn!(%error, "cannot write the ingress access log");
                }
            }
        })?;
        Ok(log)
    }

    pub fn entry<B>(&self, client: IpAddr, request: &Request<B>) -> Box<Entry> {
        let (headers, target) = (request.headers(), request.uri().path_and_query().map_or("/", |target| target.as_str()));
        Box::new(Entry {
            log: self.clone(),
            client,
            user: headers::basic_credentials(headers).unwrap_or_default().0,
            request: format!("{} {target} {:?}", request.method(), request.version()),
            referer: headers.get(REFERER).cloned(),
            agent: headers.get(USER_AGENT).cloned(),
            id: None,
        })
    }
}

impl Entry {
    pub fn identify(&mut self, client: IpAddr, headers: &HeaderMap) {
        (self.client, self.id) = (client, headers.get("x-request-id").cloned());
    }

    pub(super) fn write(&self, record: &RequestRecord) {
        let (RequestRecord { status, sent, .. }, client) = (record, self.client);
        let [referer, agent, id] =
            [&self.referer, &self.agent, &self.id].map(|value| value.as_ref().map_or(&[][..], HeaderValue::as_bytes));
        let [request, referer, agent] = [self.request.as_bytes(), referer, agent].map(|text| Field { text, is_quoted: true });
        let [user, id] = [self.user.as_bytes(), id].map(|text| Field { text, is_quoted: false });
        let backends = record.route.as_ref().map(|route| route.backends(record.share)).unwrap_or_default();
        let [backend, canary] = backends.map(|backend| backend.map(Backend::to_string).unwrap_or_default());
        let upstream = record.upstream.map(|(pod, status, time)| format!("{pod} {sent} {:.3} {}", time.as_secs_f64(), status.as_u16()));
        let line = format!(
            "{client} - {user} [{}] \"{request}\" {status} {sent} \"{referer}\" \"{agent}\" {} {:.3} [{backend}] [{canary}] {} {id}\n",
            base::clock::now().strftime("%d/%b/%Y:%H:%M:%S +0000"),
            record.body.received(),
            record.started.elapsed().as_secs_f64(),
            upstream.as_deref().unwrap_or("- - - -"),
        );
        if self.log.lines.try_send(line).is_err() {
            self.log.dropped.inc();
        }
    }
}

/// A client's text, escaped so that it cannot forge fields or lines.
struct Field<'a> {
    text: &'a [u8],
    is_quoted: bool,
}

impl Display for Field<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.text.is_empty() {
            return out.write_str("-");
        }
        self.text.iter().take(MAX_FIELD).try_for_each(|&byte| {
            let is_safe = (byte.is_ascii_graphic() && byte != b'"' && byte != b'\\') || (byte == b' ' && self.is_quoted);
            if is_safe { char::from(byte).fmt(out) } else { write!(out, "\\x{byte:02X}") }
        })
    }
}
