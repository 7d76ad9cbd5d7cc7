//! Recognizes a manifest that is incomplete. YAML that is cut at almost any line still parses, and applying it would remove the rest.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Incomplete {
    #[error("not applied while process {0} has it open for writing")]
    BeingWritten(u32),
    #[error("not applied, because it looks truncated: it is the start of its previous version. If that is intended, append a comment line")]
    Truncated,
}

/// Whether `current` is `previous` with more than comments cut off. A power cut can also leave zeros at the end.
pub fn is_truncated(current: &[u8], previous: &[u8]) -> bool {
    let written = current.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let has_content = |line: &[u8]| !matches!(line.trim_ascii(), [] | [b'#', ..] | b"---" | b"...");
    previous.strip_prefix(&current[..written]).is_some_and(|rest| rest.split(|byte| *byte == b'\n').any(has_content))
}

/// A process on this host that has the file open for writing.
pub fn writer(path: &Path) -> Option<u32> {
    let identity = |path: &Path| path.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
    let (file, wanted) = (path.canonicalize().ok()?, identity(path)?);
    let writes = |descriptor: fs::DirEntry| {
        // The name comes first: `stat` blocks on a file whose server is away. The link's mode is the descriptor's access mode.
        fs::read_link(descriptor.path()).is_ok_and(|target| target.file_name() == file.file_name())
            && descriptor.metadata().is_ok_and(|link| link.mode() & 0o200 != 0)
            && identity(&descriptor.path()) == Some(wanted)
    };
    let mut processes = fs::read_dir("/proc").ok()?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    processes.find(|pid| fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten().any(writes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cut_is_recognized_and_no_edit_is() {
        let (whole, previous) = ("a: 1\n---\nb: 22", b"a: 1\n---\nb: 22\n---\n# end\n");
        assert!((0..whole.len()).all(|at| is_truncated(&previous[..at], previous)) && is_truncated(b"a: 1\n\0\0", previous));
        assert!([whole, "a: 1\n# b is removed\n", "a: 2\n", "b: 22\n"].iter().all(|edit| !is_truncated(edit.as_bytes(), previous)));
    }

    #[test]
    fn a_writer_is_found_and_a_reader_is_not() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(writer(file.path()).is_some());
        let binary = std::env::current_exe().unwrap();
        let _reader = fs::File::open(&binary).unwrap();
        assert_eq!(writer(&binary), None);
    }
}
