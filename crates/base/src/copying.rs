//! A way round a fault of AMD's Zen processors, for every program that has this crate.
//!
//! glibc 2.36 copies more than 2 KiB by `rep movsb`. On Zen 4 that takes 25 times as long when the target lies 1 to 15 bytes behind the source, pages not
//! counted: 8 µs for 16 KiB. So does every TLS record, whose header has five bytes, between two blocks of an allocator that aligns them: copying took twice as
//! long as encrypting. Such copies are made in pieces that are too short for that instruction, which costs other processors nothing that can be measured.

use std::ffi::c_void;

const PAGE: usize = 4096;
const PIECE: usize = 2048;

type Move = unsafe extern "C" fn(*mut c_void, *const c_void, usize) -> *mut c_void;

unsafe extern "C" {
    fn memmove(to: *mut c_void, from: *const c_void, count: usize) -> *mut c_void;
}

/// Takes the place of glibc's in this program. It must not move a value that is larger than a register: that would call it.
///
/// # Safety
/// As in C: both are good for `count` bytes, and do not overlap.
#[unsafe(no_mangle)]
unsafe extern "C" fn memcpy(to: *mut c_void, from: *const c_void, count: usize) -> *mut c_void {
    // Hidden from the compiler, which would make a memcpy of a memmove that cannot overlap.
    let copy = std::hint::black_box(memmove as Move);
    if count <= PIECE || (to as usize).wrapping_sub(from as usize).wrapping_sub(1) % PAGE >= 15 {
        // SAFETY: the caller's.
        return unsafe { copy(to, from, count) };
    }
    let mut done = 0;
    while done < count {
        let piece = if count - done < PIECE { count - done } else { PIECE };
        // SAFETY: the caller's, for a part of the same bytes.
        unsafe { copy(to.wrapping_byte_add(done), from.wrapping_byte_add(done), piece) };
        done += piece;
    }
    to
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_just_what_is_asked_for_at_any_distance() {
        for (count, distance) in
            [0, 1, PIECE, PIECE + 1, 3 * PIECE, 10_001].into_iter().flat_map(|count| (0..18).map(move |at| (count, at)))
        {
            let mut memory: Vec<u8> = (0..8 * PAGE).map(|at| (at % 251) as u8).collect();
            let (mut expected, to, start) = (memory.clone(), 4 * PAGE + distance, memory.as_mut_ptr());
            expected.copy_within(..count, to);
            // SAFETY: both lie in `memory`, apart.
            let (target, given) = unsafe { (start.add(to), memcpy(start.add(to).cast(), start.cast(), count)) };
            assert!(given == target.cast() && memory == expected, "{count} {distance}");
        }
    }
}
