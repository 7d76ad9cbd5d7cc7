//! Static pods from a web server (pkg/kubelet/config/http.go). Tells of changes, decides nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use api::core::v1::{HTTPHeader, Pod};
use http::Uri;
use serde_json::Value;
use tokio::sync::mpsc;

use super::{Source, manifest};
use crate::probes::http::{Target, get};

const PATIENCE: Duration = Duration::from_secs(10);

/// What `staticPodURL` and `staticPodURLHeader` ask for; none without a URL.
pub fn target(url: &str, headers: &BTreeMap<String, Vec<String>>) -> Result<Option<Target>, String> {
    if url.is_empty() {
        return Ok(None);
    }
    let wrong = |why: &str| format!("staticPodURL (--manifest-url) {url:?}: {why}");
    let uri: Uri = url.parse().map_err(|error| wrong(&format!("{error}")))?;
    let tls = match uri.scheme_str() {
        Some("https") => true,
        Some("http") => false,
        _ => return Err(wrong("unsupported protocol scheme: use http or https")),
    };
    if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        return Err(wrong("a name and password belong into staticPodURLHeader, as Authorization"));
    }
    let host = uri.host().filter(|host| !host.is_empty()).ok_or_else(|| wrong("no Host in request URL"))?;
    let mut list = Vec::new();
    for (name, value) in headers.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value))) {
        let fine = http::HeaderName::try_from(name).is_ok() && http::HeaderValue::try_from(value).is_ok();
        if !fine {
            return Err(format!("staticPodURLHeader (--manifest-url-header) {name:?}: it cannot be sent"));
        }
        list.push(HTTPHeader { name: name.clone(), value: value.clone() });
    }
    Ok(Some(Target {
        tls,
        host: host.trim_matches(['[', ']']).to_owned(),
        port: uri.port_u16().unwrap_or(if tls { 443 } else { 80 }),
        path: uri.path_and_query().map_or_else(|| "/".to_owned(), ToString::to_string),
        headers: list,
        user_agent: "Go-http-client/1.1".into(),
        strict: true,
    }))
}

/// Sends the whole list whenever it changes, and once at the start.
pub async fn watch(target: Target, node_name: String, every: Duration, out: mpsc::Sender<(Source, Vec<Pod>)>) {
    let (mut last, mut is_failing) = (None, false);
    loop {
        match read(&target, &node_name, &mut last).await {
            Ok(pods) => {
                if is_failing {
                    tracing::info!(url = target.url(), "static pods can be read again");
                }
                is_failing = false;
                if let Some(pods) = pods
                    && out.send((Source::Url, pods)).await.is_err()
                {
                    return;
                }
            }
            Err(cause) if is_failing => tracing::debug!(cause, "cannot read static pods yet"),
            Err(cause) => {
                tracing::warn!(cause, "cannot read static pods; keeping the known ones and retrying");
                is_failing = true;
            }
        }
        tokio::time::sleep(every).await;
    }
}

/// The pods, if they are others than last time.
async fn read(target: &Target, node_name: &str, last: &mut Option<String>) -> Result<Option<Vec<Pod>>, String> {
    let answer = get(target, PATIENCE).await?;
    if answer.status != 200 {
        return Err(format!("{}: {}", target.url(), answer.status));
    }
    if last.as_ref() == Some(&answer.body) {
        return Ok(None);
    }
    let pods = parse(&answer.body, node_name).map_err(|cause| format!("{}: {cause}", target.url()))?;
    *last = Some(answer.body);
    Ok(Some(pods))
}

/// One pod or a list; nothing is none.
fn parse(text: &str, node_name: &str) -> Result<Vec<Pod>, String> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let value = manifest::value(text)?;
    let pod = |value: &Value| manifest::pod(value, &value.to_string(), node_name, Source::Url);
    if value["kind"] != "PodList" && value["kind"] != "List" {
        return Ok(vec![pod(&value)?]);
    }
    let items = value["items"].as_array().map(Vec::as_slice).unwrap_or_default();
    let typed = |item: &Value| {
        let mut item = item.clone();
        // A PodList's items need not say what they are.
        for (field, usual) in [("apiVersion", "v1"), ("kind", "Pod")] {
            if item.is_object() && item[field].is_null() {
                item[field] = usual.into();
            }
        }
        pod(&item)
    };
    items.iter().map(typed).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[test]
    fn where_to_ask() {
        let headers = BTreeMap::from([("X-Role".to_owned(), vec!["a".to_owned(), "b".to_owned()])]);
        let found = target("https://[::1]:8443/pods?a=b", &headers).unwrap().unwrap();
        assert_eq!((found.url().as_str(), found.headers.len()), ("https://[::1]:8443/pods?a=b", 2));
        assert_eq!(target("http://pods.example", &headers).unwrap().unwrap().url(), "http://pods.example:80/");
        assert!(target("", &headers).unwrap().is_none());
        for url in ["ftp://a/b", "pods", "http://me:secret@a/", "http://"] {
            assert!(target(url, &headers).unwrap_err().contains("staticPodURL"), "{url}");
        }
        let headers = BTreeMap::from([("a b".to_owned(), vec![String::new()])]);
        assert!(target("http://a", &headers).unwrap_err().contains("staticPodURLHeader"));
    }

    #[test]
    fn one_pod_or_many() {
        let pod = |name: &str| json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "a", "image": "b"}]}});
        let list = json!({"apiVersion": "v1", "kind": "PodList", "items": [pod("x"), pod("y")]});
        let pods = parse(&list.to_string(), "node").unwrap();
        let seen: Vec<_> = pods.iter().map(|pod| (crate::pod::name(pod), crate::pod::is_static(pod))).collect();
        assert_eq!(seen, [("x-node", true), ("y-node", true)]);
        assert_ne!(pods[0].metadata.uid, pods[1].metadata.uid);
        let text = "apiVersion: v1\nkind: Pod\nmetadata: {name: z}\nspec:\n  containers: [{name: a, image: b}]\n";
        assert_eq!(parse(text, "node").unwrap().len(), 1);
        assert_eq!(parse("", "node"), Ok(Vec::new()));
        assert!(parse("<html>", "node").is_err() && parse(r#"{"kind": "PodList", "items": [1]}"#, "node").is_err());
    }

    #[tokio::test]
    async fn a_server_that_fails_changes_nothing() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let pod = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"x"},"spec":{"containers":[{"name":"a","image":"b"}]}}"#;
        let serving = tokio::spawn(async move {
            let mut requests = Vec::new();
            for (status, body) in [("200 OK", pod), ("500 Oops", ""), ("200 OK", pod), ("200 OK", "")] {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = vec![0; 4096];
                let length = stream.read(&mut request).await.unwrap();
                requests.push(String::from_utf8_lossy(&request[..length]).to_lowercase());
                let answer = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
            requests
        });
        let headers = BTreeMap::from([("X-Role".to_owned(), vec!["edge".to_owned()])]);
        let target = target(&format!("http://{address}/pods"), &headers).unwrap().unwrap();
        let mut last = None;
        let mut read = async || read(&target, "node", &mut last).await.map(|pods| pods.map(|pods| pods.len()));
        assert_eq!(read().await, Ok(Some(1)));
        assert_eq!(read().await, Err(format!("http://{address}/pods: 500")));
        assert_eq!(read().await, Ok(None));
        assert_eq!(read().await, Ok(Some(0)));
        let requests = serving.await.unwrap();
        assert!(requests[0].starts_with("get /pods ") && requests[0].contains("x-role: edge"), "{}", requests[0]);
    }
}
