//! The path that rules judge: what a server makes of it, however it is spelled. Else `/public/../admin` and `/%61dmin` would pass the rule for `/admin` by. Pure.

use std::borrow::Cow;

use percent_encoding::{percent_decode_str, percent_encode_byte};

/// Without escapes that need not be, without empty segments, `.` and `..`. True if it had one of the last two.
pub fn plain(path: &str) -> (Cow<'_, str>, bool) {
    let is_odd = |pair: &[u8]| matches!(pair, [b'%', _] | [b'/', b'/' | b'.']);
    if !path.starts_with('/') || !path.as_bytes().windows(2).any(is_odd) {
        return (path.into(), false);
    }
    let (unescaped, mut plain, mut has_dots) = (unescaped(path), String::from("/"), false);
    let mut is_folder = false;
    for segment in unescaped.split('/') {
        is_folder = matches!(segment, "" | "." | "..");
        has_dots |= is_folder && !segment.is_empty();
        if segment == ".." {
            plain.truncate(plain.trim_end_matches('/').rfind('/').unwrap_or_default() + 1);
        } else if !is_folder {
            plain.push_str(segment);
            plain.push('/');
        }
    }
    if !is_folder {
        plain.pop();
    }
    (plain.into(), has_dots)
}

/// The form that nginx matches locations against.
pub fn decoded(path: &str) -> String {
    percent_decode_str(&plain(path).0).decode_utf8_lossy().into_owned()
}

/// Only what may stand in a path as it is (RFC 3986, 3.3); the other escapes are in capitals.
fn unescaped(path: &str) -> String {
    let mut pieces = path.split('%');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for ((at, _), piece) in path.match_indices('%').zip(pieces) {
        let mut decoded = percent_decode_str(path.get(at..at + 3).unwrap_or_default());
        let (code, rest) = match (decoded.next(), decoded.next()) {
            (Some(code), None) => (code, &piece[2..]),
            // A lone `%` and what follows it must not become an escape that no rule has seen.
            _ => (b'%', piece),
        };
        if code.is_ascii_alphanumeric() || b"/-._~!$&'()*+,;=:@".contains(&code) {
            text.push(code.into());
        } else {
            text.push_str(percent_encode_byte(code));
        }
        text.push_str(rest);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings() {
        for (path, expected, has_dots) in [
            ("/a/b/", "/a/b/", false),
            ("*", "*", false),
            ("//a///b", "/a/b", false),
            ("/%61%2fb", "/a/b", false),
            ("/.well-known/x..", "/.well-known/x..", false),
            ("/a%20%c3%a4%3f%252e%é%4", "/a%20%C3%A4%3F%252e%25é%254", false),
            ("/./%%36%31", "/%2561", true),
            ("/a/./b/../c", "/a/c", true),
            ("/a/b/%2e%2E", "/a/", true),
            ("/a/..%2f../../b", "/b", true),
            ("/..", "/", true),
        ] {
            assert_eq!(plain(path), (expected.into(), has_dots), "{path}");
        }
    }
}
