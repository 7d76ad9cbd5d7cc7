//! The flags of etcd 3.5 and 3.6 that few people set, as one table: what kind of value each takes, and what it does here. Decides nothing that the server
//! does: it gives values by name.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command};

use super::{OptionsError, wrong};

/// etcd 3.5 calls `--experimental-NAME` what 3.6 calls `--NAME`.
const EXPERIMENTAL: &str = "experimental-";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Switch,
    Number,
    /// A duration in Go's notation.
    Period,
    Text,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Used,
    /// About a part of etcd that is made otherwise here: taken so that existing command lines work.
    Idle,
    /// Only this value means what this server does; else why not.
    Only(&'static str, &'static str),
}

use Effect::{Idle, Only, Used};
use Kind::{Number, Period, Switch, Text};

const NO_V2: &str = "the v2 API is not served: move its clients to the v3 API";
const NO_TRACING: &str = "distributed tracing is not supported";
const NO_PASSWORD: &str = "password authentication is not supported for discovery: use a client certificate";

/// In the order of etcd's help.
const ROWS: &[(&str, Kind, Effect)] = &[
    ("initial-election-tick-advance", Switch, Idle),
    ("max-snapshots", Number, Idle),
    ("max-wals", Number, Idle),
    ("backend-bbolt-freelist-type", Text, Idle),
    ("experimental-backend-bbolt-freelist-type", Text, Idle),
    ("backend-batch-interval", Period, Idle),
    ("backend-batch-limit", Number, Idle),
    ("grpc-keepalive-min-time", Period, Idle),
    ("grpc-keepalive-interval", Period, Used),
    ("grpc-keepalive-timeout", Period, Used),
    ("socket-reuse-port", Switch, Used),
    // What is bound here reuses addresses in any case.
    ("socket-reuse-address", Switch, Idle),
    ("raft-read-timeout", Period, Idle),
    ("raft-write-timeout", Period, Idle),
    ("snapshot-catchup-entries", Number, Idle),
    ("experimental-snapshot-catchup-entries", Number, Idle),
    ("max-learners", Number, Used),
    ("experimental-max-learners", Number, Used),
    ("discovery-fallback", Text, Idle),
    ("discovery-proxy", Text, Only("", "the v2 discovery protocol is not served any more")),
    ("discovery-dial-timeout", Period, Idle),
    ("discovery-request-timeout", Period, Idle),
    ("discovery-keepalive-time", Period, Idle),
    ("discovery-keepalive-timeout", Period, Idle),
    ("discovery-insecure-transport", Switch, Idle),
    ("discovery-insecure-skip-tls-verify", Switch, Only("false", "set the discovery cluster's CA with --discovery-cacert")),
    ("discovery-user", Text, Only("", NO_PASSWORD)),
    ("discovery-password", Text, Only("", NO_PASSWORD)),
    ("pre-vote", Switch, Used),
    ("enable-v2", Switch, Only("false", NO_V2)),
    ("experimental-enable-v2v3", Text, Only("", NO_V2)),
    ("v2-deprecation", Text, Idle),
    ("self-signed-cert-validity", Number, Used),
    ("cipher-suites", Text, Used),
    ("tls-min-version", Text, Used),
    ("tls-max-version", Text, Used),
    ("enable-pprof", Switch, Idle),
    ("metrics", Text, Used),
    ("logger", Text, Used),
    ("log-outputs", Text, Used),
    ("log-level", Text, Used),
    ("log-format", Text, Idle),
    ("enable-log-rotation", Switch, Only("false", "let logrotate do it, with copytruncate")),
    ("log-rotation-config-json", Text, Idle),
    ("enable-distributed-tracing", Switch, Only("false", NO_TRACING)),
    ("experimental-enable-distributed-tracing", Switch, Only("false", NO_TRACING)),
    ("distributed-tracing-address", Text, Idle),
    ("experimental-distributed-tracing-address", Text, Idle),
    ("distributed-tracing-service-name", Text, Idle),
    ("experimental-distributed-tracing-service-name", Text, Idle),
    ("distributed-tracing-instance-id", Text, Idle),
    ("experimental-distributed-tracing-instance-id", Text, Idle),
    ("distributed-tracing-sampling-rate", Number, Idle),
    ("experimental-distributed-tracing-sampling-rate", Number, Idle),
    ("proxy", Text, Only("off", "the v2 proxy was removed: use `etcd gateway` or `etcd grpc-proxy`")),
    ("proxy-failure-wait", Number, Idle),
    ("proxy-refresh-interval", Number, Idle),
    ("proxy-dial-timeout", Number, Idle),
    ("proxy-write-timeout", Number, Idle),
    ("proxy-read-timeout", Number, Idle),
    ("feature-gates", Text, Used),
    // Members do not compare their hashes: each checks its own files as it reads them.
    ("experimental-initial-corrupt-check", Switch, Idle),
    ("corrupt-check-time", Period, Idle),
    ("experimental-corrupt-check-time", Period, Idle),
    ("experimental-compact-hash-check-enabled", Switch, Idle),
    ("compact-hash-check-time", Period, Idle),
    ("experimental-compact-hash-check-time", Period, Idle),
    // Leases are always checkpointed here.
    ("experimental-enable-lease-checkpoint", Switch, Idle),
    ("experimental-enable-lease-checkpoint-persist", Switch, Idle),
    ("compaction-batch-limit", Number, Idle),
    ("experimental-compaction-batch-limit", Number, Idle),
    ("compaction-sleep-interval", Period, Idle),
    ("experimental-compaction-sleep-interval", Period, Idle),
    ("peer-skip-client-san-verification", Switch, Used),
    ("experimental-peer-skip-client-san-verification", Switch, Used),
    ("watch-progress-notify-interval", Period, Used),
    ("experimental-watch-progress-notify-interval", Period, Used),
    ("downgrade-check-time", Period, Idle),
    ("experimental-downgrade-check-time", Period, Idle),
    ("memory-mlock", Switch, Idle),
    ("experimental-memory-mlock", Switch, Idle),
    ("warning-apply-duration", Period, Idle),
    ("experimental-warning-apply-duration", Period, Idle),
    ("warning-unary-request-duration", Period, Idle),
    ("experimental-warning-unary-request-duration", Period, Idle),
    ("experimental-txn-mode-write-with-shared-buffer", Switch, Idle),
    ("bootstrap-defrag-threshold-megabytes", Number, Idle),
    ("experimental-bootstrap-defrag-threshold-megabytes", Number, Idle),
    ("experimental-stop-grpc-service-on-defrag", Switch, Idle),
    ("experimental-set-member-localaddr", Switch, Idle),
    // Everything is synced whatever this says.
    ("unsafe-no-fsync", Switch, Idle),
];

/// The feature gates of etcd 3.6, each with the flag of 3.5 that it took the place of.
const GATES: &[(&str, &str)] = &[
    ("InitialCorruptCheck", "experimental-initial-corrupt-check"),
    ("CompactHashCheck", "experimental-compact-hash-check-enabled"),
    ("LeaseCheckpoint", "experimental-enable-lease-checkpoint"),
    ("LeaseCheckpointPersist", "experimental-enable-lease-checkpoint-persist"),
    ("TxnModeWriteWithSharedBuffer", "experimental-txn-mode-write-with-shared-buffer"),
    ("StopGRPCServiceOnDefrag", "experimental-stop-grpc-service-on-defrag"),
    ("SetMemberLocalAddr", "experimental-set-member-localaddr"),
    ("AllAlpha", ""),
    ("AllBeta", ""),
];

/// The kind of value that a flag of the table takes.
pub fn kind_of(name: &str) -> Option<Kind> {
    ROWS.iter().find(|(known, ..)| *known == name).map(|(_, kind, _)| *kind)
}

/// What was given of the table's flags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Named(BTreeMap<&'static str, String>);

impl Named {
    /// Whether there is such a flag.
    pub fn set(&mut self, name: &str, value: impl Into<String>) -> bool {
        let row = ROWS.iter().find(|(known, ..)| *known == name);
        row.map(|(name, ..)| self.0.insert(name, value.into())).is_some()
    }

    /// What was given under this name or its older one; nothing is as good as not given.
    pub fn text(&self, name: &str) -> Option<&str> {
        let given = |name: &str| self.0.get(name).map(String::as_str).filter(|value| !value.is_empty());
        given(name).or_else(|| given(&format!("{EXPERIMENTAL}{name}")))
    }

    pub fn number(&self, name: &'static str) -> Result<Option<u64>, OptionsError> {
        let number = |text: &str| text.parse().map_err(|_| wrong(name, format!("{text:?} is not a number")));
        self.text(name).map(number).transpose()
    }

    pub fn period(&self, name: &'static str) -> Result<Option<Duration>, OptionsError> {
        let period = |text: &str| base::duration::parse(text).map_err(|reason| wrong(name, reason));
        self.text(name).map(period).transpose()
    }

    /// A switch by its flag, or else by its feature gate.
    pub fn is_on(&self, name: &'static str, default: bool) -> Result<bool, OptionsError> {
        let full = format!("{EXPERIMENTAL}{name}");
        let is_gate = |gate: &str| GATES.iter().any(|(known, flag)| *known == gate && (*flag == name || *flag == full));
        let gate = self.gates()?.into_iter().rfind(|(gate, _)| is_gate(gate)).map(|(_, on)| on);
        match self.text(name) {
            Some(text) => go_bool(text).ok_or_else(|| wrong(name, format!("{text:?} is neither true nor false"))),
            None => Ok(gate.unwrap_or(default)),
        }
    }

    fn gates(&self) -> Result<Vec<(&str, bool)>, OptionsError> {
        let parts = self.text("feature-gates").unwrap_or_default().split(',').map(str::trim).filter(|part| !part.is_empty());
        parts
            .map(|part| {
                let bad = |reason: String| wrong("feature-gates", reason);
                let (name, value) = part.split_once('=').ok_or_else(|| bad(format!("missing bool value for {part}")))?;
                if !GATES.iter().any(|(known, _)| *known == name) {
                    return Err(bad(format!("unrecognized feature gate: {name}")));
                }
                let value = go_bool(value).ok_or_else(|| bad(format!("invalid value of {name}={value}")))?;
                Ok((name, value))
            })
            .collect()
    }

    /// Refuses values that cannot be, and those that ask for what this server does not do.
    pub fn check(&self) -> Result<(), OptionsError> {
        for (name, kind, effect) in ROWS {
            let Some(text) = self.0.get(name).filter(|text| !text.is_empty()) else { continue };
            match kind {
                Kind::Switch => self.is_on(name, false).map(|_| ())?,
                Kind::Number => self.number(name).map(|_| ())?,
                Kind::Period => self.period(name).map(|_| ())?,
                Kind::Text => {}
            }
            if let Only(value, reason) = effect
                && text != value
                && !(*kind == Switch && go_bool(text) == go_bool(value))
            {
                return Err(wrong(name, *reason));
            }
        }
        self.gates().map(|_| ())
    }

    /// The names of those that were given and do nothing.
    pub fn idle(&self) -> Vec<&'static str> {
        ROWS.iter().filter(|(name, _, effect)| *effect == Idle && self.0.contains_key(name)).map(|(name, ..)| *name).collect()
    }
}

impl clap::Args for Named {
    fn augment_args(command: Command) -> Command {
        command.args(ROWS.iter().map(|(name, kind, _)| {
            let arg = Arg::new(*name).long(*name).action(ArgAction::Set);
            // envtest looks for it in the help.
            let arg = if *name == "unsafe-no-fsync" { arg.help("Has no effect: every write is synced") } else { arg.hide(true) };
            if *kind == Switch { arg.num_args(0..=1).require_equals(true).default_missing_value("true") } else { arg }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for Named {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut named = Self::default();
        named.update_from_arg_matches(matches)?;
        Ok(named)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for (name, ..) in ROWS {
            if let Some(value) = matches.get_one::<String>(name) {
                self.0.insert(name, value.clone());
            }
        }
        Ok(())
    }
}

/// A switch as Go's strconv.ParseBool reads it.
pub fn go_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(pairs: &[(&str, &str)]) -> Named {
        let mut named = Named::default();
        for (name, value) in pairs {
            assert!(named.set(name, *value), "{name}");
        }
        named
    }

    #[test]
    fn values() {
        let found = named(&[("experimental-max-learners", "3"), ("pre-vote", "F"), ("corrupt-check-time", "5m"), ("max-wals", "0")]);
        found.check().unwrap();
        assert_eq!(found.number("max-learners").unwrap(), Some(3));
        assert_eq!(found.period("corrupt-check-time").unwrap(), Some(Duration::from_secs(300)));
        assert!(!found.is_on("pre-vote", true).unwrap() && found.is_on("socket-reuse-port", true).unwrap());
        assert_eq!(found.idle(), ["max-wals", "corrupt-check-time"]);
        assert!(!Named::default().set("name", "x"));
    }

    #[test]
    fn gates_are_switches() {
        let on = |pairs: &[(&str, &str)]| named(pairs).is_on("initial-corrupt-check", false);
        assert!(on(&[("feature-gates", "InitialCorruptCheck=true,CompactHashCheck=false")]).unwrap());
        assert!(on(&[("experimental-initial-corrupt-check", "true")]).unwrap());
        assert!(!on(&[]).unwrap());
        assert!(!on(&[("feature-gates", "InitialCorruptCheck=true"), ("experimental-initial-corrupt-check", "false")]).unwrap());
    }

    #[test]
    fn what_is_refused() {
        let check = |name: &str, value: &str, expected: Option<&str>| {
            let refused = named(&[(name, value)]).check().err().map(|error| error.to_string());
            assert_eq!(refused.is_some(), expected.is_some(), "{name}={value}: {refused:?}");
            assert!(refused.unwrap_or_default().contains(expected.unwrap_or_default()), "{name}={value}");
        };
        check("enable-v2", "true", Some("--enable-v2: the v2 API is not served"));
        check("enable-v2", "0", None);
        check("proxy", "off", None);
        check("proxy", "on", Some("v2 proxy"));
        check("discovery-proxy", "", None);
        check("max-wals", "many", Some("not a number"));
        check("enable-pprof", "maybe", Some("neither true nor false"));
        check("raft-read-timeout", "5", Some("missing unit"));
        check("feature-gates", "Fly=true", Some("unrecognized feature gate: Fly"));
        check("feature-gates", "CompactHashCheck", Some("missing bool value"));
    }
}
