//! Lifecycle hooks: what runs right after a container's start and right before its stop (pkg/kubelet/lifecycle/handlers.go).

use std::time::Duration;

use api::IntOrString;
use api::core::v1::{ContainerPort, HTTPGetAction, LifecycleHandler};
use api::release::Release;

use crate::probes::http;
use crate::runtime::Cri;

/// The time one hook's HTTP request may take.
const HTTP_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a hook in or against the container; the error is its event's text.
pub async fn run(
    cri: &Cri,
    release: Release,
    handler: &LifecycleHandler,
    container_id: &str,
    pod_ip: &str,
    ports: &[ContainerPort],
) -> Result<(), String> {
    if let Some(exec) = &handler.exec {
        let answer = cri.exec_sync(container_id, exec.command.clone().unwrap_or_default(), Duration::ZERO).await;
        let answer = answer.map_err(|error| error.to_string())?;
        if answer.exit_code == 0 {
            return Ok(());
        }
        let output = String::from_utf8_lossy(&[answer.stdout, answer.stderr].concat()).into_owned();
        return Err(format!("command '{}' exited with {}: {output}", exec.command.clone().unwrap_or_default().join(" "), answer.exit_code));
    }
    if let Some(get) = &handler.http_get {
        return http_get(release, get, pod_ip, ports).await;
    }
    if let Some(sleep) = &handler.sleep {
        tokio::time::sleep(Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or(0))).await;
        return Ok(());
    }
    Err("invalid handler: it has neither exec, httpGet nor sleep".into())
}

/// Unlike for a probe, any answer will do, whatever its status.
async fn http_get(release: Release, get: &HTTPGetAction, pod_ip: &str, ports: &[ContainerPort]) -> Result<(), String> {
    let port = resolve_port(&get.port, ports)?;
    let target = http::Target {
        tls: get.scheme.as_deref().is_some_and(|scheme| scheme.eq_ignore_ascii_case("https")),
        host: get.host.clone().filter(|host| !host.is_empty()).unwrap_or_else(|| pod_ip.to_owned()),
        port,
        path: get.path.clone().unwrap_or_default(),
        headers: get.http_headers.clone().unwrap_or_default(),
        user_agent: format!("kube-lifecycle/{release}"),
        strict: false,
    };
    http::get(&target, HTTP_TIMEOUT).await.map(drop)
}

/// A number, or the name of one of the container's ports.
pub fn resolve_port(port: &IntOrString, ports: &[ContainerPort]) -> Result<u16, String> {
    let number = match port {
        IntOrString::Int(number) => i64::from(*number),
        IntOrString::String(name) => match ports.iter().find(|port| port.name.as_deref() == Some(name)) {
            Some(port) => i64::from(port.container_port),
            None => name.parse().map_err(|_| format!("couldn't find port: {name:?}"))?,
        },
    };
    u16::try_from(number).ok().filter(|number| *number > 0).ok_or_else(|| format!("invalid port number: {number}"))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn the_status_of_an_answer_does_not_matter() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let get = HTTPGetAction { port: IntOrString::Int(listener.local_addr().unwrap().port().into()), ..HTTPGetAction::default() };
        tokio::spawn(async move {
            for answer in ["HTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\n\r\n", ""] {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        assert_eq!(http_get(Release::DEFAULT, &get, "127.0.0.1", &[]).await, Ok(()));
        assert!(http_get(Release::DEFAULT, &get, "127.0.0.1", &[]).await.is_err(), "no answer is a failure");
    }

    #[test]
    fn ports() {
        let ports = [ContainerPort { name: Some("web".into()), container_port: 8080, ..ContainerPort::default() }];
        let check = |port: IntOrString, expected: Option<u16>| assert_eq!(resolve_port(&port, &ports).ok(), expected);
        check(IntOrString::Int(80), Some(80));
        check(IntOrString::String("web".into()), Some(8080));
        check(IntOrString::String("81".into()), Some(81));
        check(IntOrString::String("no".into()), None);
        check(IntOrString::Int(0), None);
        check(IntOrString::Int(70_000), None);
    }
}
