//! Firewalls of others that drop what pods send or get. In nftables every table decides for itself, so no rule of ours can accept for
//! them: the exception has to stand where that firewall keeps its own.
//!
//! Sources: Docker (DOCKER-USER in the table `filter`), ufw (the chains of `ufw route allow` and `ufw allow`), firewalld (the zone
//! `trusted`), kube-proxy and flannel (an accept in FORWARD). Must never touch what it did not add.

mod rules;

use std::fmt;

use host::filter::{BaseChain, Contents, Hook};
use host::ruleset::Family;
use host::{Error, Net};
use ipnet::IpNet;
use serde_json::Value;

use self::rules::Rules;
use crate::BRIDGE;

/// Comments of our rules.
const PODS: &str = "oxikube-pods";
const SERVICES: &str = "oxikube-services";
/// kube-proxy's default mark for masquerading. A NodePort connection to a pod on another node never crosses the bridge: its first packet has this
/// mark, and the later ones have both addresses translated.
const MASQUERADE: &str = "0x4000";
/// Tables whose owners accept what is not theirs, and our own.
const HARMLESS: [&str; 5] = ["docker-bridges", "kube-proxy", "oxikube-policy", crate::plan::TABLE, crate::cni::ports::TABLE];

/// A chain that drops packets of pods unless an exception is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// Whose: `nftables`, `iptables-legacy`, `firewalld`.
    pub firewall: &'static str,
    pub table: String,
    pub chain: String,
    pub hook: Hook,
    /// Where the exception stands, or why there is none.
    pub exception: Result<String, String>,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = if self.hook == Hook::Forward { "forwarded packets" } else { "packets to the node" };
        write!(f, "{}: table {}, chain {} drops {what}; ", self.firewall, self.table, self.chain)?;
        match &self.exception {
            Ok(place) => write!(f, "pods are excepted in {place}"),
            Err(reason) => write!(f, "pods are not excepted: {reason}"),
        }
    }
}

/// What may be done about obstacles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Only look.
    Look,
    /// Make exceptions that are missing.
    Pass,
}

/// Finds all chains that drop what pods send or get.
pub fn obstacles(net: &dyn Net, mode: Mode) -> Result<Vec<Obstacle>, Error> {
    let mut found = Vec::new();
    let without_pods = if pods_have_ipv6(net)? { None } else { Some(Family::Ip6) };
    for family in [Family::Ip, Family::Ip6].into_iter().filter(|family| Some(*family) != without_pods) {
        if let Some((iptables, rules)) = Iptables::of_legacy(net, family)? {
            iptables.obstacles(net, mode, &rules, &mut found);
        }
    }
    let mut chains = foreign_chains(net)?;
    chains.retain(|chain| Some(chain.family) != without_pods);
    for chains in chains.chunk_by(|a, b| (a.family, &a.table) == (b.family, &b.table)) {
        table_obstacles(net, mode, chains, &mut found)?;
    }
    Ok(found)
}

/// Keeps the exceptions in place while others change their firewalls.
#[derive(Debug, Default)]
pub struct Passage {
    /// How the tables of others looked when no exception was missing.
    seen: Option<Vec<(BaseChain, Option<Contents>)>>,
    known: Vec<Obstacle>,
    /// The last look's error, which is told once.
    failure: Option<String>,
}

impl Passage {
    /// True if changes of others would not be heard of: the older iptables tells nobody.
    pub fn is_blind(&self, net: &dyn Net) -> Result<bool, Error> {
        Ok(net.has_legacy_filter(Family::Ip)? || net.has_legacy_filter(Family::Ip6)?)
    }

    /// Makes exceptions that are missing, and tells of obstacles that are new. A failure is told too, and is none of the caller's:
    /// pods without a way out are better than none.
    pub fn open(&mut self, net: &dyn Net) {
        let failure = self.look(net).err().map(|error| error.to_string());
        if let Some(error) = failure.as_ref().filter(|_| failure != self.failure) {
            tracing::error!(error, "looking for firewalls that drop pods' packets failed");
        }
        self.failure = failure;
    }

    /// Starts programs only if there may be something new.
    fn look(&mut self, net: &dyn Net) -> Result<(), Error> {
        let before = view(net)?;
        if !self.is_blind(net)? && self.seen.as_ref() == Some(&before) {
            return Ok(());
        }
        let found = obstacles(net, Mode::Pass)?;
        for obstacle in found.iter().filter(|obstacle| !self.known.contains(obstacle)) {
            match obstacle.exception {
                Ok(_) => tracing::info!("{obstacle}"),
                Err(_) => tracing::error!("{obstacle}"),
            }
        }
        self.known = found;
        // What was added just now, or taken away meanwhile, is looked at once more.
        self.seen = Some(view(net)?).filter(|after| *after == before);
        Ok(())
    }
}

fn view(net: &dyn Net) -> Result<Vec<(BaseChain, Option<Contents>)>, Error> {
    let with_contents = |chain: BaseChain| Ok((chain.clone(), net.filter_contents(chain.family, &chain.table)?));
    foreign_chains(net)?.into_iter().map(with_contents).collect()
}

/// Takes all exceptions away again.
pub fn remove(net: &dyn Net) -> Result<(), Error> {
    for family in [Family::Ip, Family::Ip6] {
        if let Some((iptables, rules)) = Iptables::of_legacy(net, family)? {
            iptables.remove(net, &rules)?;
        }
    }
    let mut tables: Vec<(Family, String)> = foreign_chains(net)?.into_iter().map(|chain| (chain.family, chain.table)).collect();
    tables.dedup();
    for (family, table) in tables {
        if table == FIREWALLD {
            // Fails where it was not in the zone.
            drop(net.run("firewall-cmd", &["--zone=trusted", &format!("--remove-interface={BRIDGE}")]));
        } else if let Some((iptables, rules)) = Iptables::of_table(net, family, &table)? {
            iptables.remove(net, &rules)?;
        } else if let Some(rules) = list(net, family, &table)? {
            let script = without_ours(family, &table, &rules);
            if !script.is_empty() {
                net.nft(&script)?;
            }
        }
    }
    Ok(())
}

fn pods_have_ipv6(net: &dyn Net) -> Result<bool, Error> {
    let Some(bridge) = net.link(BRIDGE)? else { return Ok(false) };
    let is_global = |net: &IpNet| matches!(net, IpNet::V6(net) if !net.addr().is_unicast_link_local());
    Ok(net.addresses()?.iter().any(|address| address.link_index == bridge.index && is_global(&address.net)))
}

/// Filtering chains of others, sorted by table.
fn foreign_chains(net: &dyn Net) -> Result<Vec<BaseChain>, Error> {
    let mut chains = net.base_chains()?;
    chains.retain(|chain| !HARMLESS.contains(&chain.table.as_str()));
    chains.sort();
    Ok(chains)
}

/// The table and the name of firewalld.
const FIREWALLD: &str = "firewalld";

fn table_obstacles(net: &dyn Net, mode: Mode, chains: &[BaseChain], found: &mut Vec<Obstacle>) -> Result<(), Error> {
    let Some(BaseChain { family, table, .. }) = chains.first() else { return Ok(()) };
    if let Some((iptables, rules)) = Iptables::of_table(net, *family, table)? {
        iptables.obstacles(net, mode, &rules, found);
        return Ok(());
    }
    let Some(rules) = list(net, *family, table)? else { return Ok(()) };
    for chain in chains.iter().filter(|chain| rules.drops(&chain.name)) {
        let (firewall, exception) =
            if table == FIREWALLD { (FIREWALLD, trusted(net, mode)) } else { ("nftables", nft_exception(net, mode, chain, &rules)) };
        let table = format!("{} {table}", family.as_str());
        found.push(Obstacle { firewall, table, chain: chain.name.clone(), hook: chain.hook, exception });
    }
    Ok(())
}

fn list(net: &dyn Net, family: Family, table: &str) -> Result<Option<Rules>, Error> {
    // Long sets are of no interest.
    let listing = match net.run("nft", &["-j", "-a", "-t", "list", "table", family.as_str(), table]) {
        Ok(Some(listing)) => listing,
        Ok(None) => return Err(Error::MissingProgram { program: "nft", package: "nftables" }),
        Err(Error::Program { message, .. }) if message.contains("No such file or directory") => return Ok(None),
        Err(error) => return Err(error),
    };
    let listing: Value = serde_json::from_str(&listing).map_err(|source| Error::BadJson { program: "nft", source })?;
    Ok(Some(Rules::from_nft(&listing)))
}

/// The exception in firewalld: its documentation puts networks of containers into a zone that accepts.
fn trusted(net: &dyn Net, mode: Mode) -> Result<String, String> {
    let interface = |verb: &str| net.run("firewall-cmd", &["--zone=trusted", &format!("--{verb}-interface={BRIDGE}")]);
    let place = Ok("firewalld's zone trusted".to_owned());
    // Answers "no" with an exit code.
    match (interface("query"), mode) {
        (Ok(Some(_)), _) => place,
        (Ok(None), _) => Err("firewall-cmd is not in PATH".into()),
        (Err(_), Mode::Look) => Err(format!("run: firewall-cmd --zone=trusted --add-interface={BRIDGE}")),
        (Err(_), Mode::Pass) => interface("add").map_err(|error| error.to_string()).and(place),
    }
}

/// What a base chain must accept: all that pods send or get, and of what they send to the node itself only what goes to a service.
fn accepted(hook: Hook) -> (&'static str, Vec<String>) {
    match hook {
        Hook::Forward => (
            PODS,
            vec![
                format!("iifname \"{BRIDGE}\" accept"),
                format!("oifname \"{BRIDGE}\" accept"),
                format!("ct status dnat meta mark & {MASQUERADE} != 0 accept"),
                "ct status dnat ct status snat accept".into(),
            ],
        ),
        Hook::Input => (SERVICES, vec![format!("iifname \"{BRIDGE}\" ct status dnat accept")]),
    }
}

fn nft_exception(net: &dyn Net, mode: Mode, chain: &BaseChain, rules: &Rules) -> Result<String, String> {
    let (comment, wanted) = accepted(chain.hook);
    let place = format!("{} {} {}", chain.family.as_str(), chain.table, chain.name);
    let ours = rules.rules.iter().filter(|rule| rule.chain == chain.name && rule.comment.as_deref() == Some(comment));
    let have = ours.clone().count();
    if have == wanted.len() {
        return Ok("the same chain".into());
    }
    let mut script: String = ours.map(|rule| format!("delete rule {place} handle {}\n", rule.handle)).collect();
    wanted.iter().for_each(|rule| script.push_str(&format!("insert rule {place} {rule} comment \"{comment}\"\n")));
    match mode {
        Mode::Look => Err(format!("run: nft '{}'", script.trim_end().replace('\n', "; "))),
        Mode::Pass => net.nft(&script).map(|()| "the same chain".to_owned()).map_err(|error| error.to_string()),
    }
}

fn without_ours(family: Family, table: &str, rules: &Rules) -> String {
    let ours = rules.rules.iter().filter(|rule| matches!(rule.comment.as_deref(), Some(PODS | SERVICES)));
    ours.map(|rule| format!("delete rule {} {table} {} handle {}\n", family.as_str(), rule.chain, rule.handle)).collect()
}

/// The table `filter` of one family, which belongs to `iptables` and to all who use it.
struct Iptables {
    program: &'static str,
    family: Family,
    legacy: bool,
}

impl Iptables {
    /// The program of the wanted kind and the rules that it lists; `None` if it is not installed, or the table not made by it.
    fn open(net: &dyn Net, family: Family, legacy: bool) -> Result<Option<(Self, Rules)>, Error> {
        let (own, common) = match (family, legacy) {
            (Family::Ip6, true) => ("ip6tables-legacy", "ip6tables"),
            (Family::Ip6, false) => ("ip6tables-nft", "ip6tables"),
            (_, true) => ("iptables-legacy", "iptables"),
            (_, false) => ("iptables-nft", "iptables"),
        };
        // `iptables v1.8.9 (nf_tables)`; the older kind says `(legacy)` or nothing.
        let is_wanted = |version: String| version.contains("nf_tables") != legacy;
        for program in [own, common] {
            if program == common && !net.run(program, &["--version"])?.is_some_and(is_wanted) {
                continue;
            }
            match net.run(program, &["-w", "5", "-S"]) {
                Ok(Some(listing)) => return Ok(Some((Self { program, family, legacy }, Rules::from_iptables(&listing)))),
                Ok(None) => {}
                // Written by hand with nft, under the same name.
                Err(Error::Program { message, .. }) if message.contains("incompatible") => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// The one that manages a table of nftables, if it is such a table.
    fn of_table(net: &dyn Net, family: Family, table: &str) -> Result<Option<(Self, Rules)>, Error> {
        if family == Family::Inet || table != "filter" { Ok(None) } else { Self::open(net, family, false) }
    }

    fn of_legacy(net: &dyn Net, family: Family) -> Result<Option<(Self, Rules)>, Error> {
        if net.has_legacy_filter(family)? { Self::open(net, family, true) } else { Ok(None) }
    }

    fn run(&self, net: &dyn Net, args: &[&str]) -> Result<String, Error> {
        // Others hold its lock for a moment.
        let output = net.run(self.program, &[&["-w", "5"], args].concat())?;
        output.ok_or(Error::MissingProgram { program: self.program, package: "iptables" })
    }

    fn obstacles(&self, net: &dyn Net, mode: Mode, rules: &Rules, found: &mut Vec<Obstacle>) {
        for (hook, chain) in [(Hook::Forward, "FORWARD"), (Hook::Input, "INPUT")] {
            // An exception at the front hides nothing: it asks for an interface.
            if rules.drops(chain) {
                let firewall = if self.legacy { "iptables-legacy" } else { "iptables" };
                let table = format!("{} filter", self.family.as_str());
                found.push(Obstacle {
                    firewall,
                    table,
                    chain: chain.into(),
                    hook,
                    exception: self.exception(net, mode, hook, chain, rules),
                });
            }
        }
    }

    /// Where exceptions are kept: the chain, and whether new ones stand at its end.
    fn place(&self, hook: Hook, base: &'static str, rules: &Rules) -> (&'static str, bool) {
        let user = match (hook, self.family) {
            (Hook::Forward, Family::Ip6) => [("DOCKER-USER", false), ("ufw6-user-forward", true)],
            (Hook::Forward, _) => [("DOCKER-USER", false), ("ufw-user-forward", true)],
            (Hook::Input, Family::Ip6) => [("ufw6-user-input", true); 2],
            (Hook::Input, _) => [("ufw-user-input", true); 2],
        };
        user.into_iter().find(|(chain, _)| rules.leads(base, chain)).unwrap_or((base, false))
    }

    fn exception(&self, net: &dyn Net, mode: Mode, hook: Hook, base: &'static str, rules: &Rules) -> Result<String, String> {
        let (chain, at_end) = self.place(hook, base, rules);
        let mark = format!("{MASQUERADE}/{MASQUERADE}");
        let wanted: &[&[&str]] = match hook {
            Hook::Forward => &[
                &["-i", BRIDGE, "-m", "comment", "--comment", PODS],
                &["-o", BRIDGE, "-m", "comment", "--comment", PODS],
                &["-m", "conntrack", "--ctstate", "DNAT", "-m", "mark", "--mark", &mark, "-m", "comment", "--comment", PODS],
                &["-m", "conntrack", "--ctstate", "DNAT", "-m", "conntrack", "--ctstate", "SNAT", "-m", "comment", "--comment", PODS],
            ],
            Hook::Input => &[&["-i", BRIDGE, "-m", "conntrack", "--ctstate", "DNAT", "-m", "comment", "--comment", SERVICES]],
        };
        for rule in wanted {
            let rule = [&[chain], *rule, &["-j", "ACCEPT"]].concat();
            let is_there = rules.rules.iter().any(|found| found.words.iter().skip(1).eq(rule.iter()));
            // Another version may write the same rule in other words.
            if is_there || self.run(net, &[&["-C"], &rule[..]].concat()).is_ok() {
                continue;
            }
            let rule = [&[if at_end { "-A" } else { "-I" }], &rule[..]].concat();
            match mode {
                Mode::Look => return Err(format!("run: {} {}", self.program, rule.join(" "))),
                Mode::Pass => drop(self.run(net, &rule).map_err(|error| error.to_string())?),
            }
        }
        Ok(format!("chain {chain}"))
    }

    fn remove(&self, net: &dyn Net, rules: &Rules) -> Result<(), Error> {
        for rule in rules.rules.iter().filter(|rule| matches!(rule.comment.as_deref(), Some(PODS | SERVICES))) {
            let words: Vec<&str> = rule.words.iter().skip(1).map(String::as_str).collect();
            self.run(net, &[&["-D"], &words[..]].concat())?;
        }
        Ok(())
    }
}
