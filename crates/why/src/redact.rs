//! Hides credentials in text: by their syntax, and by comparison with known secret values. Pure.

use std::collections::HashMap;
use std::sync::LazyLock;

use base64::prelude::{BASE64_STANDARD, Engine};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use regex::Regex;

pub const HIDDEN: &str = "<hidden>";
/// Any run of this many bytes that a secret also contains is hidden, because programs truncate and split values.
const WINDOW: usize = 8;
/// Shorter parts of a value would match all over the text.
const MIN_FRAGMENT: usize = 3;

/// How the name of a variable, key, flag or header ends if its value is a credential.
const NAME: &str = r"(?i:pass(?:word|wd|phrase)|(?:\b|_)(?:pass|pwd?|auth|sig|salt)|token|secret|signature|credentials?|authorization|cookie|(?:_|(?:access|account|api|certificate|encryption|license|master|private|secret|signing)[-.]?)key(?:_base)?)_?[0-9]*";
const QUOTED: &str = r#"\\"(?u:.)*?\\"|"(?u:\\.|[^"\\\n])*"|'(?u:[^'\n])*'"#;

/// The one capture group of each pattern is the credential.
static SYNTAX: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    let patterns = [
        r"(-----BEGIN [A-Z ]*PRIVATE KEY-----(?su:.)*?(?:-----END [A-Z ]*-----|\z))",
        r"://((?u:[^/\s])+)@",
        // A password with an unescaped slash, but not a port followed by a path.
        r"://[\w.%-]*:([0-9]*(?u:[^/\s0-9]\S*))@",
        r"\w:((?u:\S)+)@(?:tcp|unix)\(",
        r"(eyJ[\w-]+\.[\w-]+\.[\w-]+)",
        r"\b[a-z0-9]{6}\.([a-z0-9]{16})\b",
        r"\b(?:Bearer|Basic) ([\w.~+/=-]{8,})",
        r"(?i:-header)=[\w-]+:((?u:.)*)",
        r#"(?:\B-u|--user)(?:[ =]|",")[\w.@-]+:((?u:[^\s"])+)"#,
        &format!(r#"{NAME}(?:=| = |\\?["']: ?)({QUOTED}|(?u:[^\s"])+)"#),
        &format!(r#"\B--?[\w.-]*(?:{NAME}|requirepass)(?: |",")({QUOTED}|(?u:[^\s"-][^\s"]*))"#),
        // In the middle of a line, `token: ` more often introduces the cause of an error.
        &format!(r"(?m:^[ \t-]*[\w.-]*{NAME}:|(?i:password:|^requirepass))[ \t]+((?u:.)+)"),
    ];
    patterns.into_iter().map(compile).collect()
});

/// Words with bytes that a program has escaped or replaced.
static ESCAPED: LazyLock<Regex> = LazyLock::new(|| compile(r"(?u:[^ \n]*(?:\\[xuU0-7abfv]|[\x00-\x09\x0b-\x1f\x7f\x{fffd}])[^ \n]*)"));

fn compile(pattern: &str) -> Regex {
    Regex::new(&format!("(?-u){pattern}")).expect("the expression is constant")
}

fn find_credentials(text: &str) -> impl Iterator<Item = regex::Match<'_>> {
    SYNTAX.iter().flat_map(move |pattern| pattern.captures_iter(text)).filter_map(|groups| groups.get(1))
}

pub fn is_credential_name(name: &str) -> bool {
    static END: LazyLock<Regex> = LazyLock::new(|| compile(&format!("{NAME}$")));
    END.is_match(name)
}

/// Hides what its syntax marks as a credential: in URLs, assignments, flags and headers, and tokens and private keys.
pub fn credentials(text: &str) -> String {
    Secrets::default().mask(text)
}

/// Known secret values, in each form that a program is likely to print.
#[derive(Default)]
pub(crate) struct Secrets {
    forms: Vec<Vec<u8>>,
    has_binary: bool,
}

impl Secrets {
    pub fn add(&mut self, value: &[u8]) {
        let text = String::from_utf8_lossy(value);
        self.has_binary |= text.contains(|c: char| c == char::REPLACEMENT_CHARACTER || (c.is_control() && !"\r\n\t".contains(c)));
        // However a program escapes the other bytes, it prints these runs unchanged.
        let fragments = value.split(|byte| !byte.is_ascii_graphic() || b"\"'\\<>&".contains(byte));
        let is_word = !text.trim().contains('\n') || self.has_binary;
        self.forms.extend(fragments.filter(|part| is_word && part.len() >= MIN_FRAGMENT).map(Vec::from));
        for line in text.lines().map(str::trim) {
            // A quoted value in a quoted error is escaped twice.
            let escape = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\t', r"\t");
            self.forms.push(line.into());
            if line.contains(['\\', '"', '\t']) {
                self.forms.extend([escape(line), escape(&escape(line))].map(Vec::from));
            }
        }
        // The base64 form depends on the value's offset in what was encoded.
        let shifted = [1, 2].into_iter().filter_map(|offset| value.get(offset..)).filter(|rest| rest.len() >= MIN_FRAGMENT);
        self.forms.extend(shifted.chain([value]).map(|bytes| BASE64_STANDARD.encode(bytes).into()));
        self.forms.extend([hex::encode(value), percent_encode(value, NON_ALPHANUMERIC).to_string()].map(Vec::from));
        self.add_embedded(&text);
    }

    /// A setting that is not stored in a Secret, but may be or contain a credential.
    pub fn add_setting(&mut self, name: &str, value: &str) {
        if is_credential_name(name) && !is_switch(value) { self.add(value.as_bytes()) } else { self.add_embedded(value) }
    }

    fn add_embedded(&mut self, text: &str) {
        let found = find_credentials(text).filter_map(|found| found.as_str().trim_matches(['"', '\'', '\\', '\r']).splitn(2, ':').last());
        self.forms.extend(found.filter(|value| value.len() >= MIN_FRAGMENT && !is_switch(value)).map(Vec::from));
    }

    pub fn mask(&self, text: &str) -> String {
        let mut hidden = self.positions(text.as_bytes());
        let escaped = self.has_binary.then(|| ESCAPED.find_iter(text));
        find_credentials(text).chain(escaped.into_iter().flatten()).for_each(|found| hidden[found.range()].fill(true));
        let mut masked = String::new();
        for (at, character) in text.char_indices() {
            if !hidden[at..at + character.len_utf8()].contains(&true) {
                masked.push(character);
            } else if !masked.ends_with(HIDDEN) {
                masked.push_str(HIDDEN);
            }
        }
        masked
    }

    /// Whether each byte is part of a secret. Takes time linear in the sizes of both.
    fn positions(&self, text: &[u8]) -> Vec<bool> {
        let mut hidden = vec![false; text.len()];
        for width in 1..=WINDOW {
            let mut parts =
                self.forms.iter().filter(|form| form.len().min(WINDOW) == width).flat_map(|form| form.windows(width)).peekable();
            if parts.peek().is_some() {
                let mut starts = HashMap::<&[u8], Vec<usize>>::new();
                text.windows(width).enumerate().for_each(|(at, window)| starts.entry(window).or_default().push(at));
                parts.filter_map(|part| starts.remove(part)).flatten().for_each(|at| hidden[at..at + width].fill(true));
            }
        }
        hidden
    }
}

/// As in `automountServiceAccountToken: false`.
pub(crate) fn is_switch(value: &str) -> bool {
    matches!(value, "true" | "false" | "yes" | "no")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_found_by_their_syntax() {
        for text in [
            "postgres://app:hush@db/app",
            "redis://:a/hush@cache",
            "app:hush@tcp(db:3306)/app",
            "https://a.test/?x=1&access_token=hush",
            "Server=db;Pwd=a&hush;",
            "DB_PASS='a hush'",
            "STRIPE_KEY=hush",
            r#"{"clientSecret": "a \" hush"}"#,
            r#"error="{\"token\":\"hush\"}""#,
            r#"["--db-password","hush"]"#,
            "curl -u app:hush a.test",
            "db:\n  apiKey: a hush\n",
            "password = hush",
        ] {
            assert!(!credentials(text).contains("hush"), "{text}");
        }
        for text in ["failed to fetch token: 401", "imagePullSecrets: none", "https://a.test:5000/app@sha256:1", "key=a/b bypass=1"] {
            assert_eq!(credentials(text), text);
        }
    }

    #[test]
    fn secrets_are_found_escaped_encoded_and_in_part() {
        for (secret, text, expected) in [
            (&b"hush\0end"[..], r#"got "V=hush\x00end" here"#, "got <hidden> here"),
            (b"\xff\x01a\xfe", r"got \xff\x01a\xfe", "got <hidden>"),
            (b"\xffa\xfe", "got \u{fffd}a\u{fffd}", "got <hidden>"),
            (b"one\nhush\"more", r#"got one\nhush\"more"#, r"got <hidden>\n<hidden>"),
            (b"hush-0123456789", "got hush-012...", "got <hidden>..."),
            (b"host: db\npassword: hush\n", "got hush", "got <hidden>"),
            (b"amqp://app:hush@mq", "got hush", "got <hidden>"),
            (b"h/sh", "h%2Fsh 682f7368 aC9zaA==", "<hidden> <hidden> <hidden>"),
            (b"", "caf\u{e9}", "caf\u{e9}"),
        ] {
            let mut secrets = Secrets::default();
            secrets.add(secret);
            assert_eq!(secrets.mask(text), expected);
        }
    }
}
