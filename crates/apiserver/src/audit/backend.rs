//! A way that events go: to a file or a server, at once or some at a time.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use base::Boxed;
use base::clock;
use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::event::Event;
use super::file::LogFile;
use super::options::{Delivery, Mode};

/// Where events end.
pub trait Sink: Send + Sync {
    fn write(&self, events: Vec<Bytes>) -> Boxed<'_, Result<(), String>>;

    /// Whether nobody can tell there which events came together.
    fn is_stream(&self) -> bool {
        false
    }
}

/// So many bytes of what waits go into a stream at once, whatever the size of batches.
const GATHERED: usize = 64 * 1024;

/// How events are written there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Line,
    Text,
    Item,
}

pub struct Backend {
    name: &'static str,
    form: Form,
    delivery: Delivery,
    sink: Arc<dyn Sink>,
    lost: Counter,
    later: Option<mpsc::Sender<Later>>,
    /// Taken when the server starts.
    waiting: Mutex<Option<mpsc::Receiver<Later>>>,
}

enum Later {
    Event(Bytes),
    /// Answered when all before it is written.
    Flush(oneshot::Sender<()>),
}

impl Backend {
    pub fn new(name: &'static str, form: Form, delivery: Delivery, sink: Arc<dyn Sink>, lost: Counter) -> Self {
        let (later, waiting) = match delivery.mode {
            Mode::Batch => {
                let (sender, receiver) = mpsc::channel(delivery.buffer);
                (Some(sender), Some(receiver))
            }
            Mode::Blocking | Mode::BlockingStrict => (None, None),
        };
        Self { name, form, delivery, sink, lost, later, waiting: Mutex::new(waiting) }
    }

    /// Writes what is put off from now on.
    pub fn start(&self, tasks: &base::Tasks) {
        let Some(waiting) = self.waiting.lock().take() else { return };
        let writer = Writer {
            name: self.name,
            sink: self.sink.clone(),
            lost: self.lost.clone(),
            delivery: self.delivery.clone(),
            allowance: None,
            sent: Vec::new(),
            size: 0,
        };
        tasks.spawn("apiserver-audit", writer.run(waiting));
    }

    /// The event as it is written here; `None`: it is lost, which the log says.
    pub fn encode(&self, event: &Event<'_>) -> Option<Bytes> {
        let longest = self.delivery.longest.map(|(event, _)| event);
        let encoded = match self.form {
            Form::Line => event.line(longest),
            Form::Item => event.item(longest),
            Form::Text => Some(event.text()),
        };
        if encoded.is_none() {
            self.lost.inc();
            tracing::error!(backend = self.name, audit_id = event.id, "an audit event is too large even without its objects: it is lost");
        }
        encoded
    }

    /// Whether the request may go on.
    pub async fn take(&self, event: Bytes) -> bool {
        let Some(later) = &self.later else {
            let written = self.sink.write(vec![event]).await;
            if let Err(error) = &written {
                self.lost.inc();
                tracing::error!(backend = self.name, error, "cannot write an audit event");
            }
            return written.is_ok() || self.delivery.mode != Mode::BlockingStrict;
        };
        if later.try_send(Later::Event(event)).is_err() {
            self.lost.inc();
            tracing::error!(backend = self.name, "dropped an audit event: the buffer (--audit-{}-batch-buffer-size) is full", self.name);
        }
        true
    }

    /// Waits until all that was taken is written.
    pub async fn flush(&self) {
        let Some(later) = &self.later else { return };
        let (done, written) = oneshot::channel();
        if later.send(Later::Flush(done)).await.is_ok() {
            // An error means that the writer was stopped.
            _ = written.await;
        }
    }
}

/// Writes events some at a time.
struct Writer {
    name: &'static str,
    sink: Arc<dyn Sink>,
    lost: Counter,
    delivery: Delivery,
    /// Batches that may be sent now, and since when that is known.
    allowance: Option<(f64, Instant)>,
    sent: Vec<Bytes>,
    size: usize,
}

impl Writer {
    async fn run(mut self, mut waiting: mpsc::Receiver<Later>) {
        let mut first: Option<Instant> = None;
        loop {
            let until = first.filter(|_| !self.delivery.wait.is_zero()).map(|first| first + self.delivery.wait);
            let next = tokio::select! {
                next = waiting.recv() => next,
                () = sleep_until(until) => {
                    self.send().await;
                    first = None;
                    continue;
                }
            };
            match next {
                Some(Later::Event(event)) => {
                    if self.delivery.longest.is_some_and(|(_, longest)| self.size + event.len() > longest) {
                        self.send().await;
                    }
                    self.size += event.len();
                    self.sent.push(event);
                    let gathers = self.sink.is_stream() && !waiting.is_empty() && self.size < GATHERED;
                    if self.sent.len() >= self.delivery.batch && !gathers {
                        self.send().await;
                    }
                }
                Some(Later::Flush(done)) => {
                    self.send().await;
                    // Who asked may be gone.
                    _ = done.send(());
                }
                None => return self.send().await,
            }
            first = if self.sent.is_empty() { None } else { first.or_else(|| Some(clock::monotonic())) };
        }
    }

    async fn send(&mut self) {
        self.size = 0;
        let batch = std::mem::take(&mut self.sent);
        if batch.is_empty() {
            return;
        }
        self.throttle().await;
        let count = batch.len();
        if let Err(error) = self.sink.write(batch).await {
            self.lost.inc_by(count as u64);
            tracing::error!(backend = self.name, error, count, "audit events are lost");
        }
    }

    /// Waits until one more batch may be sent.
    async fn throttle(&mut self) {
        let Some((per_second, burst)) = self.delivery.throttle else { return };
        let now = clock::monotonic();
        let (left, since) = self.allowance.unwrap_or((f64::from(burst), now));
        let mut left = (left + now.duration_since(since).as_secs_f64() * per_second).min(f64::from(burst));
        if left < 1.0 {
            tokio::time::sleep(Duration::from_secs_f64((1.0 - left) / per_second)).await;
            left = 1.0;
        }
        self.allowance = Some((left - 1.0, clock::monotonic()));
    }
}

async fn sleep_until(until: Option<Instant>) {
    match until {
        Some(until) => tokio::time::sleep_until(until).await,
        None => std::future::pending().await,
    }
}

/// A file, or the standard output. Either may hang, so it is written on a thread that serves no requests.
pub struct Stream(pub Option<Arc<LogFile>>);

impl Sink for Stream {
    fn write(&self, events: Vec<Bytes>) -> Boxed<'_, Result<(), String>> {
        Box::pin(async move {
            let file = self.0.clone();
            let written = tokio::task::spawn_blocking(move || {
                let Some(file) = file else {
                    let mut out = std::io::stdout().lock();
                    return out.write_all(&events.concat()).and_then(|()| out.flush());
                };
                file.write(&events.concat())
            });
            written.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
        })
    }

    fn is_stream(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Seen(Mutex<Vec<usize>>);

    impl Sink for Seen {
        fn write(&self, events: Vec<Bytes>) -> Boxed<'_, Result<(), String>> {
            Box::pin(async move {
                self.0.lock().push(events.len());
                if events[0] == "bad" { Err("no".into()) } else { Ok(()) }
            })
        }
    }

    fn delivery(mode: Mode) -> Delivery {
        Delivery { mode, buffer: 5, batch: 3, wait: Duration::from_secs(30), throttle: Some((1.0, 2)), longest: None }
    }

    #[tokio::test(start_paused = true)]
    async fn batches_are_full_or_old() {
        let (tasks, seen) = (base::Tasks::new(), Arc::new(Seen::default()));
        let backend = Backend::new("log", Form::Line, delivery(Mode::Batch), seen.clone(), Counter::default());
        for _ in 0..7 {
            assert!(backend.take("a".into()).await, "what finds no place is lost, the request goes on");
        }
        backend.start(&tasks);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(*seen.0.lock(), [3]);
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert_eq!(*seen.0.lock(), [3, 2]);
        let began = clock::monotonic();
        for _ in 0..3 {
            backend.take("a".into()).await;
            backend.flush().await;
        }
        assert_eq!(*seen.0.lock(), [3, 2, 1, 1, 1]);
        assert_eq!(began.elapsed().as_secs(), 1, "two at once, the third after a second");
        tasks.stop();
    }

    #[tokio::test]
    async fn only_strict_outlets_hold_requests_up() {
        for (mode, expected) in [(Mode::Blocking, true), (Mode::BlockingStrict, false)] {
            let backend = Backend::new("log", Form::Line, delivery(mode), Arc::new(Seen::default()), Counter::default());
            assert_eq!((backend.take("good".into()).await, backend.take("bad".into()).await), (true, expected));
        }
    }
}
