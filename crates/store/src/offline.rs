//! Snapshots of a stopped datastore. Replays the log and writes a checkpoint, as a start would, but serves nothing and expires no lease.

use std::path::Path;
use std::sync::Arc;

use crate::checkpointer::Checkpointer;
use crate::directory::{self, Contents};
use crate::disk::{Files, Folder, Lock};
use crate::export::SnapshotReader;
use crate::kv::KvError;
use crate::options::EngineOptions;
use crate::raft::{self, MemberOptions};
use crate::recovery;

/// Reads the datastore in `dir`: a standalone one, or that of `member`. Fails while it is open elsewhere. Blocks.
pub fn snapshot_stopped(dir: &Path, member: Option<MemberOptions>) -> Result<SnapshotReader, KvError> {
    let empty = || KvError::Unavailable(format!("there is no data in {}", dir.display()));
    if directory::inspect(dir)? == Contents::Empty {
        return Err(empty());
    }
    let cannot = |error: std::io::Error| KvError::Unavailable(format!("the data directory {} cannot be used: {error}", dir.display()));
    let _lock = Lock::take(dir)?;
    let files: Arc<dyn Files> = Arc::new(Folder::open(dir).map_err(cannot)?);
    let log_files = Arc::new(Folder::open(&dir.join("wal")).map_err(cannot)?);
    let options = EngineOptions::under_cache().fitted_to(dir).map_err(cannot)?;
    let snapshot = |checkpointer: &mut Checkpointer| {
        checkpointer.save()?;
        checkpointer.checkpoint.view().map(SnapshotReader::saved).ok_or_else(empty)
    };
    match member {
        None => snapshot(&mut recovery::recover(files, log_files, &options)?.checkpointer),
        Some(member) => snapshot(&mut raft::recover_offline(files, log_files, &options, member)?.checkpointer.lock()),
    }
}
