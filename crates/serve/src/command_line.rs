//! Captures a component's flags for `/flagz`, without credentials.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use clap::{Arg, ArgMatches, Args, Command, Error, FromArgMatches};

const REDACTED: &str = "CLASSIFIED";

/// The value of every flag of the options `T`. Flatten it as the first field of `T`: clap removes each value as it fills a field.
pub struct CommandLine<T> {
    flags: BTreeMap<String, String>,
    options: PhantomData<fn() -> T>,
}

impl<T> CommandLine<T> {
    pub fn flags(&self) -> BTreeMap<String, String> {
        self.flags.clone()
    }
}

impl<T> Default for CommandLine<T> {
    fn default() -> Self {
        Self { flags: BTreeMap::new(), options: PhantomData }
    }
}

impl<T> Clone for CommandLine<T> {
    fn clone(&self) -> Self {
        Self { flags: self.flags(), options: PhantomData }
    }
}

impl<T> std::fmt::Debug for CommandLine<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CommandLine")
    }
}

impl<T: Args> Args for CommandLine<T> {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

impl<T: Args> FromArgMatches for CommandLine<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let command = T::augment_args(Command::new("component"));
        Ok(Self { flags: command.get_arguments().filter_map(|flag| entry(flag, matches)).collect(), options: PhantomData })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn entry(flag: &Arg, matches: &ArgMatches) -> Option<(String, String)> {
    let name = flag.get_long()?;
    let values = matches.try_get_raw(flag.get_id().as_str()).ok()??.map(|value| value.to_string_lossy());
    Some((name.to_owned(), redact(name, &values.collect::<Vec<_>>().join(","))))
}

fn redact(name: &str, value: &str) -> String {
    if ["token", "password", "secret"].iter().any(|suffix| name.ends_with(suffix)) {
        return REDACTED.into();
    }
    let without_user = |(index, part): (usize, &str)| match part.rsplit_once('@') {
        Some((_, host)) if index > 0 => format!("{REDACTED}@{host}"),
        _ => part.to_owned(),
    };
    value.split("://").enumerate().map(without_user).collect::<Vec<_>>().join("://")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_redacted() {
        assert_eq!(redact("etcd-servers", "https://root:p@ss@a:2379,https://b"), "https://CLASSIFIED@a:2379,https://b");
        assert_eq!(redact("bootstrap-token", "abc"), "CLASSIFIED");
        assert_eq!(redact("token-auth-file", "/etc/a@b"), "/etc/a@b");
    }
}
