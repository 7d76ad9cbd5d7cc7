//! What a start has to tell the person who typed `oxikube up`: the cluster's process runs in the background, so it leaves the words in a file, and `up` and `status`
//! show them.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

use crate::layout::Layout;

/// Begins a start without notes.
pub fn clear(layout: &Layout) {
    if let Err(error) = std::fs::remove_file(layout.notes_file())
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "cannot remove old startup notes");
    }
}

/// Adds a note, also to the log.
pub fn tell(layout: &Layout, text: &str) {
    tracing::warn!("{text}");
    let file = std::fs::OpenOptions::new().create(true).append(true).mode(0o600).open(layout.notes_file());
    if let Err(error) = file.and_then(|mut file| writeln!(file, "{text}")) {
        tracing::warn!(%error, "cannot write a startup note");
    }
}

/// The notes of the last start.
pub fn read(layout: &Layout) -> Vec<String> {
    std::fs::read_to_string(layout.notes_file()).unwrap_or_default().lines().map(str::to_owned).collect()
}
