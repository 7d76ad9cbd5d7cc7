//! The generated configuration, for valid and invalid input.

use serde_json::{Value, json};

use super::config::CRI;
use super::*;

fn generate_with(files: &[(&str, &str)], proxy: Proxy) -> Result<Generated, ConfigError> {
    let directory = tempfile::tempdir().unwrap();
    let layout = Layout { data: "/da\"ta".into(), run: "/run/test".into(), config: directory.path().into() };
    files.iter().for_each(|(name, text)| write(&layout.config.join(name), text).unwrap());
    Generated::new(&layout, &Settings { proxy, ..Settings::new(layout.network_folders()) })
}

fn generate(files: &[(&str, &str)]) -> Result<Generated, ConfigError> {
    generate_with(files, Proxy::default())
}

fn parse(text: &str) -> Value {
    toml::from_str(text).unwrap()
}

#[test]
fn mirrors_keep_their_order_and_credentials_their_spelling() {
    let text = r#"
mirrors:
  docker.io: {endpoint: ["z.example/v2/hub/", "localhost:5000", "http://localhost:5000"]}
  "*": {endpoint: ["http://[fd00::1]:80"]}
  direct.example:
configs:
  docker.io:
    auth: {username: 007, password: "a\"\nb"}
  z.example:
    tls: {ca_file: ca.pem, cert_file: , key_file: , insecure_skip_verify: }
"#;
    let generated = generate(&[("registries.yaml", text), ("ca.pem", "")]).unwrap();
    let hub = &generated.hosts["docker.io"];
    assert!(hub.find("https://z.example/v2/hub").unwrap() < hub.find("http://localhost:5000/v2").unwrap(), "{hub}");
    assert!(parse(hub)["host"]["https://z.example/v2/hub"]["ca"].as_str().unwrap().ends_with("/ca.pem"));
    assert!(["_default", "z.example"].iter().all(|name| generated.hosts[*name].contains("http://[fd00::1]:80/v2")));
    assert_eq!(parse(&generated.hosts["direct.example"]), json!({"host": {}}));
    let auth = &parse(&generated.config)["plugins"][CRI]["registry"]["configs"]["registry-1.docker.io"]["auth"];
    assert_eq!([&auth["username"], &auth["password"]], ["007", "a\"\nb"]);
    assert!(generate(&[("registries.yaml", "# nothing\n")]).unwrap().hosts.is_empty());
}

#[test]
fn drop_ins_merge_in_order_and_keep_other_keys() {
    let limit = |count: u8| format!("[plugins.\"{CRI}\"]\nmax_concurrent_downloads = {count}");
    let files = [("containerd.d/20.toml", &*limit(2)), ("containerd.d/10.toml", &*limit(1)), ("containerd.d/30.toml~", "?")];
    let config = parse(&generate(&files).unwrap().config);
    assert_eq!(config["plugins"][CRI]["max_concurrent_downloads"], 2);
    assert_eq!(config["plugins"][CRI]["sandbox_image"], crate::image::PAUSE);
    assert_eq!(config["root"], "/da\"ta/containerd");
}

#[test]
fn errors_name_the_file_and_the_cause_but_no_password() {
    let cases = [
        ("registries.yaml", "mirrors: {a.example: {endpoints: []}}", "endpoints"),
        ("registries.yaml", "mirrors: {'..': {}}", "not a registry name"),
        ("registries.yaml", "configs: {'https://a.example': {}}", "not a registry name"),
        ("registries.yaml", "mirrors: {a.example: {endpoint: ['https://u:hunter2@b']}}", "without credentials"),
        ("registries.yaml", "mirrors: {a.example: {endpoint: ['ftp://b']}}", "http or https"),
        ("registries.yaml", "mirrors: {a.example: {rewrite: {'(': b}}}", "regular expression"),
        ("registries.yaml", "auths: {}\nconfigs: {a.example: {auth: {pass: hunter2}}}", "configs), configs.a.example.auth.pass"),
        ("registries.yaml", "configs: {'*': {auth: {password: hunter2}}}", "every registry"),
        ("registries.yaml", "configs: {a.example: {auth: hunter2}}", "a.example.auth"),
        ("registries.yaml", "configs:\n  a.example: {auth: {password: \"hunter2}}", "line 2"),
        ("registries.yaml", "configs: {a.example: {tls: {ca_file: none.pem}}}", "none.pem"),
        ("registries.yaml", "configs: {a.example: {tls: {key_file: k}}}", "together"),
        ("certs.d/a.example/hosts.toml", "\npassword = hunter2", "line 2"),
        ("containerd.d/a.toml", "version = 3", "version 2"),
        ("containerd.d/a.toml", "grpc = 1", "grpc.address is managed"),
    ];
    for (file, text, cause) in cases {
        let message = generate(&[(file, text)]).err().unwrap().to_string();
        assert!(message.contains(file) && message.contains(cause) && !message.contains("hunter2"), "{text}: {message}");
    }
}

#[test]
fn proxies_are_validated() {
    let with = |https: &str| generate_with(&[], Proxy { https: https.into(), bypass: vec![".svc".into()], ..Proxy::default() });
    assert_eq!(json!(with("http://u:p@proxy:1").unwrap().environment), json!({"HTTPS_PROXY": "http://u:p@proxy:1", "NO_PROXY": ".svc"}));
    assert!(with("").unwrap().environment.is_empty());
    assert!(matches!(with("not a url"), Err(ConfigError::Proxy("https-proxy"))));
}

#[test]
fn a_wildcard_does_not_turn_off_verification_where_credentials_go() {
    for hub in ["docker.io", "registry-1.docker.io"] {
        let login = json!({"auth": {"username": "ci"}});
        let configs = json!({"*": {"tls": {"insecure_skip_verify": true}}, "private.test:5443": login, hub: login});
        let file = json!({"configs": configs, "mirrors": {"a.test": {"endpoint": ["private.test:5443"]}}});
        let hosts = generate(&[("registries.yaml", &file.to_string())]).unwrap().hosts;
        let names = ["_default", "a.test", "private.test:5443", "docker.io", "registry-1.docker.io"];
        assert_eq!(names.map(|name| hosts[name].matches("skip_verify").count()), [1, 1, 0, 0, 0]);
    }
}
