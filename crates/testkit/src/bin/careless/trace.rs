//! The record of one sequence: each step, command and output, with the elapsed time.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::Instant;

use anyhow::Result;

const FILE: &str = "trace.txt";
const PASSED: &str = "PASSED";

pub struct Trace {
    file: File,
    started: Instant,
    echo: bool,
}

impl Trace {
    /// Replaces the results of an earlier run.
    pub fn create(directory: &Path, echo: bool) -> Result<Self> {
        if directory.join(FILE).exists() {
            fs::remove_dir_all(directory)?;
        }
        fs::create_dir_all(directory)?;
        Ok(Self { file: File::create(directory.join(FILE))?, started: testkit::wait::now(), echo })
    }

    pub fn note(&self, text: impl Display) {
        self.write(&format!("{:6.1} {text}\n", self.started.elapsed().as_secs_f64()));
    }

    pub fn quote(&self, output: &str) {
        output.lines().filter(|line| !line.trim().is_empty()).for_each(|line| self.write(&format!("         | {line}\n")));
    }

    pub fn finish(&self, error: Option<&anyhow::Error>) {
        self.note(error.map_or_else(|| PASSED.to_owned(), |error| format!("FAILED: {error:#}")));
    }

    fn write(&self, line: &str) {
        if self.echo {
            print!("{line}");
        }
        if let Err(error) = (&self.file).write_all(line.as_bytes()) {
            eprintln!("cannot write the trace: {error}");
        }
    }
}

pub fn has_passed(directory: &Path) -> bool {
    fs::read_to_string(directory.join(FILE)).is_ok_and(|text| text.trim_end().ends_with(PASSED))
}
