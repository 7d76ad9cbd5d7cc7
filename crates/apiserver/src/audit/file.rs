//! The file that events are written to. When it is full it is put aside under the time of that moment, as upstream's lumberjack names it, and old ones go.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::clock;
use flate2::Compression;
use flate2::write::GzEncoder;
use parking_lot::Mutex;

const MEGABYTE: u64 = 1024 * 1024;
const TIME: &str = "%Y-%m-%dT%H-%M-%S.%3f";
const DAY: Duration = Duration::from_secs(24 * 3600);

/// What becomes of files that are full.
#[derive(Clone, Debug)]
pub struct Keeping {
    pub max_bytes: u64,
    pub max_files: usize,
    pub max_age: Option<Duration>,
    pub compresses: bool,
}

impl Keeping {
    /// 0 means that there is no limit.
    pub fn new(megabytes: u64, max_files: usize, days: u32, compresses: bool) -> Self {
        let megabytes = if megabytes == 0 { u64::MAX } else { megabytes };
        Self { max_bytes: megabytes.saturating_mul(MEGABYTE), max_files, max_age: (days > 0).then(|| DAY * days), compresses }
    }
}

pub struct LogFile {
    path: PathBuf,
    keeping: Keeping,
    open: Mutex<Open>,
}

struct Open {
    file: File,
    size: u64,
}

impl Open {
    fn new(path: &Path) -> io::Result<Self> {
        if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        }
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
        Ok(Self { size: file.metadata()?.len(), file })
    }
}

impl LogFile {
    pub fn open(path: &Path, keeping: Keeping) -> io::Result<Self> {
        Ok(Self { path: path.to_owned(), keeping, open: Mutex::new(Open::new(path)?) })
    }

    /// Whole lines: none is ever in two files.
    pub fn write(&self, lines: &[u8]) -> io::Result<()> {
        let mut open = self.open.lock();
        if open.size > 0 && open.size.saturating_add(lines.len() as u64) > self.keeping.max_bytes {
            match fs::rename(&self.path, self.aside()) {
                // Somebody has moved or deleted it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                moved => moved?,
            }
            *open = Open::new(&self.path)?;
            self.tidy_later();
        }
        open.file.write_all(lines)?;
        open.size += lines.len() as u64;
        Ok(())
    }

    /// `audit-2026-01-02T03-04-05.678.log`, later if there is one already.
    fn aside(&self) -> PathBuf {
        let (stem, extension) = self.parts();
        let mut now = clock::now();
        loop {
            let path = self.path.with_file_name(format!("{stem}-{}{extension}", now.strftime(TIME)));
            if !path.exists() {
                return path;
            }
            now += Duration::from_millis(1);
        }
    }

    fn parts(&self) -> (String, String) {
        let text = |part: Option<&std::ffi::OsStr>| part.map(|part| part.to_string_lossy().into_owned());
        (text(self.path.file_stem()).unwrap_or_default(), text(self.path.extension()).map(|e| format!(".{e}")).unwrap_or_default())
    }

    /// Compressing takes seconds, which nobody shall wait for.
    fn tidy_later(&self) {
        let ((stem, extension), path, keeping) = (self.parts(), self.path.clone(), self.keeping.clone());
        let spawned = std::thread::Builder::new().name("audit-files".into()).spawn(move || {
            if let Err(error) = tidy(&path, &stem, &extension, &keeping) {
                tracing::error!(path = %path.display(), %error, "cannot clean up rotated audit logs");
            }
        });
        if let Err(error) = spawned {
            tracing::error!(%error, "rotated audit logs were not cleaned up");
        }
    }
}

/// Removes files that are too old or too many, compresses the others.
fn tidy(path: &Path, stem: &str, extension: &str, keeping: &Keeping) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut found: Vec<(jiff::civil::DateTime, PathBuf)> = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let time = name.strip_suffix(".gz").unwrap_or(&name).strip_prefix(stem).and_then(|rest| rest.strip_prefix('-'));
        let time = time
            .and_then(|rest| rest.strip_suffix(extension))
            .and_then(|time| jiff::civil::DateTime::strptime("%Y-%m-%dT%H-%M-%S.%f", time).ok());
        found.extend(time.map(|time| (time, path)));
    }
    found.sort();
    found.reverse();
    let oldest =
        keeping.max_age.and_then(|age| clock::now().checked_sub(age).ok()).map(|at| at.to_zoned(jiff::tz::TimeZone::UTC).datetime());
    for (index, (time, path)) in found.into_iter().enumerate() {
        let is_beyond = (keeping.max_files > 0 && index >= keeping.max_files) || oldest.is_some_and(|oldest| time < oldest);
        if is_beyond {
            fs::remove_file(&path)?;
        } else if keeping.compresses && path.extension().is_none_or(|extension| extension != "gz") {
            compress(&path)?;
        }
    }
    Ok(())
}

/// The whole is there under its new name, or nothing is.
fn compress(path: &Path) -> io::Result<()> {
    let with = |suffix: &str| PathBuf::from(format!("{}{suffix}", path.display()));
    let (draft, done) = (with(".gz.draft"), with(".gz"));
    let out = OpenOptions::new().create(true).write(true).truncate(true).mode(0o600).open(&draft)?;
    let mut encoder = GzEncoder::new(out, Compression::default());
    io::copy(&mut File::open(path)?, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::rename(&draft, &done)?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(folder).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn full_files_are_put_aside() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("logs/audit.log");
        let keeping = Keeping { max_bytes: 10, ..Keeping::new(0, 0, 0, false) };
        let log = LogFile::open(&path, keeping.clone()).unwrap();
        for line in ["first\n", "two\n", "third\n", "fourth\n"] {
            log.write(line.as_bytes()).unwrap();
        }
        drop(log);
        assert_eq!(fs::read_to_string(&path).unwrap(), "fourth\n");
        let folder = path.parent().unwrap();
        let aside = names(folder);
        assert_eq!(aside.len(), 3, "{aside:?}");
        assert_eq!(fs::read_to_string(folder.join(&aside[0])).unwrap(), "first\ntwo\n");
        assert_eq!(aside[0].len(), "audit-2026-01-02T03-04-05.678.log".len());

        tidy(&path, "audit", ".log", &Keeping { max_files: 1, compresses: true, ..keeping.clone() }).unwrap();
        let left = names(folder);
        assert_eq!(left, [format!("{}.gz", aside[1]), "audit.log".to_owned()]);
        let mut text = String::new();
        flate2::read::GzDecoder::new(File::open(folder.join(&left[0])).unwrap()).read_to_string(&mut text).unwrap();
        assert_eq!(text, "third\n");

        fs::write(folder.join("audit-2020-01-02T03-04-05.678.log"), "").unwrap();
        fs::write(folder.join("audit-of-somebody-else.log"), "").unwrap();
        tidy(&path, "audit", ".log", &Keeping::new(1, 0, 30, false)).unwrap();
        assert_eq!(names(folder), [left[0].as_str(), "audit-of-somebody-else.log", "audit.log"]);
    }

    #[test]
    fn a_file_that_was_taken_away_is_followed_by_a_new_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.log");
        let log = LogFile::open(&path, Keeping { max_bytes: 10, ..Keeping::new(0, 0, 0, false) }).unwrap();
        log.write(b"first\n").unwrap();
        fs::remove_file(&path).unwrap();
        log.write(b"second\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "second\n");
    }
}
