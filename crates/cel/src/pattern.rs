//! Regular expressions as Go reads them (RE2), for the engine of this program: what the two read differently is written otherwise.
//! `a**`, which Go refuses, means `a*`.

use regex::{Regex, RegexBuilder};

/// How much memory a compiled pattern may take: what others write must not fill the server.
const SIZE_LIMIT: usize = 1 << 20;

/// Those of schemas are an administrator's, and `\p{L}{0,256}` alone takes ten megabytes.
const SCHEMA_SIZE_LIMIT: usize = 64 << 20;

/// An error is one line that says what is wrong.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    within(pattern, SIZE_LIMIT)
}

pub fn of_schema(pattern: &str) -> Result<Regex, String> {
    within(pattern, SCHEMA_SIZE_LIMIT)
}

fn within(pattern: &str, limit: usize) -> Result<Regex, String> {
    let built = RegexBuilder::new(&translated(pattern)).size_limit(limit).build();
    built.map_err(|error| {
        let cause = error.to_string();
        cause.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
    })
}

/// Classes of letters know ASCII alone.
fn class(letter: char) -> Option<&'static str> {
    Some(match letter {
        'd' => "0-9",
        'w' => "0-9A-Za-z_",
        's' => r"\t\n\x0C\r ",
        _ => return None,
    })
}

fn translated(pattern: &str) -> String {
    let mut out = String::with_capacity(pattern.len() + 8);
    let mut rest = pattern;
    // The text of a class so far, which begins behind its bracket.
    let mut class_begin: Option<usize> = None;
    while let Some(first) = rest.chars().next() {
        let behind = &rest[first.len_utf8()..];
        let next = behind.chars().next();
        let is_in_class = class_begin.is_some();
        rest = behind;
        match (first, next) {
            ('\\', Some('Q')) if !is_in_class => {
                let (quoted, after) = behind[1..].split_once(r"\E").unwrap_or((&behind[1..], ""));
                out.push_str(&regex::escape(quoted));
                rest = after;
            }
            // A backslash with one digit but 0 would refer to a group.
            ('\\', Some(digit @ '0'..='7')) if digit == '0' || behind[1..].starts_with(|c: char| c.is_digit(8)) => {
                let length = behind.chars().take(3).take_while(|c| c.is_digit(8)).count();
                out.push_str(&format!("\\x{{{:x}}}", u32::from_str_radix(&behind[..length], 8).unwrap_or_default()));
                rest = &behind[length..];
            }
            ('\\', Some(letter)) => {
                match (class(letter), class(letter.to_ascii_lowercase())) {
                    (Some(known), _) if is_in_class => out.push_str(known),
                    (Some(known), _) => out.extend(["[", known, "]"]),
                    (None, Some(known)) => out.extend(["[^", known, "]"]),
                    (None, None) if matches!(letter, '<' | '>') => out.push(letter),
                    (None, None) if letter == 'b' && !is_in_class => out.push_str(r"(?-u:\b)"),
                    (None, None) => out.extend([first, letter]),
                }
                rest = &behind[letter.len_utf8()..];
                // The name of a class, or the number of a letter.
                if let ('p' | 'P' | 'x', Some(end)) = (letter, rest.find('}').filter(|_| rest.starts_with('{'))) {
                    out.push_str(&rest[..=end]);
                    rest = &rest[end + 1..];
                }
                // No range begins with a class: `[\w-.]`.
                if is_in_class
                    && "dDsSwWpP".contains(letter)
                    && let Some(after) = rest.strip_prefix('-')
                {
                    out.push_str(r"\-");
                    rest = after;
                }
            }
            ('[', _) if !is_in_class => {
                out.push('[');
                if let Some(after) = behind.strip_prefix('^') {
                    out.push('^');
                    rest = after;
                }
                class_begin = Some(out.len());
            }
            ('[', Some(':')) if behind.contains(":]") => {
                let end = behind.find(":]").unwrap_or_default() + 2;
                out.push('[');
                out.push_str(&behind[..end]);
                rest = &behind[end..];
            }
            // As the first letter it is one of the class.
            (']', _) if class_begin.is_some_and(|begin| begin < out.len()) => {
                out.push(']');
                class_begin = None;
            }
            // These would be classes in classes, and sets of them.
            ('[' | ']', _) if is_in_class => out.extend(['\\', first]),
            ('&' | '~', Some(same)) if is_in_class && same == first => out.extend(['\\', first]),
            ('-', Some('-')) if is_in_class => {
                // The first of a class stands for itself, a later one for a range up to the second.
                let is_first = class_begin == Some(out.len());
                out.push_str(if is_first { r"\--" } else { r"-\-" });
                rest = &behind[1..];
            }
            // Nothing asks for groups by their names, and Go allows one twice.
            ('(', Some('?')) if !is_in_class && behind.starts_with("?P<") => {
                out.push('(');
                rest = behind.split_once('>').map_or(behind, |(_, after)| after);
            }
            ('{', _) if !is_in_class && !is_repetition(behind) => out.push_str(r"\{"),
            _ => out.push(first),
        }
    }
    out
}

/// Whether `3}`, `3,}` or `3,5}` follows an open brace.
fn is_repetition(text: &str) -> bool {
    let Some((inner, _)) = text.split_once('}') else { return false };
    let (least, most) = inner.split_once(',').unwrap_or((inner, ""));
    !least.is_empty() && least.bytes().chain(most.bytes()).all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_go() {
        for (pattern, fits, does_not) in [
            (r"^\d+$", "12", "\u{0663}"),
            (r"^\w\W$", "a-", "\u{e9}-"),
            (r"^[\d.]+$", "1.2", "a"),
            (r"^[^\s\W]+$", "ab", "a b"),
            (r"^[\S]$", "a", " "),
            (r"^[[]$", "[", "a"),
            (r"^[]a]+$", "a]", "b"),
            (r"^[^]a]+$", "b", "]"),
            (r"^[a&&b]+$", "&a", "c"),
            (r"^[!--]+$", "!+-", "."),
            (r"^[--a]+$", "-5a", "!"),
            (r"^[[:alpha:]_]+$", "a_", "1"),
            (r"^\Qa.b\E$", "a.b", "axb"),
            (r"^{a}$", "{a}", "a"),
            (r"^a{2,3}$", "aa", "a"),
            (r"^(?:[-A-Za-z0-9/._~!$&'()*+,;=:@]|[%][0-9a-fA-F]{2})+$", "/a%2F", "/a%2"),
            (r"^[\w-.]+$", "a-.", "+"),
            (r"^[\s-_]+$", " -_", "A"),
            (r"^[\p{L}-_]+$", "a-_", "1"),
            (r"^\<[\<\>]\>$", "<<>", "a"),
            (r"^[\000-\037]\101$", "\nA", " A"),
            (r"\bl", "\u{e9}l", "el"),
            (r"(?P<a>x)(?P<a>y)", "xy", "x"),
            (r"^\p{L}+$", "\u{e9}", "1"),
            (r"^[\p{Lu}\x{31}]+$", "A1", "a"),
        ] {
            let regex = compile(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
            assert!(regex.is_match(fits) && !regex.is_match(does_not), "{pattern}: {}", translated(pattern));
        }
        for wrong in ["(", "[a", r"\"] {
            assert!(compile(wrong).is_err(), "{wrong}");
        }
    }
}
