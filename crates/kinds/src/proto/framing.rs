//! What surrounds the messages of objects: the envelope of a body, a list, a watch event. All append to a buffer.

use serde_json::Value;

use super::wire::Writer;
use super::{Object, PREFIX, ProtoError, encode, list_meta};

/// The end of an envelope: an empty content encoding and content type.
pub const TAIL: &[u8] = b"\x1a\0\x22\0";

fn append<T>(out: &mut Vec<u8>, write: impl FnOnce(&mut Writer) -> T) -> T {
    let mut writer = Writer(std::mem::take(out));
    let result = write(&mut writer);
    *out = writer.0;
    result
}

/// The envelope up to its message, which has `length` bytes.
pub fn head((api_version, kind): (&str, &str), length: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(PREFIX);
    append(out, |writer| {
        let type_meta = writer.open(1);
        writer.text(1, api_version);
        writer.text(2, kind);
        writer.close(type_meta);
        writer.start(2, length as u64);
    });
}

/// Everything before the items of a list, which have `length` bytes with their `item_head`s.
pub fn list_head(kind: (&str, &str), metadata: &Value, length: usize, out: &mut Vec<u8>) -> Result<(), ProtoError> {
    let (mut meta, empty) = (Writer::default(), Object::new());
    meta.message(1, |writer| encode::object(list_meta(), metadata.as_object().unwrap_or(&empty), writer, 0))?;
    head(kind, meta.0.len() + length, out);
    out.extend(meta.0);
    Ok(())
}

pub fn item_head(length: usize, out: &mut Vec<u8>) {
    append(out, |writer| writer.start(2, length as u64));
}

/// A WatchEvent after its length in four bytes. `object` appends a body with its envelope.
pub fn watch_event<E>(event: &str, out: &mut Vec<u8>, object: impl FnOnce(&mut Vec<u8>) -> Result<(), E>) -> Result<(), E> {
    let start = out.len();
    out.extend([0; 4]);
    append(out, |writer| {
        writer.text(1, event);
        writer.message(2, |extension| extension.message(1, |raw| object(&mut raw.0)))
    })?;
    let length = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
    Ok(())
}
