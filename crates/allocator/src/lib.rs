//! The program's memory: mimalloc, by its plain functions. Its crate asks for the alignment each time, and then blocks over 1 KiB are made larger than
//! asked and are slower to free.
//!
//! Busy threads keep the last blocks that they freed and use these first. mimalloc itself goes through all free blocks of a page before it comes back to
//! one, so that with a large heap most blocks that it gives are in no cache of the processor.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ffi::{c_int, c_long};
use std::ptr;
use std::sync::atomic::{AtomicU32, Ordering};

use libmimalloc_sys::{mi_free, mi_malloc, mi_malloc_aligned, mi_realloc, mi_realloc_aligned, mi_zalloc, mi_zalloc_aligned};

struct Allocator;

/// Here and not in the binary's crate, which is built for size.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// How mimalloc aligns every block that is not smaller (MI_MAX_ALIGN_SIZE in its types.h).
const ALIGNMENT: usize = 16;

/// The sizes of blocks that are kept. They are among mimalloc's own, so that asking for a whole one wastes nothing.
const SIZES: [usize; 32] = {
    let (mut sizes, mut class) = ([ALIGNMENT; 32], 1);
    while class < sizes.len() {
        let quarter = (1 << sizes[class - 1].ilog2()) / 4;
        sizes[class] = sizes[class - 1] + if quarter > ALIGNMENT { quarter } else { ALIGNMENT };
        class += 1;
    }
    sizes
};
const LARGEST: usize = SIZES[SIZES.len() - 1];

/// The place in `SIZES` for a size in units of `ALIGNMENT`.
const CLASSES: [u8; LARGEST / ALIGNMENT + 1] = {
    let (mut classes, mut units) = ([0; LARGEST / ALIGNMENT + 1], 1);
    while units < classes.len() {
        let before = classes[units - 1];
        classes[units] = before + (SIZES[before as usize] < units * ALIGNMENT) as u8;
        units += 1;
    }
    classes
};

/// Of each size a thread keeps so many bytes at most, and so many blocks.
const KEPT_BYTES: usize = 32 << 10;
const KEPT_BLOCKS: usize = 256;

/// Free blocks of one size, of which each begins with the address of the next.
struct Kept {
    first: Cell<*mut u8>,
    /// For so many more.
    room: Cell<usize>,
}

thread_local! {
    static OBEYED: Cell<u32> = const { Cell::new(0) };
    static KEPT: [Kept; SIZES.len()] = const { [const { Kept { first: Cell::new(ptr::null_mut()), room: Cell::new(0) } }; SIZES.len()] };
}

/// From now on this thread keeps blocks; it calls `stop_keeping` before it ends.
pub fn start_keeping() {
    KEPT.with(|kept| kept.iter().zip(SIZES).for_each(|(kept, size)| kept.room.set((KEPT_BYTES / size).min(KEPT_BLOCKS))));
}

/// Counts the times that all threads were asked to give back what they do not use.
static ASKED: AtomicU32 = AtomicU32::new(0);

unsafe extern "C" {
    safe fn mi_collect(force: bool);
    safe fn mi_option_set(option: c_int, value: c_long);
}

/// mi_option_purge_delay in mimalloc.h, and its default in milliseconds.
const PURGE_DELAY: (c_int, c_long) = (15, 1000);

/// Whether free memory is kept for ten times as long as usual: each piece that goes back to the system breaks a huge page.
pub fn hold_on(is_held: bool) {
    mi_option_set(PURGE_DELAY.0, PURGE_DELAY.1 * if is_held { 10 } else { 1 });
}

/// mimalloc sees what other threads have freed of a thread's pages only when that thread asks for more of the same size.
pub fn ask_to_give_back() {
    ASKED.fetch_add(1, Ordering::Relaxed);
}

/// For a thread that has nothing to do.
pub fn give_back_if_asked() {
    let asked = ASKED.load(Ordering::Relaxed);
    if OBEYED.replace(asked) != asked {
        mi_collect(true);
    }
}

pub fn stop_keeping() {
    for class in 0..SIZES.len() {
        // SAFETY: kept blocks are mimalloc's, and nobody else has them.
        std::iter::from_fn(|| take(class)).for_each(|block| unsafe { mi_free(block.cast()) });
        KEPT.with(|kept| kept[class].room.set(0));
    }
}

#[inline]
fn class_of(size: usize, alignment: usize) -> Option<usize> {
    (size <= LARGEST && alignment <= ALIGNMENT).then(|| usize::from(CLASSES[size.div_ceil(ALIGNMENT)]) % SIZES.len())
}

#[inline]
fn take(class: usize) -> Option<*mut u8> {
    KEPT.with(|kept| {
        let (kept, block) = (&kept[class], kept[class].first.get());
        if block.is_null() {
            return None;
        }
        // SAFETY: `keep` wrote an address there.
        let next = unsafe { block.cast::<*mut u8>().read() };
        // Else that read waits for memory at each block that has been kept for long.
        // SAFETY: every x86_64 has this instruction, and it takes any address.
        #[cfg(target_arch = "x86_64")]
        unsafe {
            std::arch::x86_64::_mm_prefetch(next.cast(), std::arch::x86_64::_MM_HINT_T0);
        }
        kept.first.set(next);
        kept.room.set(kept.room.get() + 1);
        Some(block)
    })
}

/// Whether there was room.
///
/// # Safety
/// The block has the size of the class, and nobody uses it any more.
#[inline]
unsafe fn keep(class: usize, block: *mut u8) -> bool {
    KEPT.with(|kept| {
        let kept = &kept[class];
        let Some(room) = kept.room.get().checked_sub(1) else { return false };
        // SAFETY: blocks of all classes are large enough for an address, and aligned for one.
        unsafe { block.cast::<*mut u8>().write(kept.first.replace(block)) };
        kept.room.set(room);
        true
    })
}

// SAFETY: these functions keep to what GlobalAlloc asks for. Every block whose layout has a class has the whole size of that class, whichever way it was made,
// and is aligned to `ALIGNMENT`: so it can stand for any other of that class.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let (size, alignment) = (layout.size(), layout.align());
        // SAFETY: any size and any power of two will do.
        unsafe {
            match class_of(size, alignment) {
                Some(class) => take(class).unwrap_or_else(|| mi_malloc(SIZES[class]).cast()),
                None if alignment <= ALIGNMENT => mi_malloc(size).cast(),
                None => mi_malloc_aligned(size, alignment).cast(),
            }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let (size, alignment) = (layout.size(), layout.align());
        let size = class_of(size, alignment).map_or(size, |class| SIZES[class]);
        // SAFETY: as above.
        unsafe { if alignment <= ALIGNMENT { mi_zalloc(size) } else { mi_zalloc_aligned(size, alignment) }.cast() }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the block is one of the above, of this layout.
        unsafe {
            if !class_of(layout.size(), layout.align()).is_some_and(|class| keep(class, block)) {
                mi_free(block.cast());
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let alignment = layout.align();
        // SAFETY: the block is one of the above, of this layout; the caller vouches for the new size. Two live blocks do not overlap.
        unsafe {
            match class_of(size, alignment) {
                Some(class) if class_of(layout.size(), alignment) == Some(class) => block,
                Some(_) => {
                    let new = self.alloc(Layout::from_size_align_unchecked(size, alignment));
                    if !new.is_null() {
                        ptr::copy_nonoverlapping(block, new, size.min(layout.size()));
                        self.dealloc(block, layout);
                    }
                    new
                }
                None if alignment <= ALIGNMENT => mi_realloc(block.cast(), size).cast(),
                None => mi_realloc_aligned(block.cast(), size, alignment).cast(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_size_gets_the_smallest_class_that_holds_it() {
        assert_eq!((&SIZES[6..10], LARGEST), (&[112, 128, 160, 192][..], 8192));
        for size in 1..=LARGEST {
            assert_eq!(class_of(size, 8), SIZES.iter().position(|whole| *whole >= size), "{size}");
        }
        assert_eq!((class_of(LARGEST + 1, 8), class_of(64, 32)), (None, None));
    }

    #[test]
    fn the_option_has_this_number() {
        unsafe extern "C" {
            safe fn mi_option_get(option: c_int) -> c_long;
        }
        assert_eq!(mi_option_get(PURGE_DELAY.0), PURGE_DELAY.1);
    }

    /// This program's memory is this allocator's.
    #[test]
    fn kept_blocks_are_used_again_and_hold_what_is_put_there() {
        start_keeping();
        let address = |block: Vec<u8>| block.as_ptr() as usize;
        assert_eq!(address(Vec::with_capacity(100)), address(Vec::with_capacity(112)));
        let mut lists: Vec<Vec<u8>> = vec![Vec::new(); 64];
        for step in 0..20_000_usize {
            let (place, size) = (step * 31 % 64, step * step % (2 * LARGEST));
            let list = &mut lists[place];
            assert!(list.iter().all(|byte| usize::from(*byte) == place));
            list.resize(size >> (step % 8), place as u8);
            list.shrink_to_fit();
            assert!(vec![0_u8; size].iter().all(|byte| *byte == 0));
        }
        stop_keeping();
        assert!((0..SIZES.len()).all(|class| take(class).is_none()));
    }
}
