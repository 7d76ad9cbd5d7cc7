//! The help texts, made from the table of commands.

use std::fmt::Write;

use crate::command::Command;
use crate::flags::{Flag, Takes};

/// What the last command of the path does and takes.
pub fn text(path: &[&'static Command]) -> String {
    let Some(command) = path.last() else { return String::new() };
    let names: Vec<&str> = path.iter().map(|command| command.name).collect();
    let name = names.join(" ");
    let mut out = format!("{}.\n", command.about.trim_end_matches('.'));
    if !command.long.is_empty() {
        _ = write!(out, "\n{}\n", command.long);
    }
    if !command.aliases.is_empty() {
        _ = write!(out, "\nAliases:\n{}, {}\n", command.name, command.aliases.join(", "));
    }
    if !command.examples.is_empty() {
        _ = write!(out, "\nExamples:\n{}", indented(command.examples));
    }
    if !command.commands.is_empty() {
        out += "\nAvailable Commands:\n";
        let width = command.commands.iter().map(|command| command.name.len()).max().unwrap_or_default();
        let shown = command.commands.iter().filter(|command| !command.about.is_empty());
        shown.for_each(|command| _ = writeln!(out, "  {:<width$}   {}", command.name, command.about));
    }
    let mut flags: Vec<&Flag> = command.own_flags().collect();
    if !flags.is_empty() {
        flags.sort_by_key(|flag| flag.name);
        out += "\nOptions:\n";
        out += &flags.into_iter().map(described).collect::<Vec<_>>().join("\n");
    }
    let usage = if command.run.is_none() { "[flags] [options]".to_owned() } else { format!("{} [options]", command.usage) };
    _ = write!(out, "\nUsage:\n  {name} {}\n", usage.trim_start());
    if command.run.is_none() {
        _ = write!(out, "\nUse \"{name} <command> --help\" for more information about a given command.");
    }
    out + "\nUse \"kubectl options\" for a list of global command-line options (applies to all commands).\n"
}

/// A flag as upstream's help shows it.
pub fn described(flag: &Flag) -> String {
    let short = flag.short.map_or_else(String::new, |short| format!("-{short}, "));
    let default = match flag.takes {
        Takes::Text => format!("'{}'", flag.default),
        Takes::List | Takes::Each => "[]".to_owned(),
        _ => flag.default.to_owned(),
    };
    format!("    {short}--{}={default}:\n\t{}\n", flag.name, flag.help)
}

fn indented(text: &str) -> String {
    text.lines().map(|line| if line.is_empty() { "\n".to_owned() } else { format!("  {line}\n") }).collect()
}
