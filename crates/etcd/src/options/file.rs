//! etcd's configuration file: YAML with the flags' names as keys (server/embed/config.go, configYAML). Reads no other file.

use clap::{Args, Command};
use serde_json::{Map, Value};

use super::named::{Kind, Named, kind_of};
use super::{ClientTls, Options, PeerTls};

/// What YAML names otherwise than the flags.
const SOCKETS: &str = "socket-options";
const CLIENTS: &str = "client-transport-security";
const PEERS: &str = "peer-transport-security";
const SKIP_NAMES: &str = "skip-client-san-verification";
/// How the keys end that name addresses, folders and files.
const PLACES: &[&str] = &["-urls", "-dir", "-cacert", "-cert", "-key"];

/// The options of a file; the error is for whoever wrote it.
pub fn parse(text: &str) -> Result<Options, String> {
    if text.trim().is_empty() {
        return Ok(Options::default());
    }
    let value: Value = yaml::value(text).map_err(|error| error.to_string())?;
    let mut map = match value {
        Value::Null => return Ok(Options::default()),
        Value::Object(map) => clean(map),
        _ => return Err("it is not a map of flags".into()),
    };
    let mut named = Named::default();
    if let Some(Value::Object(sockets)) = map.remove(SOCKETS) {
        for (name, value) in sockets {
            named.set(&format!("socket-{name}"), text_of(&name, &value)?);
        }
    }
    if let Some(skip) = map.get_mut(PEERS).and_then(|peers| peers.as_object_mut()?.remove(SKIP_NAMES)) {
        named.set(&format!("peer-{SKIP_NAMES}"), text_of(SKIP_NAMES, &skip)?);
    }
    let keys: Vec<String> = map.keys().filter(|name| kind_of(name).is_some()).cloned().collect();
    for name in keys {
        if let Some(value) = map.remove(&name) {
            named.set(&name, text_of(&name, &value)?);
        }
    }
    let flags = flags();
    let (known, unknown) = map.into_iter().partition(|(name, _)| flags.contains(name));
    let mut options: Options = yaml::leniently(&Value::Object(known)).map_err(|error| error.to_string())?;
    options.named = named;
    options.unknown = Map::into_iter(unknown).map(|(name, _)| name).collect();
    options.unknown.sort();
    Ok(options)
}

/// The keys that are flags or sections of flags.
fn flags() -> Vec<String> {
    let names = |command: Command| -> Vec<String> { command.get_arguments().filter_map(|arg| arg.get_long()).map(str::to_owned).collect() };
    let in_sections = names(PeerTls::augment_args(ClientTls::augment_args(Command::new("tls"))));
    let mut flags = names(Options::augment_args(Command::new("etcd")));
    flags.retain(|flag| !in_sections.contains(flag) && flag != "config-file");
    flags.extend([CLIENTS.to_owned(), PEERS.to_owned()]);
    flags
}

/// Without what has no value; lists become what they are on a command line.
fn clean(map: Map<String, Value>) -> Map<String, Value> {
    let clean_value = |value| match value {
        Value::Object(inner) => Value::Object(clean(inner)),
        Value::Array(items) => Value::String(
            items.iter().map(|item| item.as_str().map_or_else(|| item.to_string(), str::to_owned)).collect::<Vec<_>>().join(","),
        ),
        other => other,
    };
    // Templates leave places empty that are not used.
    let is_unset = |name: &str, value: &Value| value.is_null() || (value == "" && PLACES.iter().any(|end| name.ends_with(end)));
    map.into_iter().filter(|(name, value)| !is_unset(name, value)).map(|(name, value)| (name, clean_value(value))).collect()
}

/// A value as a flag; a duration may be a number of nanoseconds, as Go writes it.
fn text_of(name: &str, value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(number) if kind_of(name) == Some(Kind::Period) => Ok(format!("{number}ns")),
        Value::Number(number) => Ok(number.to_string()),
        Value::Bool(on) => Ok(on.to_string()),
        _ => Err(format!("{name}: a single value is expected")),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use super::*;

    #[test]
    fn keys_are_flags() {
        let options = parse(
            "name: n1\ndata-dir: /data\nlisten-client-urls: https://127.0.0.1:2379\nquota-backend-bytes: 1000\nsnapshot-count: 10\n\
             client-transport-security:\n  cert-file: a\n  key-file: b\n  client-cert-auth: true\n",
        )
        .unwrap();
        assert_eq!((options.name.as_str(), options.data_dir()), ("n1", "/data".into()));
        assert!(options.client_tls.client_cert_auth);
        assert_eq!(options.engine().unwrap().quota_bytes, 1000);
        assert_eq!(parse("").unwrap().data_dir(), Path::new("default.etcd"));
        let odd = parse("nam: n1\ndebug: false\ncert-file: a\nname: n2").unwrap();
        assert_eq!((odd.name.as_str(), &odd.unknown[..]), ("n2", &["cert-file", "debug", "nam"].map(str::to_owned)[..]));
        assert!(parse("peer-transport-security:\n  cert-fil: a").is_err(), "what keeps others out must not be overlooked");
        assert!(parse("name: [").is_err() && parse("- a").is_err());
    }

    /// The sample that etcd's sources and packages come with.
    #[test]
    fn the_sample_file() {
        let options = parse(
            "name: 'default'\ndata-dir:\nwal-dir:\nsnapshot-count: 10000\nheartbeat-interval: 100\nelection-timeout: 1000\n\
             quota-backend-bytes: 0\nlisten-peer-urls: http://localhost:2380\nlisten-client-urls: http://localhost:2379\nmax-snapshots: 5\n\
             max-wals: 5\ncors:\ninitial-advertise-peer-urls: http://localhost:2380\nadvertise-client-urls: http://localhost:2379\n\
             discovery:\ndiscovery-fallback: 'proxy'\ndiscovery-proxy:\ndiscovery-srv:\ninitial-cluster:\n\
             initial-cluster-token: 'etcd-cluster'\ninitial-cluster-state: 'new'\nstrict-reconfig-check: false\nenable-pprof: true\n\
             proxy: 'off'\nproxy-failure-wait: 5000\nproxy-refresh-interval: 30000\nproxy-dial-timeout: 1000\nproxy-write-timeout: 5000\n\
             proxy-read-timeout: 0\nclient-transport-security:\n  cert-file:\n  key-file:\n  client-cert-auth: false\n  trusted-ca-file:\n\
             \x20 auto-tls: false\npeer-transport-security:\n  cert-file:\n  key-file:\n  client-cert-auth: false\n  trusted-ca-file:\n\
             \x20 auto-tls: false\n  allowed-cn:\n  allowed-hostname:\nself-signed-cert-validity: 1\nlog-level: debug\nlogger: zap\n\
             log-outputs: [stderr]\nforce-new-cluster: false\nauto-compaction-mode: periodic\nauto-compaction-retention: \"1\"\n\
             cipher-suites: [\n  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,\n  TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384\n]\n\
             tls-min-version: 'TLS1.2'\ntls-max-version: 'TLS1.3'\n",
        )
        .unwrap();
        options.check_cluster().unwrap();
        assert_eq!(options.named.text("log-outputs"), Some("stderr"));
        let suites = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
        assert_eq!(options.named.text("cipher-suites"), Some(suites));
        assert!(!options.strict_reconfig_check);
    }

    #[test]
    fn durations_and_sockets() {
        let options = parse("experimental-watch-progress-notify-interval: 5000000000\nsocket-options:\n  reuse-port: true\n").unwrap();
        assert_eq!(options.engine().unwrap().watch_progress_interval, Duration::from_secs(5));
        assert!(options.named.is_on("socket-reuse-port", false).unwrap());
        let text = parse("watch-progress-notify-interval: 5s").unwrap();
        assert_eq!(text.engine().unwrap().watch_progress_interval, Duration::from_secs(5));
        assert!(parse("max-wals:\n  a: b\n").unwrap_err().contains("single value"));
        let peers =
            parse("peer-transport-security:\n  skip-client-san-verification: true\nclient-transport-security:\n  allowed-cn: [a, b]\n");
        let (clients, peers) = peers.unwrap().tls().unwrap();
        assert!(!peers.checks_hosts);
        assert_eq!(clients.allowed_cns, ["a", "b"]);
    }

    #[test]
    fn numbers_for_texts_and_empty_places() {
        use crate::options::AutoCompaction;
        let options = parse("name: 1\ninitial-cluster-token: 42\nauto-compaction-retention: 8\nwal-dir: ''\nlisten-peer-urls: ''").unwrap();
        assert_eq!((options.name.as_str(), options.initial_cluster_token.as_str()), ("1", "42"));
        assert_eq!(options.auto_compaction().unwrap(), AutoCompaction::Periodic(Duration::from_secs(8 * 3600)));
        assert_eq!((options.wal_dir, options.listen_peer_urls.as_str()), (None, "http://localhost:2380"));
        let unset = parse("auto-compaction-mode: ''\nauto-compaction-retention: ''").unwrap();
        assert_eq!(unset.auto_compaction().unwrap(), AutoCompaction::Never);
    }
}
