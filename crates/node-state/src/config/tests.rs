//! Layering, file editing, error messages and component options.

use proptest::prelude::*;

use super::*;

fn sources(text: &str) -> Sources {
    Sources { text: text.into(), ..Sources::default() }
}

fn changed(text: &str, set: Value, unset: &[&str]) -> Sources {
    let mut sources = sources(text);
    sources.change(&Changes { set: serde_json::from_value(set).unwrap(), unset: unset.iter().map(|key| (*key).into()).collect() }).unwrap();
    sources
}

#[test]
fn a_flag_changes_only_what_it_names() {
    let text = "kube-apiserver-arg: [encryption-provider-config=/e, event-ttl=1h]\nnode-taint: [a=b:NoSchedule]\ningress: true\n";
    let set = json!({ "kube-apiserver-arg": ["--event-ttl=2h"], "node-taint": ["a=c:NoExecute"] });
    let config = changed(text, set, &[]).config().unwrap();
    assert_eq!(config.kube_apiserver_arg, ["encryption-provider-config=/e", "--event-ttl=2h"]);
    assert!(config.ingress && config.node_taint.len() == 2);
    let config = changed(text, json!({}), &["kube-apiserver-arg=event-ttl", "ingress", "node-taint=a:NoSchedule"]).config().unwrap();
    assert_eq!(config.kube_apiserver_arg, ["encryption-provider-config=/e"]);
    assert!(!config.ingress && config.node_taint.is_empty());
}

#[test]
fn edits_keep_comments_and_other_documents() {
    let text = "# top\nkubelet-arg:\n- a=1\n\n# why\nwait: 5 # slow\n---\nkind: KubeletConfiguration\nmaxPods: 9\n";
    let expected = text.replace("- a=1", "  - \"a=2\"").replace("---", "v: 3\n---");
    let set = json!({ "kubelet-arg": ["a=2"], "v": 3, "token": "never stored" });
    assert_eq!(changed(text, set.clone(), &[]).text, expected);
    assert_eq!(changed(&format!("\u{feff}{}", text.replace('\n', "\r\n")), set, &[]).text, expected.replace('\n', "\r\n"));
    assert_eq!(changed(text, json!({ "wait": 5 }), &[]).text, text);
    let flow = changed("{wait: 5, v: 2}", json!({ "v": 3 }), &[]).config().unwrap();
    assert_eq!((flow.wait, flow.verbosity), (5, 3));
}

#[test]
fn a_template_of_comments_is_read_and_kept() {
    let comments = "# node-name: example\n".repeat(100);
    assert_eq!(sources(&format!("kubelet-arg:\n{comments}- a=1\n")).config().unwrap().kubelet_arg, ["a=1"]);
    assert!(changed(&comments, json!({ "v": 3 }), &[]).text.contains(&comments));
}

#[test]
fn errors_name_the_line_and_the_nearest_key() {
    let cases = [
        ("wait: 1\n\nkubelet-args: []", "config.yaml:3: unknown key \"kubelet-args\"; did you mean \"kubelet-arg\"?"),
        ("---\ntls-sans: a", "config.yaml:2: unknown key \"tls-sans\"; did you mean \"apiserver-cert-extra-sans\"?"),
        ("v: 1\nkubelet-port: 70000", "config.yaml:2: invalid value for kubelet-port"),
        ("v:\u{a0}1\nwait: 2", "line 1 has a no-break space"),
        ("disable: dns", "expected one of `coredns`"),
        ("apiVersion: oxikube.io/v9", "unsupported apiVersion"),
        ("v: 1\n---\nkind: Pod", "config.yaml:3: unknown kind"),
        ("v: 1\n---\nv: 2", "more than one document"),
        ("token: hunter2\nv: 1\nv: 2", "config.yaml:3:"),
    ];
    for (text, expected) in cases {
        let error = sources(text).config().err().expect(text).to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
    }
}

#[test]
fn each_value_has_its_source() {
    let mut sources = sources("disable: coredns\ntoken: hunter2");
    sources.inherited.set("disable", json!(["servicelb"]));
    let lines = sources.effective().unwrap();
    let of = |key: &str| lines.iter().filter(|line| line.key == key).map(|line| (line.value.clone(), line.source)).collect::<Vec<_>>();
    assert_eq!(of("disable"), [(json!(["coredns"]), Source::File), (json!(["servicelb"]), Source::Cluster)]);
    assert_eq!(of("wait"), [(json!(120), Source::Default)]);
    assert_eq!(of("token"), [(json!("<hidden>"), Source::File)]);
}

#[test]
fn line_ends_and_quoting_do_not_matter() {
    let text = "# settings\nwait: '7'\ningress: \"true\"\nservice: no\nnode-name: 007\nnode-label: ['a=1,b=2']\n";
    let expected = json!({"wait": 7, "ingress": true, "service": false, "node-name": "007", "node-label": ["a=1", "b=2"], "v": 2});
    for end in ["\n", "\r\n", "\r", "\r\r\n", "\u{85}", "\u{2028}"] {
        assert_eq!(json!(changed(&text.replace('\n', end), json!({"v": 2}), &[]).values().unwrap()), expected, "{end:?}");
    }
}

#[test]
fn k3s_keys_are_translated() {
    for (text, expected, warnings) in [
        ("write-kubeconfig-mode: 0600\ncluster-init: true\nselinux: false", json!({}), 0),
        ("write-kubeconfig-mode: 644\ntoken: 1234", json!({"token": "1234"}), 2),
        ("disable: ['traefik,servicelb']\ndisable-kube-proxy: true", json!({"disable": ["servicelb", "kube-proxy"]}), 0),
        ("tls-san: a\nhttps-listen-port: '7443'", json!({"apiserver-cert-extra-sans": ["a"], "apiserver-bind-port": 7443}), 0),
        ("cluster-cidr: [10.42.0.0/16, 'fd00::/56']", json!({"pod-network-cidr": "10.42.0.0/16,fd00::/56"}), 0),
        (
            "flannel-backend: none\nresolv-conf: /r\nkubelet-arg: a=1",
            json!({"network": "none", "kubelet-arg": ["resolv-conf=/r", "a=1"]}),
            0,
        ),
        ("etcd-snapshot-schedule-cron: 5 */6 * * *", json!({"backup-interval": "6h"}), 1),
    ] {
        assert_eq!((json!(sources(text).values().unwrap()), sources(text).warnings().unwrap().len()), (expected, warnings), "{text}");
    }
    let text =
        "flannel-backend: wireguard-native\ndatastore-endpoint: mysql://a:hunter2@b\nwiat: 1\ncluster-domain: a\nservice-dns-domain: b";
    let error = sources(text).values().unwrap_err().to_string();
    assert!([1, 2, 3, 5].iter().all(|line| error.contains(&format!("config.yaml:{line}: "))) && !error.contains("hunter2"), "{error}");
}

#[test]
fn drop_ins_replace_or_append_and_flags_edit_them() {
    let directory = tempfile::tempdir().unwrap();
    let main = directory.path().join(FILE_NAME);
    let write = |name: &str, text: &str| pki::files::write(&directory.path().join(name), text.as_bytes(), 0o600).unwrap();
    write(FILE_NAME, "tls-san: [a]\nnode-label: [a=1]\ndisable-kube-proxy: true\nwait: 1");
    write("config.yaml.d/1.yaml", "# kept\ntls-san+: b\nnode-label: [b=2]\ndisable: coredns\nwait: 2");
    write("config.yaml.d/2.yml", "v: 3");
    write("config.yaml.d/3.yaml~", "?");
    let mut sources = sources(&read_text(&main).unwrap().unwrap());
    sources.read_drop_ins(&main).unwrap();
    let config = sources.config().unwrap();
    assert_eq!(
        json!([config.apiserver_cert_extra_sans, config.node_label, config.disable]),
        json!([["a", "b"], ["b=2"], ["kube-proxy", "coredns"]])
    );

    let set = serde_json::from_value(json!({"wait": 9, "apiserver-cert-extra-sans": ["c"]})).unwrap();
    sources.change(&Changes { set, unset: vec!["node-label".into(), "disable=kube-proxy".into()] }).unwrap();
    let expected = json!({"apiserver-cert-extra-sans": ["a", "b", "c"], "disable": ["coredns"], "wait": 9, "v": 3});
    assert_eq!(json!(sources.values().unwrap()), expected);
    assert!(matches!(&sources.unsaved_drop_ins(&main)[..], [(_, text)] if text.starts_with("# kept")));

    write("config.yaml.d/2.yml", "");
    sources.read_drop_ins(&main).unwrap();
    assert_eq!(sources.config().unwrap().verbosity, 3, "a truncated file");
    std::fs::remove_file(directory.path().join("config.yaml.d/2.yml")).unwrap();
    sources.read_drop_ins(&main).unwrap();
    assert_eq!(sources.config().unwrap().verbosity, 1, "a removed file");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_flag_value_is_read_back_and_applying_it_twice_changes_nothing(name in "[ -~\n\t\u{e9}]{0,12}", arg in "[ -~\n]{0,20}") {
        let set = json!({ "node-name": name, "kubelet-arg": [arg] });
        let once = changed("# kept\nwait: 5\n", set.clone(), &[]);
        let config = once.config().unwrap();
        prop_assert_eq!((config.node_name, config.kubelet_arg, config.wait), (Some(name), vec![arg], 5));
        prop_assert_eq!(&changed(&once.text, set, &[]).text, &once.text);
    }

    #[test]
    fn a_file_is_refused_or_can_be_edited(text in "((v|debug|\\+|wait|kind|disable|---|#|- |:|: | |1|\\[|\\]|\\{|\"|\u{e9}|\r){0,4}\n){0,5}") {
        if sources(&text).config().is_ok() {
            prop_assert_eq!(changed(&text, json!({ "wait": 7 }), &[]).config().unwrap().wait, 7);
        }
    }
}

#[test]
fn the_manual_lists_every_key() {
    let row = |key: &Key| {
        let scope = format!("{:?}", key.scope).to_lowercase().replace("controlplane", "control plane");
        let default = Some((key.default)()).filter(|value| !value.is_null() && !value.is_array());
        let default = default.map(|value| format!("`{}`", value.to_string().trim_matches('"'))).unwrap_or_default();
        format!("| `{}` | {scope} | {default} | {} |\n", key.name, key.help)
    };
    let table: String = KEYS.iter().map(row).collect();
    assert!(include_str!("../../../../docs/configuration.md").ends_with(&table), "docs/configuration.md must end with:\n{table}");
}
