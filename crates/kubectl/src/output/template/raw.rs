//! Go's strings hold any bytes, and people get keystores out of secrets by `base64decode`. On their way through a template, bytes that are not UTF-8 are the
//! last letters of Unicode, which are for private use.

/// Stands for the byte 0; only those from 0x80 on are needed.
const BASE: u32 = 0x10_ff00;

fn byte(letter: char) -> Option<u8> {
    u8::try_from(u32::from(letter).checked_sub(BASE)?).ok().filter(|byte| !byte.is_ascii())
}

pub fn text(bytes: &[u8]) -> String {
    let letter = |byte: &u8| char::from_u32(BASE + u32::from(*byte));
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for valid in chunk.valid().chars() {
            match byte(valid) {
                Some(_) => text.extend(valid.to_string().as_bytes().iter().filter_map(letter)),
                None => text.push(valid),
            }
        }
        text.extend(chunk.invalid().iter().filter_map(letter));
    }
    text
}

pub fn bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for letter in text.chars() {
        match byte(letter) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}
