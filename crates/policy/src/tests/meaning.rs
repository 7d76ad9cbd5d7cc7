//! What a ruleset does to the first packet of a connection: reads the rules as nft does, as far as this crate writes them. Panics at what it does not know.

use std::net::{IpAddr, SocketAddr};

use host::ruleset::{Family, Ruleset, Table};

use crate::model::Protocol;

struct Packet {
    from: IpAddr,
    to: SocketAddr,
    protocol: Protocol,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Accept,
    Drop,
}

/// True if every base chain accepts the packet.
pub fn passes(ruleset: &Ruleset, from: IpAddr, to: SocketAddr, protocol: Protocol) -> bool {
    let packet = Packet { from, to, protocol };
    let family = if from.is_ipv4() { Family::Ip } else { Family::Ip6 };
    let table = ruleset.iter().find(|table| table.family == family).unwrap();
    let base = table.chains.iter().filter(|(_, chain)| chain.hook.is_some_and(|hook| hook.contains("forward")));
    base.map(|(name, _)| chain(table, name, &packet)).all(|verdict| verdict != Some(Verdict::Drop))
}

/// `None`: the packet comes to the end.
fn chain(table: &Table, name: &str, packet: &Packet) -> Option<Verdict> {
    let chain_ = table.chains.get(name).unwrap_or_else(|| panic!("no chain {name}"));
    for text in &chain_.rules {
        let mut words: Vec<&str> = text.split_whitespace().collect();
        if let Some(verdict) = rule(table, &mut words, packet) {
            return verdict;
        }
    }
    None
}

/// `None`: go on with the next rule.
fn rule<'a>(table: &'a Table, words: &mut Vec<&'a str>, packet: &Packet) -> Option<Option<Verdict>> {
    loop {
        match words[..] {
            ["accept"] => return Some(Some(Verdict::Accept)),
            ["drop"] => return Some(Some(Verdict::Drop)),
            ["return"] => return Some(None),
            ["goto", target] => return Some(chain(table, target, packet)),
            ["jump", target] => return chain(table, target, packet).map(Some),
            // Those of later packets.
            ["ct", "state", "established" | "related", ..] | ["ct", "direction", "reply", ..] => return None,
            ["ct", "state", "new" | "invalid", "tcp", "flags", ..] => return None,
            _ => {}
        }
        let key = key(words, packet);
        match words.remove(0) {
            "vmap" => {
                let target = table.sets[words[0].trim_start_matches('@')].elements.get(&key)?;
                *words = target.split_whitespace().collect();
            }
            "{" => {
                let end = words.iter().position(|word| *word == "}").unwrap();
                let ranges: Vec<&str> = words.drain(..=end).map(|word| word.trim_end_matches(',')).filter(|word| *word != "}").collect();
                if !ranges.iter().any(|range| within(range, &key)) {
                    return None;
                }
            }
            set if set.starts_with('@') => {
                if !table.sets[&set[1..]].elements.contains_key(&key) {
                    return None;
                }
            }
            value if value == key => {}
            _ => return None,
        }
    }
}

/// Takes an expression from the front: `ip daddr . th dport`.
fn key(words: &mut Vec<&str>, packet: &Packet) -> String {
    let mut parts = Vec::new();
    loop {
        let expression = (words.remove(0), words.remove(0));
        parts.push(match expression {
            ("ip" | "ip6", "saddr") => packet.from.to_string(),
            ("ip" | "ip6", "daddr") => packet.to.ip().to_string(),
            ("th", "dport") => packet.to.port().to_string(),
            ("meta", "l4proto") => packet.protocol.as_str().to_owned(),
            other => panic!("unknown expression {other:?}"),
        });
        if words[0] != "." {
            return parts.join(" . ");
        }
        words.remove(0);
    }
}

fn within(range: &str, key: &str) -> bool {
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    match key.parse::<u16>() {
        Ok(port) => (first.parse::<u16>().unwrap()..=last.parse().unwrap()).contains(&port),
        Err(_) => {
            let ip: IpAddr = key.parse().unwrap();
            (first.parse::<IpAddr>().unwrap()..=last.parse().unwrap()).contains(&ip)
        }
    }
}
