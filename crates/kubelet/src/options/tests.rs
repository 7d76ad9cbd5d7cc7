//! Flags and files together, as people give them.

use base::logging::Format;
use clap::{Args, Command, FromArgMatches};
use serde_json::json;

use super::*;

/// The flags of upstream's kubelet v1.36, without `help` and `version`.
const UPSTREAM: &str = include_str!("flags.txt");

fn parse(flags: &str) -> Result<Options, String> {
    let command = Options::augment_args(Command::new("kubelet").no_binary_name(true));
    let matches = command.try_get_matches_from(flags.split(' ').filter(|flag| !flag.is_empty())).map_err(|error| error.to_string())?;
    Options::from_arg_matches(&matches).map_err(|error| error.to_string())
}

fn resolve(flags: &str) -> Result<Settings, String> {
    parse(flags)?.resolve().map_err(|error| error.to_string())
}

#[test]
fn all_flags_of_upstream_are_known() {
    let command = Options::augment_args(Command::new("kubelet"));
    let known: Vec<&str> = command.get_arguments().filter_map(|flag| flag.get_long()).collect();
    let unknown: Vec<&str> = UPSTREAM.split_whitespace().filter(|flag| !known.contains(flag)).collect();
    assert!(unknown.is_empty(), "unknown flags: {}", unknown.join(" "));
}

#[test]
fn flags_win_over_the_file_and_defaults_are_upstreams() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("config.yaml");
    let text = "maxPods: 30\nclusterDNS: [10.0.0.1]\nrotateCertificates: true\nevictionHard: {memory.available: 1Gi}\nnodeStatusUpdateFrequency: 5s";
    std::fs::write(&path, format!("apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n{text}\n")).unwrap();
    let settings =
        resolve(&format!("--config={} --max-pods=20 --port 0 --eviction-hard=nodefs.available<1Gi --cpu-cfs-quota=false", path.display()));
    let config = settings.unwrap().config;
    assert_eq!((config.max_pods, config.port, config.healthz_port), (20, 0, 10248));
    assert_eq!((&config.cluster_dns[..], config.rotate_certificates, config.cpu_cfs_quota), (&["10.0.0.1".to_owned()][..], true, false));
    assert_eq!(config.eviction_hard, BTreeMap::from([("nodefs.available".to_owned(), "1Gi".to_owned())]));
    assert_eq!((config.container_log_max_size, config.node_status_report_frequency.as_secs()), (10 << 20, 5));
    assert!(!config.authentication.anonymous.enabled && config.authorization.mode == Mode::Webhook);
}

#[test]
fn the_program_around_it_gives_settings_too() {
    let given = Given::of(&json!({"authentication": {"x509": {"clientCAFile": "/ca.crt"}}, "port": 0})).unwrap();
    let given = given.with(&json!({"tlsCertFile": "/a.crt"})).unwrap();
    let settings = Options { given, ..Options::default() }.resolve().unwrap();
    assert_eq!((settings.config.tls_cert_file, settings.config.port), (Some("/a.crt".into()), 0));
    assert_eq!(settings.config.authentication.x509.client_ca_file, Some("/ca.crt".into()));
    assert!(Given::of(&json!({"authentication": {"x508": {}}})).is_err());
}

#[test]
fn settings_that_could_not_act_are_refused() {
    let check = |flags: &str, part: &str| {
        let error = resolve(flags).unwrap_err();
        assert!(error.contains(part), "{flags}: {error}");
    };
    check("--eviction-hard=memory.availabl<1Gi", "unsupported eviction signal memory.availabl");
    check("--eviction-hard=nodefs.available<half", "\"half\"");
    check("--cgroup-driver=cgroupv2", "\"cgroupv2\" is not one of cgroupfs, systemd");
    check("--authorization-mode=Always", "authorization.mode: unknown variant `Always`");
    check("--max-pods=many", "strconv.ParseInt: parsing \"many\": invalid syntax");
    check("--container-log-max-files=1", "must be a whole number between 2 and");
    check("--feature-gates=Nope=true", "unrecognized feature gate: Nope");
    check("--topology-manager-policy=strict", "topologyManagerPolicy: unknown variant `strict`");
    check("--topology-manager-policy=restricted --topology-manager-scope=node", "\"node\" must be one of");
    check("--reserved-memory=0:memory=1Gi;memory=1Gi", "must have the form numaNodeID:type=quantity");
    check("--system-cgroups=/x", "systemCgroups (--system-cgroups): \"/x\": ");
    check("--lock-file=/run/kubelet.lock", "--lock-file=/run/kubelet.lock: ");
    check("--cloud-provider=aws", "use external");
}

#[test]
fn flags_and_files_say_how_to_log() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("config.yaml");
    let text = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nlogging: {format: json, verbosity: 5}\n";
    std::fs::write(&path, text).unwrap();
    let check = |flags: &str, format: Format, verbosity: u32| {
        let expected = LogOptions { verbosity: Some(verbosity), logging_format: Some(format) };
        assert_eq!(parse(flags).unwrap().log(), expected, "{flags}");
    };
    check("", Format::Text, 0);
    check("-v 4 --logging-format=json", Format::Json, 4);
    check(&format!("--config={}", path.display()), Format::Json, 5);
    check(&format!("--config={} --logging-format=text --v=1", path.display()), Format::Text, 1);
    let refused = resolve("--logging-format=yaml").unwrap_err();
    assert!(refused.contains("logging.format: Unsupported log format"), "{refused}");
}

#[test]
fn what_kubeadm_writes_for_defaults_asks_for_nothing() {
    let zeros = json!({
        "cpuManagerReconcilePeriod": "0s", "containerRuntimeEndpoint": "", "crashLoopBackOff": {}, "imageMaximumGCAge": "0s", "memorySwap": {},
        "logging": {"flushFrequency": 0, "options": {"json": {"infoBufferSize": "0"}, "text": {"infoBufferSize": "0"}}, "verbosity": 0},
        "shutdownGracePeriod": "0s", "volumeStatsAggPeriod": "0s", "topologyManagerPolicy": "", "evictionPressureTransitionPeriod": "0s"
    });
    let whole = Given::of(&zeros).unwrap().whole(&Given::default());
    assert_eq!(given::check(&whole), Ok(Vec::new()));
    let given = Given::of(&json!({"hairpinMode": "none", "kubeAPIQPS": 0})).unwrap();
    let idle = given::check(&given.whole(&Given::default())).unwrap();
    assert_eq!(idle.iter().map(|(name, _)| *name).collect::<Vec<_>>(), ["hairpinMode", "kubeAPIQPS"]);
}
