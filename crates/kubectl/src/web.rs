//! Downloads the files that `-f` and kustomizations name by URL.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use outbound::Cause;

use crate::commands::VERSION;
use crate::sanitize::redact_url;

const ATTEMPTS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(600);
const MAX_BYTES: usize = 1 << 30;

/// Retries after connection and server errors.
pub async fn read(url: &str) -> Result<Vec<u8>> {
    let client = outbound::Client::builder(&format!("kubectl/{VERSION}")).timeout(TIMEOUT).build();
    let mut result = client.get(url, MAX_BYTES).await;
    for _ in 1..ATTEMPTS {
        match &result {
            Ok(response) if response.status().is_server_error() => {}
            Err(error) if matches!(error.cause, Cause::Dial { .. } | Cause::Proxy(_) | Cause::Transport(_)) => {}
            _ => break,
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        result = client.get(url, MAX_BYTES).await;
    }
    let response = result.map_err(|error| match error.cause {
        Cause::Url(_) => anyhow!("the URL passed to filename {:?} is not valid", redact_url(url)),
        Cause::Dial { address, reason } if reason.contains("refused") => {
            anyhow!("The connection to the server {address} was refused - did you specify the right host or port?")
        }
        cause => anyhow!("Unable to connect to the server: {cause}"),
    })?;
    let (status, code) = (response.status(), response.status().as_u16());
    if status == http::StatusCode::OK {
        return Ok(response.into_body().into());
    }
    let phrase = response.extensions().get::<hyper::ext::ReasonPhrase>().map(|phrase| String::from_utf8_lossy(phrase.as_bytes()));
    let reason = phrase.as_deref().or(status.canonical_reason()).unwrap_or_default();
    bail!("unable to read URL {:?}, server reported {code} {reason}, status code={code}", redact_url(url))
}
