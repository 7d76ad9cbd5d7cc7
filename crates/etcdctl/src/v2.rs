//! The commands and flags of the removed v2 API, which many courses still teach, and their v3 equivalents.

use std::ffi::OsString;

use clap::Command;

const COMMANDS: &[(&str, &str)] = &[
    ("set", "etcdctl put KEY VALUE"),
    ("mk", r#"printf 'create("KEY") = "0"\n\nput KEY VALUE\n\n\n' | etcdctl txn"#),
    ("update", r#"printf 'create("KEY") > "0"\n\nput KEY VALUE\n\n\n' | etcdctl txn"#),
    ("rm", "etcdctl del KEY"),
    ("ls", "etcdctl get --prefix --keys-only DIR/"),
    ("mkdir", NO_DIRECTORIES),
    ("setdir", NO_DIRECTORIES),
    ("updatedir", "etcdctl lease keep-alive --once LEASE  # keys that share a lease expire together"),
    ("rmdir", "etcdctl del --prefix DIR/  # also deletes all keys under it"),
    ("exec-watch", "etcdctl watch KEY -- COMMAND"),
    ("cluster-health", "etcdctl endpoint health --cluster"),
    ("backup", "etcdctl snapshot save FILE"),
    ("user remove", "etcdctl user delete USER"),
    ("user grant", "etcdctl user grant-role USER ROLE"),
    ("user revoke", "etcdctl user revoke-role USER ROLE"),
    ("role remove", "etcdctl role delete ROLE"),
    ("role grant", "etcdctl role grant-permission ROLE readwrite KEY"),
    ("role revoke", "etcdctl role revoke-permission ROLE KEY"),
];
const NO_DIRECTORIES: &str = "etcdctl put DIR/KEY VALUE  # v3 has key prefixes instead of directories";

/// Global flags that take a value.
const GLOBAL_FLAGS: &[(&str, &str)] = &[
    ("--ca-file", "--cacert"),
    ("--cert-file", "--cert"),
    ("--key-file", "--key"),
    ("--peers", "--endpoints"),
    ("--endpoint", "--endpoints"),
    ("-C", "--endpoints"),
    ("--username", "--user"),
    ("-u", "--user"),
    ("--output", "--write-out"),
    ("-o", "--write-out"),
    ("--timeout", "--dial-timeout"),
    ("--total-timeout", "--command-timeout"),
];

const OTHER_FLAGS: &[(&str, &str)] = &[
    ("--version", "etcdctl version"),
    ("--recursive", "--prefix"),
    ("-r", "--prefix"),
    ("--after-index", "--rev"),
    ("--quorum", "--consistency=l"),
    ("--sort", "--sort-by=KEY"),
    ("--ttl", "--lease, with an ID from `etcdctl lease grant TTL`"),
    ("--swap-with-value", "etcdctl txn"),
    ("--swap-with-index", "etcdctl txn"),
    ("--with-value", "etcdctl txn"),
    ("--with-index", "etcdctl txn"),
];

/// Lines to append to the error for a rejected command line. Empty if it has nothing from v2.
pub fn advice(root: &Command, arguments: &[OsString]) -> String {
    let (mut command, mut path, mut text) = (root, Vec::new(), String::new());
    let mut words = arguments.iter().filter_map(|word| word.to_str()).take_while(|word| *word != "--");
    while let Some(word) = words.next() {
        if !word.starts_with('-') {
            command = command.find_subcommand(word).unwrap_or(command);
            path.push(word);
            let name = path.join(" ");
            text.extend(find(COMMANDS, &name).map(|v3| format!("\n\"{name}\" is an etcd v2 command. In v3, use: {v3}")));
            continue;
        }
        let name = word.split_once('=').map_or(word, |(name, _)| name);
        let is_named = |flag: &&clap::Arg| match name.strip_prefix("--") {
            Some(long) => flag.get_long() == Some(long),
            None => flag.get_short().is_some_and(|short| name == format!("-{short}")),
        };
        let known = root.get_arguments().chain(command.get_arguments()).find(is_named);
        let global = find(GLOBAL_FLAGS, name);
        if known.is_none() {
            text.extend(global.or(find(OTHER_FLAGS, name)).map(|v3| format!("\n{name} is an etcd v2 flag. In v3, use: {v3}")));
        }
        if name == word && known.map_or(global.is_some(), |flag| flag.get_action().takes_values() && !flag.is_require_equals_set()) {
            words.next();
        }
    }
    text
}

fn find(table: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    table.iter().find(|(v2, _)| *v2 == name).map(|(_, v3)| *v3)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(line: &str) -> String {
        crate::run(&line.split(' ').map(OsString::from).collect::<Vec<_>>()).unwrap_err().text
    }

    #[test]
    fn every_v2_command_names_a_valid_v3_command() {
        for (v2, v3) in COMMANDS {
            // `grant` and `revoke` abbreviate v3 commands; their flags tell the versions apart.
            let flags = if v2.ends_with("grant") || v2.ends_with("revoke") { " --roles r" } else { "" };
            for globals in ["", "--endpoints 127.0.0.1:1 ", "--debug -w json ", "--ca-file ca.pem "] {
                let text = error(&format!("{globals}{v2} a{flags}"));
                assert!(text.ends_with(v3), "{globals}{v2}: {text}");
            }
            let words = v3.split_once("etcdctl ").unwrap().1.split_whitespace().take_while(|word| *word != "#");
            crate::tree().try_get_matches_from(words).unwrap();
        }
    }

    #[test]
    fn only_v2_usage_gets_advice() {
        assert!(error("--ca-file=ca.pem member list").ends_with("--ca-file is an etcd v2 flag. In v3, use: --cacert"));
        assert_eq!(error("get set --odd"), "unknown flag: --odd");
        assert_eq!(error("lock a --ttl 5 --odd"), "unknown flag: --odd");
    }
}
