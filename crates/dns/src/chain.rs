//! The way of a question through the plugins of its server block, in CoreDNS' order: rewrite, template, hosts, kubernetes, cache, forward.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::answer::{self, Outcome, Zone, answer};
use crate::cache::Cache;
use crate::corefile::{Hosts, Kubernetes, Names, Rewrite, Server, Settings, is_below};
use crate::forward::{self, Forwarder};
use crate::metrics::{Metrics, ServerMetrics};
use crate::records::Records;
use crate::wire::{self, Data, Query, Rcode, Record, Reply, kind};

/// All server blocks.
#[derive(Default)]
pub struct Chain {
    blocks: Vec<Arc<Block>>,
}

pub struct Block {
    pub settings: Server,
    /// With a dot at its end, as metrics have it.
    pub zone: Arc<str>,
    cluster: Option<Cluster>,
    hosts: Option<Table>,
    forwarders: Vec<Forwarder>,
    pub cache: Cache,
    pub meters: ServerMetrics,
}

struct Cluster {
    zone: Zone,
    settings: Kubernetes,
}

/// Names of the plugin hosts.
struct Table {
    names: HashMap<String, Vec<IpAddr>>,
    addresses: HashMap<IpAddr, Vec<String>>,
    settings: Hosts,
}

pub enum Step {
    /// With the plugin that made it.
    Reply(Reply, &'static str),
    Ask(Asked),
}

/// A question for other servers.
pub struct Asked {
    pub query: Query,
    pub names: Option<Arc<Names>>,
    /// The alias that leads there, and the reply so far.
    pub alias: Option<(Reply, String)>,
}

impl Chain {
    /// `own`: the addresses of this server, which it does not ask.
    pub fn new(settings: &Settings, own: &[SocketAddr], metrics: &Metrics) -> Self {
        let blocks: Vec<_> = settings.servers.iter().map(|server| Arc::new(Block::new(server.clone(), own, metrics))).collect();
        metrics.set_plugins(blocks.iter().map(|block| (&block.zone, block.settings.plugins())));
        Self { blocks }
    }

    pub fn blocks(&self) -> &[Arc<Block>] {
        &self.blocks
    }

    /// The block with the longest zone.
    pub fn find(&self, name: &str) -> Option<&Arc<Block>> {
        if let [only] = self.blocks.as_slice() {
            return only.settings.zones.iter().any(|zone| is_below(name, zone)).then_some(only);
        }
        let fits = |block: &&Arc<Block>| block.settings.zones.iter().filter(|zone| is_below(name, zone)).map(|zone| zone.len() + 1).max();
        self.blocks.iter().filter(|block| fits(block).is_some()).max_by_key(fits)
    }
}

impl Block {
    fn new(settings: Server, own: &[SocketAddr], metrics: &Metrics) -> Self {
        let zone: Arc<str> = format!("{}.", settings.zones.first().map_or("", String::as_str)).into();
        let cluster = settings.kubernetes.clone().map(|settings| {
            let serial = (base::clock::unix_ms() / 1000) as u32;
            Cluster { zone: Zone { domain: settings.domain.clone(), ttl: settings.ttl, serial }, settings }
        });
        Self {
            meters: metrics.meters(&zone),
            zone,
            cluster,
            hosts: settings.hosts.clone().map(Table::new),
            forwarders: settings.forwards.iter().map(|forward| Forwarder::new(forward.clone(), own.to_vec())).collect(),
            cache: Cache::new(settings.cache.clone()),
            settings,
        }
    }

    /// `turn` is any number: it says with which of several answers to begin.
    pub fn step(&self, records: &Records, query: &Query, turn: u32) -> Step {
        if let Some(refusal) = answer::refusal(query) {
            return Step::Reply(refusal, "");
        }
        let rewritten = if self.settings.rewrites.is_empty() { None } else { Rewrite::all(&self.settings.rewrites, query) };
        let asked = rewritten.as_ref().map_or(query, |(asked, _)| asked);
        let found = self.own(records, asked, if self.settings.rotates { turn } else { 0 });
        let names = rewritten.as_ref().map(|(_, names)| names.clone());
        let alias = match found {
            Some((Outcome::Reply(mut reply), plugin)) => {
                if let Some(names) = names {
                    [&mut reply.answers, &mut reply.additional].into_iter().for_each(|records| names.restore_all(records));
                }
                return Step::Reply(reply, plugin);
            }
            Some((Outcome::Alias(reply, target), _)) => Some((reply, target)),
            Some((Outcome::Forward, _)) | None => None,
        };
        Step::Ask(Asked { query: asked.clone(), names, alias })
    }

    fn own(&self, records: &Records, query: &Query, turn: u32) -> Option<(Outcome, &'static str)> {
        let of_template = self.settings.templates.iter().find_map(|template| template.answer(query));
        if let Some(reply) = of_template {
            return Some((Outcome::Reply(reply), "template"));
        }
        if let Some(reply) = self.hosts.as_ref().and_then(|hosts| hosts.answer(query)) {
            return Some((Outcome::Reply(reply), "hosts"));
        }
        Some((self.cluster.as_ref()?.answer(records, query, turn)?, "kubernetes"))
    }

    /// The servers for a name.
    pub fn forwarder(&self, name: &str) -> Option<&Forwarder> {
        let fits = |forwarder: &&Forwarder| {
            let forward = &forwarder.forward;
            is_below(name, &forward.from) && !forward.except.iter().any(|zone| is_below(name, zone))
        };
        self.forwarders.iter().find(fits)
    }

    /// The answer of other servers, which is kept.
    pub async fn ask(&self, query: &Query) -> Result<forward::Answer, forward::Error> {
        let answer = self.forwarder(&query.name).ok_or(forward::Error::NoServer)?.ask(query).await?;
        self.cache.put(query, &answer.message);
        Ok(answer)
    }
}

impl Cluster {
    /// `None`: the next plugin answers.
    fn answer(&self, records: &Records, query: &Query, turn: u32) -> Option<Outcome> {
        let passes = || self.settings.falls_through.as_ref().is_some_and(|zones| zones.hold(&query.name));
        let missing = || Outcome::Reply(self.zone.negative(Rcode::NxDomain));
        let is_inside = is_below(&query.name, &self.zone.domain);
        if !is_inside && !self.settings.reverse.iter().any(|zone| is_below(&query.name, zone)) {
            return None;
        }
        let outcome = if is_inside && self.is_hidden(&query.name) { missing() } else { answer(&self.zone, records, query, turn) };
        let is_missing = match &outcome {
            Outcome::Reply(reply) => reply.rcode == Rcode::NxDomain,
            Outcome::Alias(..) => false,
            Outcome::Forward => true,
        };
        match (is_missing, passes()) {
            (false, _) => Some(outcome),
            (true, true) => None,
            (true, false) => Some(if outcome == Outcome::Forward { missing() } else { outcome }),
        }
    }

    /// Pods and namespaces whose names the settings leave out.
    fn is_hidden(&self, name: &str) -> bool {
        if self.settings.has_pods && self.settings.namespaces.name("") {
            return false;
        }
        let inside = name[..name.len() - self.zone.domain.len()].trim_end_matches('.');
        let mut labels = inside.rsplit('.');
        let (kind, namespace) = (labels.next().unwrap_or_default(), labels.next());
        let is_left_out = namespace.is_some_and(|namespace| !self.settings.namespaces.name(namespace));
        (kind == "pod" && !self.settings.has_pods) || (["pod", "svc"].contains(&kind) && is_left_out)
    }
}

impl Table {
    fn new(settings: Hosts) -> Self {
        let mut table = Self { names: HashMap::new(), addresses: HashMap::new(), settings };
        let mut lines = table.settings.inline.clone();
        if let Some(path) = &table.settings.file {
            match std::fs::read_to_string(path) {
                Ok(text) => lines.extend(text.lines().filter_map(host_line)),
                Err(error) => tracing::warn!(%error, path = %path.display(), "cannot read the hosts file"),
            }
        }
        for (ip, names) in lines {
            for name in &names {
                table.names.entry(name.clone()).or_default().push(ip);
            }
            if table.settings.has_reverse {
                table.addresses.entry(ip).or_default().extend(names);
            }
        }
        table
    }

    fn answer(&self, query: &Query) -> Option<Reply> {
        let record = |data| Record { name: query.name.clone(), ttl: self.settings.ttl, data };
        let wants = |kind| query.kind == kind || query.kind == kind::ANY;
        let answers: Vec<Record> = if let Some(ips) = self.names.get(&query.name) {
            let data = ips.iter().filter_map(|ip| match ip {
                IpAddr::V4(ip) => wants(kind::A).then_some(Data::A(*ip)),
                IpAddr::V6(ip) => wants(kind::AAAA).then_some(Data::Aaaa(*ip)),
            });
            data.map(record).collect()
        } else if let Some(names) = answer::reverse_address(&query.name).and_then(|ip| self.addresses.get(&ip)) {
            names.iter().filter(|_| wants(kind::PTR)).map(|name| record(Data::Ptr(name.clone()))).collect()
        } else {
            let passes = self.settings.falls_through.as_ref().is_some_and(|zones| zones.hold(&query.name));
            return (!passes).then(|| Reply { authoritative: true, ..Reply::new(Rcode::NxDomain) });
        };
        Some(Reply { authoritative: true, answers, ..Reply::new(Rcode::NoError) })
    }
}

/// Of the form of /etc/hosts.
fn host_line(line: &str) -> Option<(IpAddr, Vec<String>)> {
    let mut words = line.split('#').next()?.split_whitespace();
    let ip = words.next()?.parse().ok()?;
    Some((ip, words.map(|name| name.trim_end_matches('.').to_ascii_lowercase()).collect()))
}

/// Another server's answer to a question that was asked under another name.
pub fn renamed(names: &Names, answer: &[u8]) -> Reply {
    let rcode = match wire::rcode(answer) {
        0 => Rcode::NoError,
        3 => Rcode::NxDomain,
        _ => Rcode::ServFail,
    };
    let mut answers = wire::answers_of(answer).unwrap_or_default();
    names.restore_all(&mut answers);
    Reply { answers, ..Reply::new(rcode) }
}
