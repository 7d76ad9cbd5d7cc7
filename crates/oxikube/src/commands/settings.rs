//! The flags of `up` and `join` that change the configuration, generated from its table of keys.

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use node_state::config::{Changes, KEYS, Key, Scope, Shape, with_absolute_path};
use serde_json::{Value, json};

pub struct Settings<const IS_JOIN: bool>(pub Changes);

fn keys(is_join: bool) -> impl Iterator<Item = &'static Key> {
    KEYS.iter().filter(move |key| is_join || key.scope != Scope::Join)
}

fn parse(shape: Shape, text: &str) -> anyhow::Result<Value> {
    Ok(match shape {
        Shape::Switch => json!(text.parse::<bool>()?),
        Shape::Number => json!(text.parse::<u64>()?),
        Shape::Path => serde_json::to_value(super::absolute(text)?)?,
        Shape::Args => json!(with_absolute_path(text)),
        Shape::Text | Shape::Secret | Shape::List => json!(text),
    })
}

fn flag(key: &'static Key) -> Arg {
    let help = match (key.default)() {
        _ if key.name == node_state::config::VERSION_KEY => format!("{} [default: {}]", key.help, api::release::Release::DEFAULT),
        Value::String(default) => format!("{} [default: {default}]", key.help),
        Value::Number(default) => format!("{} [default: {default}]", key.help),
        Value::Array(_) => format!("{} (repeatable)", key.help),
        _ => key.help.to_owned(),
    };
    let arg = Arg::new(key.name).help(help).value_parser(|text: &str| parse(key.shape, text));
    if key.name == "server" {
        return arg.value_name("SERVER");
    }
    let heading = match key.scope {
        Scope::Node => "Node settings",
        Scope::ControlPlane => "Control-plane settings",
        Scope::Cluster => "Cluster-wide settings",
        Scope::Join => "Joining",
    };
    let arg = arg.long(key.name).aliases(key.aliases).short((key.name == "v").then_some('v')).help_heading(heading);
    match key.shape {
        Shape::Switch => arg.value_name("BOOL").num_args(0..=1).require_equals(true).default_missing_value("true"),
        Shape::Number => arg.value_name("NUMBER"),
        Shape::Path => arg.value_name("PATH"),
        Shape::Text | Shape::Secret => arg.value_name("VALUE"),
        Shape::List => arg.value_name("VALUE").action(ArgAction::Append).value_delimiter(','),
        Shape::Args => arg.value_name("NAME=VALUE").action(ArgAction::Append),
    }
}

impl<const IS_JOIN: bool> Args for Settings<IS_JOIN> {
    fn augment_args(command: Command) -> Command {
        let help = "Reset a setting to its default, or remove one item of a list, such as kubelet-arg=max-pods (repeatable)";
        command
            .arg(Arg::new("unset").long("unset").value_name("KEY[=NAME]").action(ArgAction::Append).help(help))
            .args(keys(IS_JOIN).map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const IS_JOIN: bool> FromArgMatches for Settings<IS_JOIN> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(changes(matches, keys(IS_JOIN))))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn changes(matches: &ArgMatches, keys: impl Iterator<Item = &'static Key>) -> Changes {
    let mut changes = Changes { unset: matches.get_many("unset").into_iter().flatten().cloned().collect(), ..Changes::default() };
    for key in keys {
        let Some(mut values) = matches.get_many::<Value>(key.name).map(Iterator::cloned) else { continue };
        let is_list = matches!(key.shape, Shape::List | Shape::Args);
        changes.set.set(key.name, if is_list { values.collect() } else { values.next().unwrap_or_default() });
    }
    changes
}

/// The backup settings, as flags that apply to one command and are not stored.
pub struct BackupSettings<const IS_SAVE: bool>(pub Changes);

fn backup_keys(is_save: bool) -> impl Iterator<Item = &'static Key> {
    let is_content = move |name| is_save && matches!(name, "backup-volumes" | "backup-include" | "backup-recipient");
    KEYS.iter().filter(move |key| key.name == "backup-dir" || key.name.starts_with("backup-s3-") || is_content(key.name))
}

impl<const IS_SAVE: bool> Args for BackupSettings<IS_SAVE> {
    fn augment_args(command: Command) -> Command {
        let unset = Arg::new("unset")
            .long("unset")
            .value_name("KEY")
            .action(ArgAction::Append)
            .help("Ignore one of the node's settings (repeatable)");
        command.args(backup_keys(IS_SAVE).map(flag).chain([unset]).map(|arg| arg.help_heading("Settings for this command only")))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const IS_SAVE: bool> FromArgMatches for BackupSettings<IS_SAVE> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(changes(matches, backup_keys(IS_SAVE))))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_given_flags_are_changes_even_at_their_default() {
        let line = "join --control-plane a:1 --wait 120 -v 4 --ingress=false --tls-san a,b --kubelet-arg x=1,2 --cri-socket /s";
        let matches = Settings::<true>::augment_args(Command::new("join")).get_matches_from(line.split(' '));
        let expected = json!({ "control-plane": true, "server": "a:1", "wait": 120, "v": 4, "ingress": false,
            "apiserver-cert-extra-sans": ["a", "b"], "kubelet-arg": ["x=1,2"], "container-runtime-endpoint": "/s" });
        assert_eq!(json!(Settings::<true>::from_arg_matches(&matches).unwrap().0.set), expected);
    }
}
