//! Copying and comparing memory in place of glibc, for every program that has this crate. Most calls are for a name or a key of a few bytes, and the way into
//! the library takes longer than those. With empty texts its `bcmp` for AVX-512 is slowest of all: it loads from their address, where no memory is.
//!
//! And glibc 2.36 copies more than 2 KiB by `rep movsb`. On Zen 4 that takes 25 times as long when the target lies 1 to 15 bytes behind the source, pages not
//! counted: 8 µs for 16 KiB. So does every TLS record, whose header has five bytes, between two blocks of an allocator that aligns them: copying took twice as
//! long as encrypting. Such copies are made in pieces that are too short for that instruction, which costs other processors nothing that can be measured.

use std::ffi::{c_int, c_void};

const PAGE: usize = 4096;
const PIECE: usize = 2048;
/// Up to here the library is not called.
const SHORT: usize = 32;

/// At any address. Nothing here may move a value in another way than by this field, or a larger one: unoptimized, that would be a call of `memcpy`.
#[repr(C, packed)]
struct Word<T>(T);

/// The word of this type that lies so many bytes behind a pointer.
macro_rules! word {
    ($type:ty, $start:expr, $at:expr) => {
        (*$start.wrapping_byte_add($at).cast::<Word<$type>>()).0
    };
}

/// Names words that cover so many bytes, which are `SHORT` at most. They may overlap.
macro_rules! cover {
    ($count:ident, $each:ident) => {
        match $count {
            17.. => $each!(u64, 0, 8, $count - 16, $count - 8),
            8.. => $each!(u64, 0, $count - 8),
            4.. => $each!(u32, 0, $count - 4),
            1.. => $each!(u8, 0, $count / 2, $count - 1),
            0 => Default::default(),
        }
    };
}

type Move = unsafe extern "C" fn(*mut c_void, *const c_void, usize) -> *mut c_void;
type Compare = unsafe extern "C" fn(*const c_void, *const c_void, usize) -> c_int;

unsafe extern "C" {
    fn memcmp(one: *const c_void, other: *const c_void, count: usize) -> c_int;
    fn memmove(to: *mut c_void, from: *const c_void, count: usize) -> *mut c_void;
}

/// Zero where both are the same: what the compiler calls for `==`.
///
/// # Safety
/// As in C: both are good for `count` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn bcmp(one: *const c_void, other: *const c_void, count: usize) -> c_int {
    macro_rules! differ {
        ($type:ty, $($at:expr),*) => { c_int::from($((word!($type, one, $at) ^ word!($type, other, $at)))|* != 0) };
    }
    // SAFETY: the caller's.
    unsafe { if count <= SHORT { cover!(count, differ) } else { std::hint::black_box(memcmp as Compare)(one, other, count) } }
}

/// # Safety
/// As in C: both are good for `count` bytes, and do not overlap.
#[unsafe(no_mangle)]
unsafe extern "C" fn memcpy(to: *mut c_void, from: *const c_void, count: usize) -> *mut c_void {
    macro_rules! copy {
        ($type:ty, $($at:expr),*) => {{ $(word!($type, to, $at) = word!($type, from, $at);)* }};
    }
    if count > SHORT {
        // SAFETY: the caller's.
        return unsafe { copy_long(to, from, count) };
    }
    // SAFETY: the caller's.
    unsafe { cover!(count, copy) };
    to
}

/// # Safety
/// As for `memcpy`.
#[inline(never)]
unsafe extern "C" fn copy_long(to: *mut c_void, from: *const c_void, count: usize) -> *mut c_void {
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
        let counts = (0..=SHORT + 1).chain([PIECE, PIECE + 1, 3 * PIECE, 10_001]);
        for (count, distance) in counts.flat_map(|count| (0..18).map(move |at| (count, at))) {
            let mut memory: Vec<u8> = (0..8 * PAGE).map(|at| (at % 251) as u8).collect();
            let (mut expected, to, start) = (memory.clone(), 4 * PAGE + distance, memory.as_mut_ptr());
            expected.copy_within(..count, to);
            // SAFETY: both lie in `memory`, apart.
            let (target, given) = unsafe { (start.add(to), memcpy(start.add(to).cast(), start.cast(), count)) };
            assert!(given == target.cast() && memory == expected, "{count} {distance}");
        }
    }

    #[test]
    fn every_byte_is_compared_and_no_other() {
        let length = SHORT + 4;
        for (count, odd) in (0..length).flat_map(|count| (0..length).map(move |odd| (count, odd))) {
            let (one, mut other) = (vec![7_u8; length], vec![7_u8; length]);
            other[odd] = 0x87;
            // SAFETY: both have that many bytes behind their first.
            let found = unsafe { bcmp(one[1..].as_ptr().cast(), other[1..].as_ptr().cast(), count) };
            assert_eq!(found != 0, (1..=count).contains(&odd), "{count} {odd}");
        }
    }
}
