//! Go reads any bytes in a JSON string: what is no letter becomes U+FFFD. For texts that were refused; must not be asked about all.

const REPLACEMENT: &str = "\u{fffd}";

/// The text without bytes that are no UTF-8 and without escaped halves of surrogate pairs. `None`: it has neither.
pub fn mended(json: &[u8]) -> Option<Vec<u8>> {
    let mut out = String::with_capacity(json.len());
    for chunk in json.utf8_chunks() {
        let mut rest = chunk.valid();
        while let Some(at) = rest.find('\\') {
            out.push_str(&rest[..at]);
            rest = &rest[at..];
            let (length, is_letter) = match unit(rest) {
                Some(0xd800..=0xdbff) if matches!(unit(&rest[6..]), Some(0xdc00..=0xdfff)) => (12, true),
                Some(0xd800..=0xdfff) => (6, false),
                _ => (if rest.starts_with(r"\\") { 2 } else { 1 }, true),
            };
            out.push_str(if is_letter { &rest[..length] } else { REPLACEMENT });
            rest = &rest[length..];
        }
        out.push_str(rest);
        chunk.invalid().iter().for_each(|_| out.push_str(REPLACEMENT));
    }
    (out.as_bytes() != json).then(|| out.into_bytes())
}

/// The number of the `\uXXXX` that the text begins with.
fn unit(text: &str) -> Option<u16> {
    u16::from_str_radix(text.strip_prefix(r"\u")?.get(..4)?, 16).ok()
}
