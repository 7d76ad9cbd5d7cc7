//! Flags as upstream's tools read them (Go's pflag), whose ways scripts rely on: flags and arguments in any order, `--name=value`, `--name value`,
//! `-n value`, `-nvalue`, `-it`, and `--`, after which nothing is a flag.

use std::collections::BTreeMap;
use std::num::{IntErrorKind, ParseIntError};
use std::time::Duration;

/// What a flag takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takes {
    /// `true` or `false`; the name alone is `true`.
    Switch,
    Text,
    Number,
    /// `1m30s`; also a bare number of seconds where upstream takes it.
    Time,
    /// Several, each also separated by commas.
    List,
    /// Several, whose commas are part of them.
    Each,
}

/// A flag of a command. Made by the functions below, in tables.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    pub name: &'static str,
    pub short: Option<char>,
    pub takes: Takes,
    pub default: &'static str,
    /// What the name without `=value` means; such a flag never takes the next word.
    pub alone: Option<&'static str>,
    /// Upstream says this when it is used.
    pub deprecated: Option<&'static str>,
    pub help: &'static str,
}

impl Flag {
    const fn new(name: &'static str, takes: Takes, help: &'static str) -> Self {
        Self { name, short: None, takes, default: "", alone: None, deprecated: None, help }
    }

    pub const fn switch(name: &'static str, help: &'static str) -> Self {
        Self { default: "false", alone: Some("true"), ..Self::new(name, Takes::Switch, help) }
    }

    pub const fn text(name: &'static str, help: &'static str) -> Self {
        Self::new(name, Takes::Text, help)
    }

    pub const fn number(name: &'static str, default: &'static str, help: &'static str) -> Self {
        Self { default, ..Self::new(name, Takes::Number, help) }
    }

    pub const fn time(name: &'static str, default: &'static str, help: &'static str) -> Self {
        Self { default, ..Self::new(name, Takes::Time, help) }
    }

    pub const fn list(name: &'static str, help: &'static str) -> Self {
        Self::new(name, Takes::List, help)
    }

    pub const fn each(name: &'static str, help: &'static str) -> Self {
        Self::new(name, Takes::Each, help)
    }

    pub const fn short(self, short: char) -> Self {
        Self { short: Some(short), ..self }
    }

    pub const fn default(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    pub const fn alone(self, value: &'static str) -> Self {
        Self { alone: Some(value), ..self }
    }

    pub const fn deprecated(self, instead: &'static str) -> Self {
        Self { deprecated: Some(instead), ..self }
    }

    /// The name as pflag's errors write it.
    fn shown(&self) -> String {
        self.short.map_or_else(|| format!("--{}", self.name), |short| format!("-{short}, --{}", self.name))
    }

    fn check(&self, value: &str) -> Result<(), FlagError> {
        let (function, cause) = match self.takes {
            Takes::Switch if boolean(value).is_none() => ("strconv.ParseBool", "invalid syntax"),
            Takes::Number => match value.parse::<i64>() {
                Ok(_) => return Ok(()),
                Err(error) => ("strconv.ParseInt", number_error(&error)),
            },
            Takes::Time if duration(value).is_none() => {
                return Err(FlagError(format!("invalid argument {value:?} for {:?} flag: time: invalid duration {value:?}", self.shown())));
            }
            _ => return Ok(()),
        };
        Err(FlagError(format!("invalid argument {value:?} for {:?} flag: {function}: parsing {value:?}: {cause}", self.shown())))
    }
}

/// pflag's words.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FlagError(String);

/// What a command line says: arguments, and the values of its flags.
#[derive(Clone, Debug, Default)]
pub struct Given {
    pub arguments: Vec<String>,
    /// How many of the arguments stand before `--`, if there is one.
    pub before_dashes: Option<usize>,
    flags: Vec<&'static Flag>,
    values: BTreeMap<&'static str, Vec<String>>,
}

impl Given {
    /// Reads the words that follow the command's name.
    pub fn read(words: &[String], flags: Vec<&'static Flag>) -> Result<Self, FlagError> {
        let mut given = Self { flags, ..Self::default() };
        let mut words = words.iter();
        while let Some(word) = words.next() {
            if word == "--" {
                given.before_dashes = Some(given.arguments.len());
                given.arguments.extend(words.cloned());
                break;
            } else if let Some(long) = word.strip_prefix("--") {
                given.long(long, &mut words)?;
            } else if word.len() > 1 && word.starts_with('-') {
                given.shorts(&word[1..], &mut words)?;
            } else {
                given.arguments.push(word.clone());
            }
        }
        Ok(given)
    }

    fn long<'a>(&mut self, word: &str, rest: &mut impl Iterator<Item = &'a String>) -> Result<(), FlagError> {
        let (name, value) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
        if name.is_empty() || name.starts_with('-') {
            return Err(FlagError(format!("bad flag syntax: --{word}")));
        }
        let dashed = name.replace('_', "-");
        let Some(flag) = self.flags.iter().copied().find(|flag| flag.name == dashed) else {
            return Err(FlagError(format!("unknown flag: --{name}")));
        };
        let value = match (value, flag.alone) {
            (Some(value), _) => value.to_owned(),
            (None, Some(alone)) => alone.to_owned(),
            (None, None) => rest.next().cloned().ok_or_else(|| FlagError(format!("flag needs an argument: --{name}")))?,
        };
        self.set(flag, value)
    }

    /// `-it`, `-nkube-system`, `-n=kube-system` or `-n kube-system`.
    fn shorts<'a>(&mut self, letters: &str, rest: &mut impl Iterator<Item = &'a String>) -> Result<(), FlagError> {
        let mut left = letters;
        while let Some(letter) = left.chars().next() {
            let Some(flag) = self.flags.iter().copied().find(|flag| flag.short == Some(letter)) else {
                return Err(FlagError(format!("unknown shorthand flag: {letter:?} in -{letters}")));
            };
            left = &left[letter.len_utf8()..];
            let value = match (left.strip_prefix('='), flag.alone) {
                (Some(value), _) if !value.is_empty() || flag.takes != Takes::Switch => value.to_owned(),
                (_, Some(alone)) => {
                    self.set(flag, alone.to_owned())?;
                    continue;
                }
                _ if !left.is_empty() => left.to_owned(),
                _ => rest.next().cloned().ok_or_else(|| FlagError(format!("flag needs an argument: {letter:?} in -{letters}")))?,
            };
            return self.set(flag, value);
        }
        Ok(())
    }

    fn set(&mut self, flag: &'static Flag, value: String) -> Result<(), FlagError> {
        flag.check(&value)?;
        if let Some(instead) = flag.deprecated {
            notice!("Flag --{} has been deprecated, {instead}", flag.name);
        }
        let values = self.values.entry(flag.name).or_default();
        match flag.takes {
            Takes::List => values.extend(separated(&value)),
            Takes::Each => values.push(value),
            _ => *values = vec![value],
        }
        Ok(())
    }

    /// Whether the flag stands on the command line.
    pub fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// The flag's value, or its default. A name that the command does not have is a mistake in this program, and reads as empty.
    pub fn text(&self, name: &str) -> &str {
        debug_assert!(self.flags.iter().any(|flag| flag.name == name), "no flag --{name}");
        match self.values.get(name).and_then(|values| values.last()) {
            Some(value) => value,
            None => self.flags.iter().find(|flag| flag.name == name).map_or("", |flag| flag.default),
        }
    }

    /// The flag's value where it is given and not empty.
    pub fn some(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    /// The value of a flag that all commands have; some have one of their own by that name instead, which takes several.
    pub fn common(&self, name: &str) -> Option<&str> {
        self.some(name).filter(|_| self.flags.iter().find(|flag| flag.name == name).is_some_and(|flag| flag.takes == Takes::Text))
    }

    pub fn on(&self, name: &str) -> bool {
        boolean(self.text(name)).unwrap_or_default()
    }

    pub fn number(&self, name: &str) -> i64 {
        self.text(name).parse().unwrap_or_default()
    }

    pub fn time(&self, name: &str) -> Duration {
        // A time from now that no clock can hold would panic.
        duration(self.text(name)).unwrap_or_default().min(Duration::from_secs(100 * 365 * 24 * 3600))
    }

    pub fn list(&self, name: &str) -> &[String] {
        self.values.get(name).map_or(&[], Vec::as_slice)
    }
}

/// A line of CSV: between quotes a comma is part of a value, and two quotes are one.
fn separated(text: &str) -> Vec<String> {
    let (mut values, mut value) = (Vec::new(), String::new());
    let (mut letters, mut is_quoted) = (text.chars().peekable(), false);
    while let Some(letter) = letters.next() {
        match letter {
            '"' if is_quoted && letters.next_if_eq(&'"').is_some() => value.push('"'),
            '"' if is_quoted || value.is_empty() => is_quoted = !is_quoted,
            ',' if !is_quoted => values.push(std::mem::take(&mut value)),
            _ => value.push(letter),
        }
    }
    values.push(value);
    values
}

/// What Go's `strconv.ParseBool` takes.
pub fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Why Go does not take a text for a whole number.
pub fn number_error(error: &ParseIntError) -> &'static str {
    match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range",
        _ => "invalid syntax",
    }
}

/// Go has no longer times. The end of one that is much longer is a moment that the clock cannot hold.
fn is_possible(time: &Duration) -> bool {
    i64::try_from(time.as_nanos()).is_ok()
}

/// Go's durations, and bare seconds. Negative ones, which some flags take for "no limit", read as zero.
pub fn duration(text: &str) -> Option<Duration> {
    if let Ok(seconds) = text.parse::<i64>() {
        return Some(Duration::from_secs(seconds.max(0).unsigned_abs())).filter(is_possible);
    }
    if let Some(positive) = text.strip_prefix('-').filter(|rest| !rest.starts_with('-')) {
        return duration(positive).map(|_| Duration::ZERO);
    }
    let (mut left, mut total) = (text, 0.0);
    while !left.is_empty() {
        let digits = left.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let number: f64 = left[..digits].parse().ok()?;
        let rest = &left[digits..];
        let unit = rest.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(rest.len());
        total += number
            * match &rest[..unit] {
                "h" => 3600.0,
                "m" => 60.0,
                "s" => 1.0,
                "ms" => 1e-3,
                "us" | "µs" => 1e-6,
                "ns" => 1e-9,
                _ => return None,
            };
        left = &rest[unit..];
    }
    Duration::try_from_secs_f64(total).ok().filter(is_possible)
}

#[cfg(test)]
mod tests {
    use super::*;

    static FLAGS: &[Flag] = &[
        Flag::text("namespace", "").short('n'),
        Flag::switch("stdin", "").short('i'),
        Flag::switch("tty", "").short('t'),
        Flag::text("dry-run", "").default("none").alone("unchanged"),
        Flag::number("tail", "-1", ""),
        Flag::time("timeout", "0s", ""),
        Flag::list("sort", ""),
        Flag::each("env", "").short('e'),
    ];

    fn read(line: &str) -> Result<Given, String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        Given::read(&words, FLAGS.iter().collect()).map_err(|error| error.to_string())
    }

    #[test]
    fn flags_in_all_their_forms() {
        for line in ["-n a x", "-na x", "-n=a x", "--namespace a x", "--namespace=a x", "x -n b -n a"] {
            let given = read(line).unwrap();
            assert_eq!((given.text("namespace"), given.arguments.as_slice()), ("a", &["x".to_owned()][..]), "{line}");
        }
        let given = read("x -it --dry-run y --tail=5 --timeout 1m30s --sort a,b --sort c -e A=1,2 -- -n z").unwrap();
        assert!(given.on("stdin") && given.on("tty"));
        assert_eq!((given.text("dry-run"), given.number("tail"), given.time("timeout").as_secs()), ("unchanged", 5, 90));
        assert_eq!((given.list("sort").len(), given.list("env")), (3, &["A=1,2".to_owned()][..]));
        assert_eq!((given.arguments.join(" "), given.before_dashes), ("x y -n z".to_owned(), Some(2)));
        assert_eq!(read(r#"--sort "a,""b",c"d"#).unwrap().list("sort"), ["a,\"b", "c\"d"]);
        assert_eq!(read("--dry_run=server").unwrap().text("dry-run"), "server");
        assert!(!read("--stdin=false").unwrap().on("stdin"));
    }

    #[test]
    fn mistakes_in_pflags_words() {
        for (line, words) in [
            ("--foo", "unknown flag: --foo"),
            ("-ix", "unknown shorthand flag: 'x' in -ix"),
            ("--namespace", "flag needs an argument: --namespace"),
            ("-n", "flag needs an argument: 'n' in -n"),
            ("--tail=x", r#"invalid argument "x" for "--tail" flag: strconv.ParseInt: parsing "x": invalid syntax"#),
            (
                "--tail=9999999999999999999",
                r#"invalid argument "9999999999999999999" for "--tail" flag: strconv.ParseInt: parsing "9999999999999999999": value out of range"#,
            ),
            ("--tty=x", r#"invalid argument "x" for "-t, --tty" flag: strconv.ParseBool: parsing "x": invalid syntax"#),
            ("--timeout=x", r#"invalid argument "x" for "--timeout" flag: time: invalid duration "x""#),
        ] {
            assert_eq!(read(line).unwrap_err(), words, "{line}");
        }
    }
}
