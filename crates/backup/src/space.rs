//! Stops a backup or a restore before it takes the disk space that the node needs.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use trash::{Amount, Space};

use crate::{Error, Result};

const CHECK_EVERY_BYTES: u64 = 1 << 20;

/// Fails unless `reserve` is still available after `bytes` are written to `path`.
pub fn require_space(path: &Path, bytes: u64, reserve: Amount) -> Result<()> {
    let space = Space::of(path)?;
    if !space.has(Amount { bytes: bytes.saturating_add(reserve.bytes), inodes: 0 }) {
        return Err(Error::NoSpace { path: path.to_owned(), needed: bytes, available: space.available.bytes, reserve: reserve.bytes });
    }
    if space.has(reserve) { Ok(()) } else { Err(Error::NoInodes(path.to_owned())) }
}

/// Checks as it writes: the compressed size is not known beforehand, and pods fill the same disk meanwhile.
pub(crate) struct Guarded<'a> {
    file: &'a File,
    path: &'a Path,
    reserve: Amount,
    /// Bytes until the next check.
    allowance: u64,
    /// Kept here, because the writers above wrap their errors.
    pub refusal: Option<Error>,
}

impl<'a> Guarded<'a> {
    pub fn new(file: &'a File, path: &'a Path, reserve: Amount) -> Self {
        Self { file, path, reserve, allowance: 0, refusal: None }
    }
}

impl Write for Guarded<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.allowance < bytes.len() as u64 {
            if let Err(refusal) = require_space(self.path, CHECK_EVERY_BYTES, self.reserve) {
                self.refusal = Some(refusal);
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.allowance = CHECK_EVERY_BYTES;
        }
        self.file.write(bytes).inspect(|written| self.allowance = self.allowance.saturating_sub(*written as u64))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
