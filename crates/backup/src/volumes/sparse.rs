//! Reads a file without its holes, as a GNU sparse entry. The `tar` crate's own writer corrupts the archive if the file shrinks meanwhile.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

use crate::format::TAR_BLOCK;

/// The map is in memory when it is written and when it is read.
const MAX_EXTENTS: usize = 1 << 21;

/// Yields exactly the announced bytes, even if the file grows, shrinks or cannot be read.
pub(super) struct Content {
    file: File,
    length: u64,
    extents: VecDeque<Range<u64>>,
    failure: Option<io::Error>,
}

impl Content {
    pub fn of(file: File, length: u64) -> io::Result<Self> {
        let (mut extents, mut position) = (VecDeque::new(), 0);
        while position < length {
            let (start, end) = match seek(&file, SeekFrom::Data(position)) {
                Ok(start) if start < length => (start.max(position), seek(&file, SeekFrom::Hole(start)).unwrap_or(start)),
                Ok(_) | Err(Errno::NXIO) => break,
                // The file system does not report holes.
                Err(_) => (position, length),
            };
            if extents.len() == MAX_EXTENTS {
                return Err(io::Error::other(format!("the file has more than {MAX_EXTENTS} holes")));
            }
            position = end.max(start + 1).next_multiple_of(TAR_BLOCK).min(length);
            extents.push_back(start - start % TAR_BLOCK..position);
        }
        Ok(Self { file, length, extents, failure: None })
    }

    /// Completes `header`, and returns the part of the map that goes between it and the data.
    pub fn describe(&self, header: &mut Header) -> Vec<u8> {
        let stored = self.extents.iter().map(|extent| extent.end - extent.start).sum();
        header.set_size(stored);
        let Some(gnu) = header.as_gnu_mut().filter(|_| stored < self.length) else { return Vec::new() };
        let mut extents = self.extents.iter().cloned().chain(std::iter::once(self.length..self.length)).peekable();
        let mut fill = |slots: &mut [GnuSparseHeader]| {
            for (slot, extent) in slots.iter_mut().zip(&mut extents) {
                slot.set_offset(extent.start);
                slot.set_length(extent.end - extent.start);
            }
            extents.peek().is_some()
        };
        let (mut has_more, mut map) = (fill(&mut gnu.sparse), Vec::new());
        gnu.set_is_extended(has_more);
        gnu.set_real_size(self.length);
        header.set_entry_type(EntryType::GNUSparse);
        while has_more {
            let mut block = GnuExtSparseHeader::new();
            has_more = fill(block.sparse_mut());
            block.set_is_extended(has_more);
            map.extend_from_slice(block.as_bytes());
        }
        map
    }

    /// The read error from which on zeros were stored.
    pub fn finish(self) -> io::Result<()> {
        self.failure.map_or(Ok(()), Err)
    }
}

impl Read for Content {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(extent) = self.extents.front_mut() else { return Ok(0) };
        let wanted = (extent.end - extent.start).min(buffer.len() as u64) as usize;
        let read = if self.failure.is_none() { self.file.read_at(&mut buffer[..wanted], extent.start) } else { Ok(0) };
        let bytes = match read {
            Ok(bytes @ 1..) => bytes,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Err(error),
            ended => {
                self.failure = self.failure.take().or(ended.err());
                buffer[..wanted].fill(0);
                wanted
            }
        };
        extent.start += bytes as u64;
        if extent.is_empty() {
            self.extents.pop_front();
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_shrinks_keeps_its_announced_length() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"abcd", 0).unwrap();
        let content = Content::of(file.try_clone().unwrap(), 4).unwrap();
        file.set_len(2).unwrap();
        assert_eq!(io::read_to_string(content).unwrap(), "ab\0\0");
    }
}
