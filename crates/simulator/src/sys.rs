//! The simulator's two uses of libc: seeded entropy, and a forked process per seed.

#![allow(unsafe_code, reason = "replaces a libc symbol and calls fork")]

use std::io::{self, PipeReader, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::LazyLock;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};

static ENTROPY: LazyLock<Mutex<StdRng>> = LazyLock::new(|| Mutex::new(StdRng::seed_from_u64(0)));

/// Replaces libc's function in this binary. It seeds std's hash maps, `rand`, UUIDs and the branch order of `tokio::select!`.
///
/// # Safety
/// `buffer` must be valid for `length` bytes of writes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    let mut entropy = ENTROPY.lock();
    for offset in 0..length {
        // SAFETY: the offset is within the caller's buffer.
        unsafe { buffer.add(offset).write(entropy.next_u32() as u8) };
    }
    length as isize
}

pub fn reseed(seed: u64) {
    // Complemented, because the warm-up has used the stream of seed 0 and UIDs must not repeat.
    *ENTROPY.lock() = StdRng::seed_from_u64(!seed);
    rand::rng().reseed().expect("the seeded getrandom cannot fail");
}

pub struct Child {
    pid: libc::pid_t,
    output: PipeReader,
}

/// Runs `work` in a copy of this process. The kernel kills it after `cpu_seconds`, which ends a busy loop that stops virtual time.
pub fn fork(cpu_seconds: u64, work: impl FnOnce() -> Vec<u8>) -> io::Result<Child> {
    let (output, mut writer) = io::pipe()?;
    // SAFETY: the simulator has one thread, so the child inherits no lock that another thread holds.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => {
            drop(output);
            // SAFETY: the pointer refers to a live value.
            unsafe { libc::setrlimit(libc::RLIMIT_CPU, &libc::rlimit { rlim_cur: cpu_seconds, rlim_max: cpu_seconds }) };
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
            let is_written = result.is_ok_and(|bytes| writer.write_all(&bytes).is_ok());
            // SAFETY: no preconditions. It skips the destructors of the parent's resources.
            unsafe { libc::_exit(i32::from(!is_written)) }
        }
        pid => Ok(Child { pid, output }),
    }
}

impl Child {
    pub fn wait(mut self) -> io::Result<Vec<u8>> {
        let (mut bytes, mut status) = (Vec::new(), 0);
        self.output.read_to_end(&mut bytes)?;
        // SAFETY: the pointer refers to a live value.
        if unsafe { libc::waitpid(self.pid, &mut status, 0) } < 0 {
            return Err(io::Error::last_os_error());
        }
        let status = ExitStatus::from_raw(status);
        if status.success() { Ok(bytes) } else { Err(io::Error::other(format!("the simulation ended with {status}"))) }
    }
}
