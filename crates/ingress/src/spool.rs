//! Holds request bodies until they are complete: in memory, then in unnamed files, within limits that all requests of a node share.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};

/// Not counted against `MEMORY`, so that large uploads cannot starve small ones. nginx's `client_body_buffer_size`.
const SMALL_BODY: usize = 16 << 10;
const MEMORY_PER_BODY: usize = 1 << 20;
const MEMORY: u64 = 32 << 20;
const DISK: u64 = 16 << 30;
/// Beyond this much, files must leave `MIN_FREE_PERCENT`.
const SMALL_DISK_USE: u64 = 256 << 20;
/// By default the kubelet evicts pods below 15%.
const MIN_FREE_PERCENT: u64 = 16;
const READ_SIZE: u64 = 128 << 10;

struct Quota {
    used: AtomicU64,
    limit: u64,
}

/// A part of a quota, returned on drop.
struct Reservation {
    quota: Arc<Quota>,
    amount: u64,
}

impl Reservation {
    fn new(quota: &Arc<Quota>) -> Self {
        Self { quota: quota.clone(), amount: 0 }
    }

    fn grow_to(&mut self, amount: u64) -> io::Result<()> {
        let more = amount.saturating_sub(self.amount);
        if self.quota.used.fetch_add(more, Ordering::Relaxed) + more > self.quota.limit {
            self.quota.used.fetch_sub(more, Ordering::Relaxed);
            return Err(ErrorKind::QuotaExceeded.into());
        }
        self.amount += more;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.quota.used.fetch_sub(self.amount, Ordering::Relaxed);
    }
}

#[derive(Clone)]
pub struct Space {
    directory: PathBuf,
    memory: Arc<Quota>,
    disk: Arc<Quota>,
    files: Arc<Quota>,
}

impl Space {
    pub fn new(directory: PathBuf) -> Self {
        Self::with_limits(directory, [MEMORY, DISK, connections::Budget::of_process().ingress_clients as u64 / 4])
    }

    fn with_limits(directory: PathBuf, limits: [u64; 3]) -> Self {
        let [memory, disk, files] = limits.map(|limit| Arc::new(Quota { used: AtomicU64::new(0), limit }));
        Self { directory, memory, disk, files }
    }

    pub fn spool(&self) -> Spool {
        let [memory, disk, files] = [&self.memory, &self.disk, &self.files].map(Reservation::new);
        Spool { file: None, written: 0, tail: Vec::new(), memory, disk, files }
    }
}

/// The first `written` bytes of `file`, followed by `tail`.
pub struct Spool {
    file: Option<Arc<File>>,
    written: u64,
    tail: Vec<u8>,
    memory: Reservation,
    disk: Reservation,
    files: Reservation,
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

impl Spool {
    pub fn size(&self) -> u64 {
        self.written + self.tail.len() as u64
    }

    /// After an error `data` is still held, but nothing more may be added.
    pub async fn push(&mut self, data: &[u8], space: &Space) -> io::Result<()> {
        self.tail.extend_from_slice(data);
        let length = self.tail.len();
        if length <= SMALL_BODY || (length <= MEMORY_PER_BODY && self.memory.grow_to(self.tail.capacity() as u64).is_ok()) {
            return Ok(());
        }
        self.files.grow_to(1)?;
        self.disk.grow_to(self.size())?;
        let directory = space.directory.clone();
        let file = match &self.file {
            Some(file) => file.clone(),
            None => self.file.insert(Arc::new(blocking(move || tempfile::tempfile_in(directory)).await?)).clone(),
        };
        let tail = Bytes::from(std::mem::take(&mut self.tail));
        let (data, offset, is_large) = (tail.clone(), self.written, space.disk.used.load(Ordering::Relaxed) > SMALL_DISK_USE);
        let write = move || {
            let disk = rustix::fs::fstatvfs(&*file)?;
            if is_large && disk.f_bavail < disk.f_blocks / 100 * MIN_FREE_PERCENT {
                return Err(ErrorKind::StorageFull.into());
            }
            file.write_all_at(&data, offset)
        };
        blocking(write).await.inspect_err(|_| self.tail = tail.into())?;
        self.written += length as u64;
        self.memory = Reservation::new(&space.memory);
        Ok(())
    }

    pub fn into_stream(self) -> BoxStream<'static, io::Result<Bytes>> {
        let next = |(spool, offset): (Self, u64)| async move {
            let data = Bytes::from(spool.read(offset).await?);
            let end = offset + data.len() as u64;
            Ok((end > offset).then_some((data, (spool, end))))
        };
        stream::try_unfold((self, 0), next).boxed()
    }

    async fn read(&self, offset: u64) -> io::Result<Vec<u8>> {
        let Some(file) = self.file.clone().filter(|_| offset < self.written) else {
            let rest = &self.tail[(offset - self.written) as usize..];
            return Ok(rest[..rest.len().min(READ_SIZE as usize)].to_vec());
        };
        let mut data = vec![0; READ_SIZE.min(self.written - offset) as usize];
        blocking(move || file.read_exact_at(&mut data, offset).map(|()| data)).await
    }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;

    use super::*;

    #[tokio::test]
    async fn limits_hold_and_lose_no_data() {
        let directory = tempfile::tempdir().unwrap();
        let data: Vec<u8> = (0..300_000u32).map(|at| (at % 251) as u8).collect();
        for (path, limits, held) in [
            ("", [1 << 20, 0, 0], 300_000),
            ("", [50_000, 1 << 20, 1], 300_000),
            ("", [0, 100_000, 1], 120_000),
            ("", [0, 1 << 20, 0], 20_000),
            ("missing", [0, 1 << 20, 1], 20_000),
        ] {
            let space = Space::with_limits(directory.path().join(path), limits);
            let mut spool = space.spool();
            for chunk in data.chunks(10_000) {
                if spool.push(chunk, &space).await.is_err() {
                    break;
                }
            }
            assert_eq!(directory.path().read_dir().unwrap().count(), 0, "a crash would leave a file");
            assert!(spool.into_stream().try_collect::<Vec<_>>().await.unwrap().concat() == data[..held], "{limits:?}");
            assert_eq!([space.memory, space.disk, space.files].map(|quota| quota.used.load(Ordering::Relaxed)), [0; 3]);
        }
    }
}
