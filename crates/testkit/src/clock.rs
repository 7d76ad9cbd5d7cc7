//! A wall clock per test host. Time namespaces do not cover `CLOCK_REALTIME`, so a preloaded library shifts it. Go programs, containers, file
//! times and the monotonic clock are not affected.
//!
//! libfaketime does not suit hosts whose processes get killed: it shares a semaphore between them, and leaves files in `/dev/shm`.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use parking_lot::Mutex;

use crate::host::run;

const LIBRARY: &str = "clock.so";
const OFFSET: &str = "clock.offset";

/// Sets the clock whose files are in `directory`, creating them if necessary.
pub(crate) fn set_offset(directory: &Path, seconds: i64) -> Result<()> {
    // In place, because running processes have mapped it.
    File::options().write(true).create(true).truncate(false).open(directory.join(OFFSET))?.write_all_at(&seconds.to_ne_bytes(), 0)?;
    if !exists(directory) {
        fs::write(directory.join(LIBRARY), library()?)?;
    }
    Ok(())
}

pub(crate) fn exists(directory: &Path) -> bool {
    directory.join(LIBRARY).exists()
}

/// Makes a process and its descendants use the clock in `directory`.
pub(crate) fn environment(directory: &Path) -> [(&'static str, PathBuf); 2] {
    [("LD_PRELOAD", directory.join(LIBRARY)), ("TESTKIT_CLOCK", directory.join(OFFSET))]
}

fn library() -> Result<Vec<u8>> {
    static COMPILED: Mutex<Vec<u8>> = Mutex::new(Vec::new());
    let mut compiled = COMPILED.lock();
    if compiled.is_empty() {
        let directory = tempfile::tempdir()?;
        fs::write(directory.path().join("clock.c"), include_str!("clock.c"))?;
        run(Command::new("cc").args(["-shared", "-fPIC", "-O1", "-o", LIBRARY, "clock.c", "-ldl"]).current_dir(&directory))?;
        *compiled = fs::read(directory.path().join(LIBRARY))?;
    }
    Ok(compiled.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shifts_the_wall_clock() {
        let directory = tempfile::tempdir().unwrap();
        for offset in [86_400, -86_400, 0] {
            set_offset(directory.path(), offset).unwrap();
            let before = base::clock::now().as_second();
            let printed = crate::host::output(Command::new("date").arg("+%s").envs(environment(directory.path()))).unwrap();
            assert!((before..=base::clock::now().as_second()).contains(&(printed.trim().parse::<i64>().unwrap() - offset)));
        }
    }
}
