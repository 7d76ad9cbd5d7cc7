//! Finds where an object or a list ends by its brackets and quotes alone, 64 bytes at a time. Must not be asked whether a text is JSON.

#![allow(unsafe_code, reason = "SIMD intrinsics")]

const BLOCK: usize = 64;

/// A bit for each byte of a block.
#[derive(Debug, Default, PartialEq)]
struct Marks {
    quotes: u64,
    backslashes: u64,
    opening: u64,
    closing: u64,
}

/// The length of the object or list with which `bytes` begin. `None`: it does not end.
pub fn length(bytes: &[u8]) -> Option<usize> {
    // Of the block before: whether it ends with a backslash that counts (one bit), and within a text (all bits).
    let (mut depth, mut escapes, mut in_text) = (0_i64, 0, 0);
    for (number, block) in bytes.chunks(BLOCK).enumerate() {
        let marks = block.try_into().map_or_else(|_| marks(&padded(block)), marks);
        let (mut escaped, mut left) = (escapes, marks.backslashes & !escapes);
        escapes = 0;
        while left != 0 {
            let first = left & left.wrapping_neg();
            (escaped, escapes, left) = (escaped | first << 1, first >> 63, left & !(first | first << 1));
        }
        // Set where an odd number of quotes lies before.
        let texts = [1, 2, 4, 8, 16, 32].into_iter().fold(marks.quotes & !escaped, |bits, by| bits ^ bits << by) ^ in_text;
        in_text = (texts.cast_signed() >> 63).cast_unsigned();
        for at in crate::places((marks.opening | marks.closing) & !texts) {
            depth += (marks.opening >> at & 1).cast_signed() * 2 - 1;
            if depth == 0 {
                return Some(number * BLOCK + at + 1);
            }
        }
    }
    None
}

fn padded(rest: &[u8]) -> [u8; BLOCK] {
    let mut block = [b' '; BLOCK];
    block[..rest.len()].copy_from_slice(rest);
    block
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn marks(block: &[u8; BLOCK]) -> Marks {
    use std::arch::x86_64::{_mm_cmpeq_epi8, _mm_loadu_si128, _mm_movemask_epi8, _mm_or_si128, _mm_set1_epi8};
    let mut marks = Marks::default();
    for (number, part) in block.as_chunks::<16>().0.iter().enumerate() {
        // SAFETY: every x86_64 has SSE2, and the part has the 16 bytes that are loaded.
        unsafe {
            let bytes = _mm_loadu_si128(part.as_ptr().cast());
            // Square brackets become curly ones.
            let curly = _mm_or_si128(bytes, _mm_set1_epi8(0x20));
            let bits = |of, byte: u8| (_mm_movemask_epi8(_mm_cmpeq_epi8(of, _mm_set1_epi8(byte.cast_signed()))) as u64) << (16 * number);
            marks.quotes |= bits(bytes, b'"');
            marks.backslashes |= bits(bytes, b'\\');
            marks.opening |= bits(curly, b'{');
            marks.closing |= bits(curly, b'}');
        }
    }
    marks
}

#[cfg(not(target_arch = "x86_64"))]
use portable_marks as marks;

#[cfg(any(test, not(target_arch = "x86_64")))]
#[inline]
fn portable_marks(block: &[u8; BLOCK]) -> Marks {
    let bits = |curly: u8, byte: u8| {
        // The product gathers the lowest bits of eight bytes in the highest byte.
        let gathered = |eight: &[u8; 8]| u64::from_le_bytes(*eight).wrapping_mul(0x0102_0408_1020_4080) >> 56;
        let found = block.map(|own| u8::from(own | curly == byte));
        found.as_chunks::<8>().0.iter().rev().fold(0, |bits, eight| bits << 8 | gathered(eight))
    };
    Marks { quotes: bits(0, b'"'), backslashes: bits(0, b'\\'), opening: bits(0x20, b'{'), closing: bits(0x20, b'}') }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn all_processors_see_the_same() {
        for first in 0..=u8::MAX {
            let block = std::array::from_fn(|at| first.wrapping_add(at as u8));
            assert_eq!(marks(&block), portable_marks(&block));
        }
    }

    /// Every run of four such signs, at every place of a block.
    #[test]
    fn signs_within_texts_do_not_count() {
        let signs = ['"', '\\', '{', ']', 'ü'];
        for (choice, before) in (0..625).flat_map(|choice| (0..BLOCK + 2).map(move |before| (choice, before))) {
            let odd: String = [1, 5, 25, 125].map(|unit| signs[choice / unit % 5]).iter().collect();
            let text = json!([" ".repeat(before), { &odd: [odd, {}] }, []]).to_string();
            assert_eq!(length(format!("{text},\"}}]").as_bytes()), Some(text.len()), "{text}");
            assert_eq!(length(&text.as_bytes()[..text.len() - 1]), None, "{text}");
        }
    }
}
