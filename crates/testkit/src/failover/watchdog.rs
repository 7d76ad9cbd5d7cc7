//! A watchdog for a test host, which must never open the machine's own.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;

const TIMEOUT: Duration = Duration::from_secs(6);

pub struct Watchdog {
    has_fired: Arc<AtomicBool>,
}

impl Watchdog {
    pub fn listen(path: &Path) -> Result<Self> {
        let (socket, has_fired) = (UnixDatagram::bind(path)?, Arc::new(AtomicBool::new(false)));
        socket.set_read_timeout(Some(TIMEOUT))?;
        let flag = Arc::downgrade(&has_fired);
        std::thread::spawn(move || {
            let (mut byte, mut is_armed) = ([0], false);
            while let (received, Some(flag)) = (socket.recv(&mut byte), flag.upgrade()) {
                match received {
                    Ok(_) => is_armed = byte != *b"V",
                    Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                    Err(_) => _ = flag.fetch_or(std::mem::take(&mut is_armed), Ordering::Relaxed),
                }
            }
        });
        Ok(Self { has_fired })
    }

    /// Whether it has expired since the last call.
    pub fn take_fired(&self) -> bool {
        self.has_fired.swap(false, Ordering::Relaxed)
    }
}
