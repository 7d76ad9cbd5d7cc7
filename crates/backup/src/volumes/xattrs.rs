//! Extended attributes, which include POSIX ACLs and file capabilities, as PAX records.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode, percent_encode};
use rustix::buffer::spare_capacity;
use rustix::io::Errno;

/// GNU tar's form: the raw name and value.
const RAW: &str = "SCHILY.xattr.";
/// libarchive's form: a percent-encoded name and a Base64 value.
const ENCODED: &str = "LIBARCHIVE.xattr.";
/// The kernel's limit for one value, and for the list of names.
const MAX_VALUE_BYTES: usize = 64 << 10;
const MAX_BYTES_PER_FILE: usize = 1 << 20;

pub(super) fn records(path: &str) -> io::Result<Vec<(String, Vec<u8>)>> {
    let mut names = Vec::<u8>::with_capacity(MAX_VALUE_BYTES);
    match rustix::fs::listxattr(path, spare_capacity(&mut names)) {
        Err(Errno::NOTSUP) => return Ok(Vec::new()),
        listed => listed?,
    };
    let (mut records, mut total) = (Vec::new(), 0);
    // The labels of security modules belong to the host's policy.
    let is_portable = |name: &&[u8]| !name.is_empty() && (!name.starts_with(b"security.") || *name == b"security.capability");
    for name in names.split(|byte| *byte == 0).filter(is_portable) {
        let mut value = Vec::<u8>::with_capacity(MAX_VALUE_BYTES);
        total += match rustix::fs::getxattr(path, name, spare_capacity(&mut value)) {
            Err(Errno::NODATA) => continue,
            read => read?,
        };
        if total > MAX_BYTES_PER_FILE {
            return Err(Errno::FBIG.into());
        }
        records.push(encode(name, &value));
    }
    Ok(records)
}

/// The `tar` crate splits records at newlines, so a raw value with one could pass for a `path` record and move its file out of its volume.
fn encode(name: &[u8], value: &[u8]) -> (String, Vec<u8>) {
    if name.iter().all(|byte| byte.is_ascii_graphic() && !b"=%".contains(byte)) && !value.contains(&b'\n') {
        (format!("{RAW}{}", String::from_utf8_lossy(name)), value.to_vec())
    } else {
        (format!("{ENCODED}{}", percent_encode(name, NON_ALPHANUMERIC)), STANDARD_NO_PAD.encode(value).into())
    }
}

/// The name and value, if the record is an attribute.
pub(super) fn decode(key: &[u8], value: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    match key.strip_prefix(RAW.as_bytes()) {
        Some(name) => Some((name.to_vec(), value.to_vec())),
        None => Some((percent_decode(key.strip_prefix(ENCODED.as_bytes())?).collect(), STANDARD_NO_PAD.decode(value).ok()?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_survives_in_a_single_line() {
        for (name, value) in (1..=255).flat_map(|byte| [(vec![b'n', byte], vec![]), (vec![b'n'], vec![0, byte])]) {
            let (key, text) = encode(&name, &value);
            assert!(!key.contains(['=', '\n']) && !text.contains(&b'\n'));
            assert_eq!(decode(key.as_bytes(), &text), Some((name, value)));
        }
    }
}
