//! A text as pieces of a like one and what lies between them. A compressor with the other text as its dictionary would read that anew for each object, and
//! take several times as long. Lives in memory only.

/// No shorter piece is looked for.
const WORD: usize = 8;
const SLOT_BITS: u32 = 11;

/// Where words are in a model, which is no longer than 64 KiB.
pub struct Index([u16; 1 << SLOT_BITS]);

fn word(text: &[u8], at: usize) -> Option<u64> {
    text.get(at..)?.first_chunk().copied().map(u64::from_le_bytes)
}

fn slot(word: u64) -> usize {
    (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - SLOT_BITS)) as usize
}

impl Index {
    pub fn of(model: &[u8]) -> Self {
        let mut places = [0; 1 << SLOT_BITS];
        (0..=u16::MAX).map_while(|at| Some((at, word(model, at.into())?))).for_each(|(at, word)| places[slot(word)] = at);
        Self(places)
    }
}

/// Again and again: how many bytes of its own follow, these, then the length of a piece of the model and where it begins. `None`: longer than `limit`.
pub fn between(model: &[u8], index: &Index, text: &[u8], limit: usize) -> Option<Box<[u8]>> {
    let mut out = Vec::with_capacity(limit + 16);
    // Where the last piece has ended, in the text and in the model.
    let (mut at, mut told, mut used) = (0, 0, 0);
    while let Some(wanted) = word(text, at) {
        // Mostly a name or a time has taken the place of one that is as long.
        let places = [used + at - told, index.0[slot(wanted)].into()];
        let Some(from) = places.into_iter().find(|from| word(model, *from) == Some(wanted)) else {
            at += 1;
            (out.len() + at - told <= limit).then_some(())?;
            continue;
        };
        let length = common(&text[at..], &model[from..]);
        put_own(&mut out, &text[told..at]);
        put_number(&mut out, length);
        put_number(&mut out, from);
        at += length;
        (told, used) = (at, from + length);
    }
    put_own(&mut out, &text[told..]);
    (out.len() <= limit).then(|| out[..].into())
}

/// Appends a range of the text whose difference `between` gave.
pub fn restore(model: &[u8], mut difference: &[u8], range: std::ops::Range<usize>, out: &mut Vec<u8>) {
    let (mut at, mut is_own) = (0, true);
    while at < range.end && !difference.is_empty() {
        let length = take_number(&mut difference);
        let piece =
            if is_own { difference.split_off(..length).unwrap_or_default() } else { &model[take_number(&mut difference)..][..length] };
        if length > 0 && at + length > range.start {
            out.extend_from_slice(&piece[range.start.saturating_sub(at)..length.min(range.end - at)]);
        }
        (at, is_own) = (at + length, !is_own);
    }
}

/// How far both are the same.
fn common(one: &[u8], other: &[u8]) -> usize {
    let words = one.as_chunks::<WORD>().0.iter().zip(other.as_chunks::<WORD>().0);
    let whole = WORD * words.take_while(|(one, other)| one == other).count();
    whole + one[whole..].iter().zip(&other[whole..]).take_while(|(one, other)| one == other).count()
}

fn put_own(out: &mut Vec<u8>, own: &[u8]) {
    put_number(out, own.len());
    out.extend_from_slice(own);
}

/// Seven bits to a byte, the lowest first; the eighth says that more follow.
fn put_number(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take_number(from: &mut &[u8]) -> usize {
    let (mut number, mut shift) = (0, 0);
    while let Some(byte) = from.split_off_first() {
        number |= usize::from(byte & 0x7f) << shift;
        shift += 7;
        if byte & 0x80 == 0 {
            break;
        }
    }
    number
}
