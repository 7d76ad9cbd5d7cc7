//! Which flags were typed: a value alone does not tell, for it may be the usual one.

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

/// The names of their fields. It adds no flag, and must be the first field that is read: clap takes out what it has read.
#[derive(Clone, Debug, Default)]
pub struct Typed(Vec<clap::Id>);

impl Typed {
    /// `new` if the flag of this field was typed.
    pub fn pick<T>(&self, field: &str, old: T, new: T) -> T {
        if self.0.iter().any(|id| id == field) { new } else { old }
    }
}

impl clap::FromArgMatches for Typed {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.ids().filter(|id| matches.value_source(id.as_str()) == Some(ValueSource::CommandLine)).cloned().collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

impl clap::Args for Typed {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
