//! Files that an address names.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use client::kube::Config;
use client::kube::client::Body;
use http::{Request, Uri, header};
use http_body_util::BodyExt;

const TRIES: usize = 3;
const MAX_REDIRECTS: usize = 10;

/// What is there. Tries again when the server has trouble.
pub async fn read(address: &str) -> Result<Vec<u8>> {
    let mut tries = 1;
    loop {
        let result = follow(address).await;
        let is_trouble = result.as_ref().map_or(true, |answer| answer.status.is_server_error());
        if is_trouble && tries < TRIES {
            tries += 1;
            tokio::time::sleep(Duration::from_secs(1)).await;
            continue;
        }
        let Answer { status, reason, body } = result?;
        if status == http::StatusCode::OK {
            return Ok(body);
        }
        let code = status.as_u16();
        return Err(anyhow!("unable to read URL {address:?}, server reported {code} {reason}, status code={code}"));
    }
}

struct Answer {
    status: http::StatusCode,
    /// The server's words for its status.
    reason: String,
    body: Vec<u8>,
}

async fn follow(address: &str) -> Result<Answer> {
    let mut uri: Uri = address.parse().with_context(|| format!("the URL passed to filename {address:?} is not valid"))?;
    for _ in 0..MAX_REDIRECTS {
        let response = get(&uri).await?;
        let status = response.status();
        let next = response.headers().get(header::LOCATION).and_then(|next| next.to_str().ok()).filter(|_| status.is_redirection());
        let Some(next) = next else {
            let own = response.extensions().get::<hyper::ext::ReasonPhrase>();
            let reason = own.map_or(status.canonical_reason().unwrap_or_default().into(), |own| String::from_utf8_lossy(own.as_bytes()));
            let reason = reason.into_owned();
            let body = response.into_body().collect().await.with_context(|| format!("reading {uri}"))?;
            return Ok(Answer { status, reason, body: body.to_bytes().to_vec() });
        };
        uri = resolved(&uri, next).with_context(|| format!("{uri} leads to {next:?}"))?;
    }
    Err(anyhow!("Get {address:?}: stopped after {MAX_REDIRECTS} redirects"))
}

async fn get(uri: &Uri) -> Result<http::Response<Body>> {
    let host = uri.authority().map(ToString::to_string).unwrap_or_default();
    let server = format!("{}://{host}", uri.scheme_str().unwrap_or("https")).parse()?;
    let client = client::through(outbound::Proxy::from_environment(uri), Config::new(server), "kubectl")?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let request = Request::get(path).header(header::ACCEPT, "*/*").body(Body::empty())?;
    client.send(request).await.map_err(|error| {
        let mut cause: &dyn std::error::Error = &error;
        while let Some(deeper) = cause.source() {
            cause = deeper;
        }
        if cause.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused) {
            anyhow!("The connection to the server {host} was refused - did you specify the right host or port?")
        } else {
            anyhow!("Unable to connect to the server: {cause}")
        }
    })
}

/// Where a redirect leads: addresses may be whole or only a path.
fn resolved(from: &Uri, to: &str) -> Result<Uri> {
    if to.contains("://") {
        return Ok(to.parse()?);
    }
    let scheme = from.scheme_str().unwrap_or("https");
    if let Some(rest) = to.strip_prefix("//") {
        return Ok(format!("{scheme}://{rest}").parse()?);
    }
    let host = from.authority().map(ToString::to_string).unwrap_or_default();
    let folder = from.path().rsplit_once('/').map_or("", |(folder, _)| folder);
    let path = if to.starts_with('/') { to.to_owned() } else { format!("{folder}/{to}") };
    Ok(format!("{scheme}://{host}{path}").parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_are_whole_or_relative() {
        let from: Uri = "https://a.example/x/y.yaml?q=1".parse().unwrap();
        for (to, wanted) in [
            ("http://b.example/z", "http://b.example/z"),
            ("//b.example/z", "https://b.example/z"),
            ("/z", "https://a.example/z"),
            ("z?a=b", "https://a.example/x/z?a=b"),
        ] {
            assert_eq!(resolved(&from, to).unwrap().to_string(), wanted);
        }
    }
}
