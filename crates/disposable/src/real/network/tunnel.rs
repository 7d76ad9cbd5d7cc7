//! A TUN device: this process reads the IP packets that are routed to it, and writes packets that arrive from it.

#![allow(unsafe_code, reason = "TUNSETIFF, AsyncFd")]

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub const DEVICE: &str = "/dev/net/tun";
pub const INTERFACE: &str = "uplink";

/// Creates the interface in this thread's network namespace.
pub fn open() -> io::Result<File> {
    let file = File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(DEVICE)?;
    // SAFETY: ifreq is plain data, for which all zeroes are valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_name.iter_mut().zip(INTERFACE.bytes()).for_each(|(slot, byte)| *slot = libc::c_char::from_ne_bytes([byte]));
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: TUNSETIFF reads and writes one ifreq.
    if unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) } < 0 { Err(io::Error::last_os_error()) } else { Ok(file) }
}

pub struct Tunnel(AsyncFd<File>);

impl Tunnel {
    pub fn new(file: File) -> io::Result<Self> {
        // SAFETY: the file owns its descriptor, and is never replaced.
        Ok(Self(unsafe { AsyncFd::register_with_interest(file, Interest::READABLE) }?))
    }

    pub async fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.async_io(Interest::READABLE, |mut file| file.read(buffer)).await
    }

    /// A failure is packet loss.
    pub fn send(&self, packet: &[u8]) {
        _ = self.0.get_ref().write_all(packet);
    }
}
