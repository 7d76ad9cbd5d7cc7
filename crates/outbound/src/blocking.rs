//! The client for synchronous code. It has a runtime of its own, so it works whether or not the calling thread belongs to one.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::runtime::{self, Runtime};

use crate::{Cause, Client, Error};

/// A request gets extra time to upload its body at this rate, in bytes per second.
const SLOWEST_UPLOAD: u64 = 16 << 10;

pub struct Blocking {
    client: Client,
    driver: Arc<Driver>,
}

impl Blocking {
    pub fn new(client: Client) -> io::Result<Self> {
        let runtime = runtime::Builder::new_multi_thread().worker_threads(1).thread_name("http-client").enable_all().build()?;
        Ok(Self { client, driver: Arc::new(Driver(Some(runtime))) })
    }

    /// The client's timeout applies to the response's headers, and then to each read of its body.
    pub fn send(&self, request: Request<Bytes>) -> Result<Response<BodyReader>, Error> {
        let timeout = self.client.timeout;
        let upload = Duration::from_secs(request.body().len() as u64 / SLOWEST_UPLOAD);
        let response = self.driver.block_on(self.client.with_timeout(timeout.saturating_add(upload)).send(request))?;
        Ok(response.map(|body| BodyReader { body, unread: Bytes::new(), timeout, driver: self.driver.clone() }))
    }
}

pub struct BodyReader {
    body: Incoming,
    unread: Bytes,
    timeout: Duration,
    driver: Arc<Driver>,
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(frame) = self.driver.block_on(async { tokio::time::timeout(self.timeout, self.body.frame()).await })? else { break };
            self.unread = frame.map_err(|error| io::Error::other(Cause::of(&error)))?.into_data().unwrap_or_default();
        }
        (&mut self.unread).reader().read(buffer)
    }
}

/// Tokio's own `block_on` and `drop` panic on a thread of another runtime.
struct Driver(Option<Runtime>);

impl Driver {
    fn block_on<F: Future>(&self, future: F) -> F::Output {
        let _context = self.0.as_ref().map(Runtime::enter);
        // The calling task's budget is not refilled while it blocks.
        futures::executor::block_on(tokio::task::unconstrained(future))
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
