//! The kernel's watchdog device (Documentation/watchdog/watchdog-api.rst), or a datagram socket on which an external one listens.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use super::{Millis, WATCHDOG_TIMEOUT};

const WDIOC_GETSUPPORT: u32 = 0x8028_5700;
const WDIOC_SETTIMEOUT: u32 = 0xc004_5706;
const WDIOC_GETTIMEOUT: u32 = 0x8004_5707;
const WDIOF_MAGICCLOSE: u32 = 0x0100;
const WDIOF_ALARMONLY: u32 = 0x0400;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("not a watchdog")]
    NotAWatchdog,
    #[error("it cannot be stopped (nowayout), so a restart of oxikube would reset the host")]
    NoWayOut,
    #[error("it would not reset the host after a crash of oxikube")]
    NoReset,
    #[error("its timeout is shorter than {} s", WATCHDOG_TIMEOUT / 1000)]
    TooShort,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Armed. Dropping it without [`Self::disarm`] resets the host.
pub struct Watchdog {
    file: File,
    pub timeout: Millis,
}

impl Watchdog {
    pub fn arm(path: &Path) -> Result<Self, Error> {
        let metadata = fs::metadata(path)?;
        if metadata.file_type().is_socket() {
            let socket = UnixDatagram::unbound()?;
            socket.connect(path)?;
            socket.set_nonblocking(true)?;
            let watchdog = Self { file: OwnedFd::from(socket).into(), timeout: WATCHDOG_TIMEOUT };
            watchdog.feed()?;
            return Ok(watchdog);
        }
        // Opening it arms it, so this has to be known before.
        if fs::read_to_string(sysfs(&metadata).ok_or(Error::NotAWatchdog)?.join("nowayout")).is_ok_and(|value| value.trim() == "1") {
            return Err(Error::NoWayOut);
        }
        let mut watchdog = Self { file: File::options().write(true).open(path)?, timeout: 0 };
        match watchdog.configure() {
            Ok(()) => Ok(watchdog),
            Err(error) => watchdog.disarm().map_err(Error::from).and(Err(error)),
        }
    }

    fn configure(&mut self) -> Result<(), Error> {
        if self.control(WDIOC_GETSUPPORT, 0)? & (WDIOF_MAGICCLOSE | WDIOF_ALARMONLY) != WDIOF_MAGICCLOSE {
            return Err(Error::NoReset);
        }
        // Hardware may round the timeout, or have a fixed one.
        let seconds = self.control(WDIOC_SETTIMEOUT, (WATCHDOG_TIMEOUT / 1000) as u32).or_else(|_| self.control(WDIOC_GETTIMEOUT, 0))?;
        self.timeout = Millis::from(seconds) * 1000;
        if self.timeout < WATCHDOG_TIMEOUT { Err(Error::TooShort) } else { Ok(()) }
    }

    /// Returns the first word of the result.
    #[allow(unsafe_code)]
    fn control(&self, request: u32, argument: u32) -> io::Result<u32> {
        let mut buffer = [argument; 10];
        // SAFETY: the descriptor is open, and the buffer has the size of `struct watchdog_info`, the largest argument of these requests.
        let result = unsafe { libc::ioctl(self.file.as_raw_fd(), request as _, buffer.as_mut_ptr()) };
        if result < 0 { Err(io::Error::last_os_error()) } else { Ok(buffer[0]) }
    }

    pub fn feed(&self) -> io::Result<()> {
        (&self.file).write_all(b".")
    }

    pub fn disarm(self) -> io::Result<()> {
        (&self.file).write_all(b"V")
    }
}

/// `None` unless the file is a watchdog device.
fn sysfs(metadata: &fs::Metadata) -> Option<PathBuf> {
    let directory = match (rustix::fs::major(metadata.rdev()), rustix::fs::minor(metadata.rdev())) {
        _ if !metadata.file_type().is_char_device() => return None,
        // /dev/watchdog is an alias of the first one.
        (10, 130) => PathBuf::from("/sys/class/watchdog/watchdog0"),
        (major, minor) => format!("/sys/dev/char/{major}:{minor}").into(),
    };
    fs::read_link(directory.join("subsystem")).ok()?.ends_with("watchdog").then_some(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ordinary_file_is_refused_and_left_alone() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(matches!(Watchdog::arm(file.path()), Err(Error::NotAWatchdog)));
        assert!(fs::read(file.path()).unwrap().is_empty());
    }
}
