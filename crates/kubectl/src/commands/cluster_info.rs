//! `kubectl cluster-info`, and `dump`, which writes down what helps to find out why a cluster does not work.

use std::fs::{DirBuilder, File};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use bytes::Bytes;
use http::Method;
use serde_json::Value;

use crate::command::{Call, Command, Completes};
use crate::flags::Flag;
use crate::output::{self, Format, say};
use crate::resources::encoded;
use crate::select::ALL_NAMESPACES;
use crate::session::Session;

pub static CLUSTER_INFO: Command = Command {
    name: "cluster-info",
    about: "Display cluster information",
    long: "The addresses of the control plane, and of the services with the label kubernetes.io/cluster-service=true.",
    commands: &[&DUMP],
    completes: Completes::Nothing,
    run: Some(|call| Box::pin(info(call))),
    ..Command::EMPTY
};

async fn info(call: Call) -> Result<()> {
    let session = call.session().await?;
    let services = session.get("/api/v1/namespaces/kube-system/services?labelSelector=kubernetes.io%2Fcluster-service%3Dtrue").await?;
    say(&format!("Kubernetes control plane is running at {}", session.server));
    for service in services["items"].as_array().into_iter().flatten() {
        let meta = &service["metadata"];
        let name = meta["labels"]["kubernetes.io/name"].as_str().or(meta["name"].as_str()).unwrap_or_default();
        say(&format!("{name} is running at {}", link(service, &session.server)));
    }
    say("\nTo further debug and diagnose cluster problems, use 'kubectl cluster-info dump'.");
    Ok(())
}

/// Where the service is reached from outside, or else through the API server.
fn link(service: &Value, server: &str) -> String {
    let ingress = &service["status"]["loadBalancer"]["ingress"][0];
    let ports = service["spec"]["ports"].as_array().map_or(&[][..], Vec::as_slice);
    if let Some(host) = ingress["ip"].as_str().or(ingress["hostname"].as_str()) {
        return ports.iter().map(|port| format!("http://{host}:{} ", port["port"])).collect();
    }
    let meta = |field: &str| service["metadata"][field].as_str().unwrap_or_default();
    let mut name = meta("name").to_owned();
    if let Some(port) = ports.first() {
        let scheme = if port["name"] == "https" || port["port"] == 443 { "https:" } else { "" };
        name = format!("{scheme}{name}:{}", port["name"].as_str().unwrap_or_default());
    }
    format!("{server}/api/v1/namespaces/{}/services/{name}/proxy", meta("namespace"))
}

static DUMP: Command = Command {
    name: "dump",
    about: "Dump relevant information for debugging and diagnosis",
    long: "Nodes, and of the current namespace and kube-system the events, workloads, services, pods and the logs of all containers.",
    examples: "# Everything into a directory\nkubectl cluster-info dump --all-namespaces --output-directory=/tmp/cluster",
    flags: &[
        output::FLAGS,
        &[
            ALL_NAMESPACES,
            Flag::list("namespaces", "The namespaces to dump"),
            Flag::text("output-directory", "A directory for the files; without it, or with -, everything is printed"),
        ],
    ],
    completes: Completes::Nothing,
    run: Some(|call| Box::pin(dump(call))),
    ..Command::EMPTY
};

const KINDS: [(&str, &str, &str); 7] = [
    ("/api/v1", "events", "events"),
    ("/api/v1", "replicationcontrollers", "replication-controllers"),
    ("/api/v1", "services", "services"),
    ("/apis/apps/v1", "daemonsets", "daemonsets"),
    ("/apis/apps/v1", "deployments", "deployments"),
    ("/apis/apps/v1", "replicasets", "replicasets"),
    ("/api/v1", "pods", "pods"),
];

async fn dump(call: Call) -> Result<()> {
    let given = &call.given;
    let session = call.session().await?;
    let format = output::format(given)?.unwrap_or(Format::Json { with_managed: false });
    let folder = given.some("output-directory").filter(|folder| *folder != "-").map(PathBuf::from);
    let end = match format {
        Format::Json { .. } => "json",
        Format::Yaml { .. } => "yaml",
        _ => "txt",
    };
    let put = |name: &str, end: &str, text: &str| write(folder.as_deref(), &format!("{name}.{end}"), text);
    put("nodes", end, &output::text(&session.get("/api/v1/nodes").await?, "", &format)?)?;
    let namespaces: Vec<String> = if given.on("all-namespaces") {
        let all = session.get("/api/v1/namespaces").await?;
        all["items"].as_array().into_iter().flatten().filter_map(|item| item["metadata"]["name"].as_str().map(str::to_owned)).collect()
    } else if given.has("namespaces") {
        given.list("namespaces").to_vec()
    } else {
        vec!["kube-system".to_owned(), session.namespace.clone()]
    };
    for namespace in namespaces {
        let mut pods = Value::Null;
        for (root, plural, name) in KINDS {
            let list = session.get(&format!("{root}/namespaces/{}/{plural}", encoded(&namespace))).await?;
            put(&format!("{namespace}/{name}"), end, &output::text(&list, "", &format)?)?;
            pods = list;
        }
        for pod in pods["items"].as_array().into_iter().flatten() {
            let name = pod["metadata"]["name"].as_str().unwrap_or_default();
            put(&format!("{namespace}/{name}/logs"), "txt", &logs(session, &namespace, name, pod).await)?;
        }
    }
    if let Some(folder) = folder {
        say(&format!("Cluster info dumped to {}", folder.display()));
    }
    Ok(())
}

fn write(folder: Option<&Path>, name: &str, text: &str) -> Result<()> {
    let Some(folder) = folder else {
        output::write(text);
        return Ok(());
    };
    let path = folder.join(name);
    // Logs and pod specs may contain secrets.
    let directory = DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(folder));
    let written = directory
        .and_then(|()| File::options().write(true).create(true).truncate(true).mode(0o600).open(&path)?.write_all(text.as_bytes()));
    written.map_err(|error| anyhow!("writing {}: {error}", path.display()))
}

async fn logs(session: &Session, namespace: &str, name: &str, pod: &Value) -> String {
    let mut text = String::new();
    let containers = ["initContainers", "containers"].into_iter().flat_map(|list| pod["spec"][list].as_array().into_iter().flatten());
    for container in containers.filter_map(|container| container["name"].as_str()) {
        let path = format!("/api/v1/namespaces/{}/pods/{}/log?container={}", encoded(namespace), encoded(name), encoded(container));
        let log = match session.send(Method::GET, &path, "*/*", "", Bytes::new()).await {
            Ok(log) => String::from_utf8_lossy(&log).into_owned(),
            Err(error) => format!("Request log error: {error}\n"),
        };
        let about = format!("logs for container {container} of pod {namespace}/{name} ====\n");
        text += &format!("==== START {about}{log}==== END {about}");
    }
    text
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn a_dump_is_private() {
        let directory = tempfile::tempdir().unwrap();
        super::write(Some(directory.path()), "a/logs.txt", "secret").unwrap();
        assert_eq!(["a", "a/logs.txt"].map(|name| directory.path().join(name).metadata().unwrap().mode() & 0o777), [0o700, 0o600]);
    }
}
