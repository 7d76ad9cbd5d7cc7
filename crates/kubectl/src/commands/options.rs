//! `kubectl options`.

use anyhow::Result;

use crate::command::{Call, Command, Completes};
use crate::{help, output, session};

pub static OPTIONS: Command = Command {
    name: "options",
    about: "Print the list of flags inherited by all commands",
    completes: Completes::Nothing,
    run: Some(|call| Box::pin(async move { run(&call) })),
    ..Command::EMPTY
};

fn run(_: &Call) -> Result<()> {
    let mut flags: Vec<_> = session::FLAGS.iter().collect();
    flags.sort_by_key(|flag| flag.name);
    let flags: Vec<String> = flags.into_iter().map(help::described).collect();
    output::write(&format!("The following options can be passed to any command:\n\n{}\n", flags.join("\n")));
    Ok(())
}
