//! Reads the volumes of an archive, and optionally extracts them.

use std::fs::DirBuilder;
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use rustix::fs::XattrFlags;

use super::{REPORT_KEY, VolumeReport, is_reserved, xattrs};
use crate::format::VOLUMES;
use crate::{AtPath, Result, Scratch};

const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";

pub(crate) struct Extractor<'a> {
    scratch: Option<&'a Scratch>,
    report: VolumeReport,
    bytes: u64,
    /// Set last, or the files extracted into these directories would inherit them.
    default_acls: Vec<(PathBuf, Vec<u8>)>,
}

impl<'a> Extractor<'a> {
    pub fn new(scratch: Option<&'a Scratch>) -> Self {
        Self { scratch, report: VolumeReport::default(), bytes: 0, default_acls: Vec::new() }
    }

    /// `name` has only normal components, and starts with `volumes`.
    pub fn entry(&mut self, mut entry: tar::Entry<'_, impl Read>, name: &Path) -> Result<()> {
        // Earlier releases saved these too.
        if name.iter().nth(1).is_some_and(is_reserved) {
            return Ok(());
        }
        let (kind, bytes) = (entry.header().entry_type(), entry.header().entry_size().at(name)?);
        self.report.count += usize::from(kind.is_dir() && name.iter().count() == 2);
        self.bytes = self.bytes.saturating_add(bytes);
        let mut attributes = Vec::new();
        for record in entry.pax_extensions().at(name)?.into_iter().flatten().flatten() {
            if name != Path::new(VOLUMES) {
                attributes.extend(xattrs::decode(record.key_bytes(), record.value_bytes()));
            } else if record.key() == Ok(REPORT_KEY) {
                let saved: VolumeReport = serde_json::from_slice(record.value_bytes()).unwrap_or_default();
                self.report.changed_files = saved.changed_files;
                self.report.incomplete.extend(saved.incomplete);
            }
        }
        let Some(scratch) = self.scratch else { return Ok(()) };
        if !scratch.path.exists() {
            DirBuilder::new().recursive(true).mode(0o700).create(&scratch.path).at(&scratch.path)?;
        }
        crate::require_space(&scratch.path, bytes, scratch.reserve)?;
        // A name that a pod replaced during the backup can be listed twice. The first version stays.
        if scratch.path.join(name).symlink_metadata().is_ok_and(|_| !kind.is_dir()) {
            return Ok(());
        }
        // Refuses to write through a link that leaves the directory.
        entry.unpack_in(&scratch.path).map_err(with_causes).at(name)?;
        for (attribute, value) in attributes {
            match attribute == DEFAULT_ACL {
                true => self.default_acls.push((name.to_owned(), value)),
                false => self.set_attribute(name, &attribute, &value),
            }
        }
        Ok(())
    }

    /// A file system with lower limits must not prevent the restore of every other volume.
    fn set_attribute(&mut self, name: &Path, attribute: &[u8], value: &[u8]) {
        if let Some(scratch) = self.scratch
            && let Err(cause) = rustix::fs::lsetxattr(scratch.path.join(name), attribute, value, XattrFlags::empty())
        {
            let volume = name.iter().nth(1).unwrap_or_default().to_string_lossy().into_owned();
            let problem = || format!("cannot set the extended attribute {} on this host: {cause}", attribute.escape_ascii());
            self.report.incomplete.entry(volume).or_insert_with(problem);
        }
    }

    /// Also returns the size of the files, without holes.
    pub fn finish(mut self) -> (VolumeReport, u64) {
        for (name, value) in std::mem::take(&mut self.default_acls) {
            self.set_attribute(&name, DEFAULT_ACL, &value);
        }
        (self.report, self.bytes)
    }
}

/// tar's own message omits why it failed, such as a full disk.
fn with_causes(error: io::Error) -> io::Error {
    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
    io::Error::other(causes.map(ToString::to_string).collect::<Vec<_>>().join(": "))
}
