//! A gzip stream (RFC 1952) from parts that are compressed independently, as pigz makes it. A part can be reused in another stream, and an open
//! stream holds no compressor.

use std::cell::RefCell;

use bytes::Bytes;
use flate2::{Compress, CompressError, Compression, Crc, FlushCompress};
use http::header::{CONTENT_ENCODING, VARY};
use http::{HeaderMap, HeaderValue};

/// Deflate, no flags, no time, the fastest level, unknown OS.
pub const HEADER: Bytes = Bytes::from_static(&[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 4, 0xff]);
const EMPTY_FINAL_BLOCK: [u8; 2] = [3, 0];

thread_local! {
    static COMPRESSOR: RefCell<Compress> = RefCell::new(Compress::new(Compression::fast(), false));
}

pub fn declare(headers: &mut HeaderMap) {
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.insert(VARY, HeaderValue::from_static("Accept-Encoding"));
}

/// Deflate blocks that refer to nothing before them. They end with an empty block, at which readers pass on what they have.
pub struct Deflated {
    pub bytes: Bytes,
    crc: Crc,
}

impl Deflated {
    fn new(plain: &[u8], blocks: Bytes) -> Self {
        let mut crc = Crc::new();
        crc.update(plain);
        Self { bytes: blocks, crc }
    }

    pub fn of(plain: &[u8]) -> Result<Self, CompressError> {
        COMPRESSOR.with_borrow_mut(|compressor| {
            compressor.reset();
            let mut blocks = Vec::new();
            // Spare room means that the flush is complete.
            while blocks.len() == blocks.capacity() || compressor.total_in() < plain.len() as u64 {
                blocks.reserve(plain.len() / 2 + 64);
                compressor.compress_vec(&plain[compressor.total_in() as usize..], &mut blocks, FlushCompress::Sync)?;
            }
            Ok(Self::new(plain, Bytes::copy_from_slice(&blocks)))
        })
    }

    /// Without compression.
    pub fn stored(plain: &[u8]) -> Self {
        let mut blocks = Vec::with_capacity(plain.len() + 16);
        for block in plain.chunks(u16::MAX.into()).chain([&[][..]]) {
            let length = block.len() as u16;
            [&[0][..], &length.to_le_bytes(), &(!length).to_le_bytes(), block].iter().for_each(|part| blocks.extend_from_slice(part));
        }
        Self::new(plain, blocks.into())
    }
}

/// What follows `HEADER`.
#[derive(Default)]
pub struct Gzip(Crc);

impl Gzip {
    /// Returns the bytes to send.
    pub fn append(&mut self, part: &Deflated) -> Bytes {
        self.0.combine(&part.crc);
        part.bytes.clone()
    }

    pub fn trailer(self) -> Bytes {
        [&EMPTY_FINAL_BLOCK[..], &self.0.sum().to_le_bytes(), &self.0.amount().to_le_bytes()].concat().into()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn parts_of_any_size_make_one_stream() {
        let mut random = rand::rngs::StdRng::seed_from_u64(1);
        let (mut gzip, mut stream, mut expected, mut read) = (Gzip::default(), HEADER.to_vec(), Vec::new(), Vec::new());
        for (length, mask) in (0..300).chain([65_535, 65_536, 140_000]).flat_map(|length| [(length, 1), (length, 0xff)]) {
            let plain: Vec<u8> = (0..length).map(|_| random.random::<u8>() & mask).collect();
            for part in [Deflated::of(&plain).unwrap(), Deflated::stored(&plain)] {
                stream.extend_from_slice(&gzip.append(&part));
                expected.extend_from_slice(&plain);
            }
        }
        stream.extend_from_slice(&gzip.trailer());
        flate2::read::GzDecoder::new(&stream[..]).read_to_end(&mut read).unwrap();
        assert!(read == expected);
    }
}
