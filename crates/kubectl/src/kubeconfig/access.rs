//! Which cluster a command talks to, as whom and in which namespace: from the kubeconfig files, the flags that override them, and the pod that it runs in.

use std::path::PathBuf;

use anyhow::{Result, anyhow};
use outbound::Proxy;
use serde_json::{Value, json};

use super::{Files, Section};
use crate::fields::Fields;
use crate::flags::Given;
use crate::output::open_error;
use crate::proxies;

/// `cluster` and `user` have the fields of a kubeconfig's, none of them empty.
#[derive(Debug)]
pub struct Access {
    pub cluster: Value,
    pub user: Value,
    pub namespace: String,
    pub proxy: Option<Proxy>,
}

/// What a program in a pod knows of its cluster.
pub struct Pod {
    server: String,
    /// Where the files of its service account are.
    folder: PathBuf,
    namespace: Option<String>,
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Pod {
    pub fn around() -> Option<Self> {
        let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
        let server = if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") };
        let folder = PathBuf::from("/var/run/secrets/kubernetes.io/serviceaccount");
        let own = || Some(std::fs::read_to_string(folder.join("namespace")).ok()?.trim().to_owned()).filter(|name| !name.is_empty());
        let namespace = variable("POD_NAMESPACE").or_else(own);
        folder.join("token").is_file().then_some(Self { server, folder, namespace })
    }

    fn file(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }
}

/// What tells a server who asks.
const CREDENTIALS: [&str; 10] = [
    "auth-provider",
    "client-certificate",
    "client-certificate-data",
    "client-key",
    "client-key-data",
    "exec",
    "password",
    "token",
    "tokenFile",
    "username",
];

impl Access {
    pub fn of(given: &Given, pod: Option<&Pod>) -> Result<Self> {
        if let Some(path) = given.some("kubeconfig") {
            std::fs::metadata(path).map_err(|error| anyhow!("{}", open_error(path, &error).replacen("open", "stat", 1)))?;
        }
        let files = Files::load(given)?;
        let name = given.some("context").unwrap_or(files.current());
        let context = match files.get(Section::Contexts, name) {
            Some(context) => context,
            None if name.is_empty() => Value::Null,
            None if given.has("context") && given.has("namespace") => return Err(anyhow!("context {name:?} does not exist")),
            None => return Err(anyhow!("Error in configuration: context was not found for specified context: {name}")),
        };
        let cluster_name = given.some("cluster").unwrap_or(context.text("cluster"));
        let user_name = given.common("user").unwrap_or(context.text("user"));
        let (cluster, user) = (files.get(Section::Clusters, cluster_name), files.get(Section::Users, user_name));
        if cluster.is_none() && given.some("cluster").is_some() {
            return Err(if given.has("namespace") {
                anyhow!("cluster {cluster_name:?} does not exist")
            } else {
                anyhow!("no server found for cluster {cluster_name:?}")
            });
        }
        if user.is_none() && given.common("user").is_some() {
            return Err(anyhow!("auth info {user_name:?} does not exist"));
        }
        let (mut cluster, mut user) = (tidy(cluster), tidy(user));
        if user.text("exec.command").contains('/') {
            user["exec"]["command"] = files.beside(Section::Users, user_name, user.text("exec.command")).into();
        }
        if !cluster.has("server") && given.some("server").is_none() {
            match pod {
                Some(pod) => {
                    crate::trace::in_cluster(given.number("v"), "configuration");
                    cluster = json!({"server": pod.server, "certificate-authority": pod.file("ca.crt")});
                    user = json!({"tokenFile": pod.file("token")});
                }
                None => cluster["server"] = variable("KUBERNETES_MASTER").unwrap_or_else(|| "http://localhost:8080".into()).into(),
            }
        }
        override_cluster(&mut cluster, given);
        override_user(&mut user, given)?;
        if !cluster.text("server").contains("://") {
            cluster["server"] = format!("http://{}", cluster.text("server")).into();
        }
        // To the rest of the program an empty namespace means all of them.
        let namespace = [given.text("namespace"), context.text("namespace")].into_iter().find(|name| !name.is_empty());
        if namespace.is_none() && pod.is_some() {
            crate::trace::in_cluster(given.number("v"), "namespace");
        }
        let namespace = namespace.or(pod.and_then(|pod| pod.namespace.as_deref())).unwrap_or("default").to_owned();
        let proxy = cluster["proxy-url"].as_str().map(|url| proxies::named(url, cluster_name)).transpose()?;
        let mut access = Self { cluster, user, namespace, proxy };
        access.settle(cluster_name, user_name)?;
        Ok(access)
    }

    /// Leaves the credentials that count, and refuses what cannot be used.
    fn settle(&mut self, cluster_name: &str, user_name: &str) -> Result<()> {
        let user = &mut self.user;
        if !self.cluster.text("server").to_ascii_lowercase().starts_with("https://") {
            // Everybody on the way could read them.
            remove(user, &CREDENTIALS);
            return Ok(());
        }
        let has_password = user.has("username") || user.has("password");
        if has_password && user.has("token") {
            return Err(anyhow!("more than one authentication method found for {user_name}; found [token basicAuth], only one is allowed"));
        }
        let has_certificate = user.has("client-certificate") || user.has("client-certificate-data");
        if !has_certificate {
            remove(user, &["client-key", "client-key-data"]);
        } else if !user.has("client-key") && !user.has("client-key-data") {
            return Err(anyhow!(
                "client-key-data or client-key must be specified for {user_name} to use the clientCert authentication method."
            ));
        }
        if has_password || has_certificate || user.has("token") || user.has("tokenFile") {
            remove(user, &["exec"]);
        }
        for (entry, name, field, shown) in [
            (&self.user, user_name, "client-certificate", "client-cert"),
            (&self.user, user_name, "client-key", "client-key"),
            (&self.cluster, cluster_name, "certificate-authority", "certificate-authority"),
        ] {
            // Only looked for: it may be a pipe, which gives its content once.
            if let Some(path) = entry[field].as_str().filter(|_| !entry.has(&format!("{field}-data"))) {
                std::fs::metadata(path)
                    .map_err(|error| anyhow!("unable to read {shown} {path} for {name} due to {}", open_error(path, &error)))?;
            }
        }
        Ok(())
    }
}

/// To Go an empty field is none, and base64 may stand in lines.
fn tidy(entry: Option<Value>) -> Value {
    let mut entry = entry.unwrap_or_else(|| json!({}));
    if let Some(fields) = entry.as_object_mut() {
        fields.retain(|name, value| {
            if let (true, Value::String(text)) = (name.ends_with("-data"), &mut *value) {
                text.retain(|letter| !matches!(letter, '\r' | '\n'));
            }
            *value != ""
        });
    }
    entry
}

pub fn remove(entry: &mut Value, names: &[&str]) {
    if let Some(fields) = entry.as_object_mut() {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

/// Copies flags into fields of the same name, each in the place of some others.
fn replace(entry: &mut Value, given: &Given, flags: &[(&str, &[&str])]) {
    for (flag, others) in flags {
        if let Some(value) = given.some(flag) {
            remove(entry, others);
            entry[*flag] = value.into();
        }
    }
}

fn override_cluster(cluster: &mut Value, given: &Given) {
    const INSECURE: &str = "insecure-skip-tls-verify";
    let flags: [(&str, &[&str]); 4] = [
        ("proxy-url", &[]),
        ("server", &["tls-server-name"]),
        ("tls-server-name", &[]),
        ("certificate-authority", &["certificate-authority-data", INSECURE]),
    ];
    replace(cluster, given, &flags);
    if given.has(INSECURE) {
        cluster[INSECURE] = given.on(INSECURE).into();
    }
    if given.on(INSECURE) {
        remove(cluster, &["certificate-authority", "certificate-authority-data"]);
    }
}

fn override_user(user: &mut Value, given: &Given) -> Result<()> {
    let flags: [(&str, &[&str]); 7] = [
        ("token", &["tokenFile", "auth-provider"]),
        ("client-certificate", &["client-certificate-data"]),
        ("client-key", &["client-key-data"]),
        ("username", &[]),
        ("password", &[]),
        ("as", &[]),
        ("as-uid", &[]),
    ];
    replace(user, given, &flags);
    if given.has("as-group") {
        user["as-groups"] = given.list("as-group").into();
    }
    for text in given.list("as-user-extra") {
        let (key, value) = text.split_once('=').ok_or_else(|| anyhow!("--as-user-extra must be key=value, not {text:?}"))?;
        let values = &mut user["as-user-extra"][key];
        *values = values.list("").iter().cloned().chain([value.into()]).collect();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::FLAGS;

    fn access(file: &str, line: &str, pod: Option<&Pod>) -> Result<Access, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config");
        std::fs::write(&path, file).unwrap();
        let words: Vec<String> = format!("--kubeconfig {} {line}", path.display()).split_whitespace().map(str::to_owned).collect();
        Access::of(&Given::read(&words, FLAGS.iter().collect()).unwrap(), pod).map_err(|error| error.to_string())
    }

    fn file(cluster: &str, user: &str, context: &str) -> String {
        format!(
            "current-context: x\ncontexts: [{{name: x, context: {{cluster: c, user: u, {context}}}}}]\n\
             clusters: [{{name: c, cluster: {{server: 'https://a', {cluster}}}}}]\nusers: [{{name: u, user: {{{user}}}}}]"
        )
    }

    #[test]
    fn empty_fields_are_none() {
        let file =
            file(r#"certificate-authority-data: "aG\nk=\n", tls-server-name: ''"#, "token: '', client-key-data: ''", "namespace: ''");
        let found = access(&file, "--namespace=", None).unwrap();
        assert_eq!(found.namespace, "default");
        assert_eq!((found.cluster, found.user), (json!({"server": "https://a", "certificate-authority-data": "aGk="}), json!({})));
    }

    #[test]
    fn flags_override_the_cluster() {
        let (trusting, insecure) = ("certificate-authority-data: aGk=", "insecure-skip-tls-verify: true");
        for (cluster, line, wanted) in [
            (
                trusting,
                "--insecure-skip-tls-verify=false",
                json!({"server": "https://a", "certificate-authority-data": "aGk=", "insecure-skip-tls-verify": false}),
            ),
            (trusting, "--insecure-skip-tls-verify", json!({"server": "https://a", "insecure-skip-tls-verify": true})),
            (insecure, "--certificate-authority=/dev/null", json!({"server": "https://a", "certificate-authority": "/dev/null"})),
            ("tls-server-name: a", "-s https://b", json!({"server": "https://b"})),
        ] {
            assert_eq!(access(&file(cluster, "", ""), line, None).unwrap().cluster, wanted, "{line}");
        }
        assert_eq!(access(&file("", "", "").replace("https://", ""), "", None).unwrap().cluster["server"], "http://a");
        let error = access("current-context: gone", "", None).unwrap_err();
        assert_eq!(error, "Error in configuration: context was not found for specified context: gone");
    }

    #[test]
    fn credentials_that_count() {
        let user = |user: &str, line: &str| access(&file("", user, ""), line, None).map(|access| access.user);
        assert_eq!(user("token: t", "-s http://b --as a --as-user-extra k=1"), Ok(json!({"as": "a", "as-user-extra": {"k": ["1"]}})));
        assert_eq!(user("exec: {command: a}, client-key: k", "--token t"), Ok(json!({"token": "t"})));
        assert!(user("username: a, password: b", "--token t").unwrap_err().starts_with("more than one authentication method found for u"));
        assert_eq!(user("exec: {command: a}", "").unwrap()["exec"]["command"], "a");
        assert!(user("exec: {command: bin/a}", "").unwrap().text("exec.command").starts_with('/'));
    }

    #[test]
    fn in_a_pod_flags_count_too() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.crt"), "").unwrap();
        let pod = Pod { server: "https://own".into(), folder: folder.path().into(), namespace: Some("n".into()) };
        let found = access("", "--as bob", Some(&pod)).unwrap();
        assert_eq!((found.cluster.text("server"), found.namespace.as_str()), ("https://own", "n"));
        assert_eq!(found.user, json!({"tokenFile": pod.file("token"), "as": "bob"}));
        assert_eq!(access("", "--token t", Some(&pod)).unwrap().user, json!({"token": "t"}));
        assert!(access("", "--context prod", Some(&pod)).is_err());
        let found = access(&file("", "", ""), "", Some(&pod)).unwrap();
        assert_eq!((found.cluster.text("server"), found.namespace.as_str(), found.user), ("https://a", "n", json!({})));
    }
}
