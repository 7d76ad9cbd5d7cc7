//! Backups in an S3-compatible bucket. Contacts only the configured endpoint: it follows no redirect and asks no metadata service for credentials.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use outbound::{Blocking, BodyReader, Client, Redirects};
use rusty_s3::actions::{CompleteMultipartUploadResponse, CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Credentials, S3Action, UrlStyle};

use crate::catalog::{Entry, Name};
use crate::{AtPath, Error, Progress, Result};

pub const SCHEME: &str = "s3://";
/// One part is in memory at a time. S3 requires at least 5 MiB, and at most 10,000 parts.
const PART_BYTES: u64 = 8 << 20;
const MAX_PARTS: u16 = 10_000;
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(900);
const MAX_DOCUMENT_BYTES: u64 = 10 << 20;
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
const ATTEMPTS: u32 = 3;

/// How to reach the service.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// `https://HOST[:PORT]`.
    pub endpoint: String,
    pub region: String,
    /// In the format of `~/.aws/credentials`. Without it, `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY` are used.
    pub credentials_file: Option<PathBuf>,
    /// Replaces the system's CAs.
    pub ca_file: Option<PathBuf>,
}

/// `s3://BUCKET/KEY`: one object, or the prefix under which backups are kept.
pub struct Location {
    bucket: rusty_s3::Bucket,
    key: String,
    credentials: Credentials,
    client: Blocking,
}

impl Location {
    /// Checks the settings and reads their files. Sends nothing.
    pub fn new(url: &str, settings: &Settings) -> Result<Self> {
        let path = url.strip_prefix(SCHEME).unwrap_or_default();
        let (name, key) = path.split_once('/').unwrap_or((path, ""));
        let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        if !is_name || path.split('/').any(|part| matches!(part, "." | "..")) {
            return Err(Error::S3Settings(format!("{url:?} is not of the form s3://BUCKET/PATH")));
        }
        let invalid = || Error::S3Settings(format!("the endpoint {:?} is not of the form https://HOST[:PORT]", settings.endpoint));
        let endpoint = settings.endpoint.parse().map_err(|_| invalid())?;
        let bucket = rusty_s3::Bucket::new(endpoint, UrlStyle::Path, name.to_owned(), settings.region.clone()).map_err(|_| invalid())?;
        Ok(Self { bucket, key: key.trim_matches('/').to_owned(), credentials: credentials(settings)?, client: client(settings)? })
    }

    /// Streams the object, and returns its length.
    pub fn download(&self) -> Result<(Box<dyn Read>, Option<u64>)> {
        let response = self.send(&self.bucket.get_object(Some(&self.credentials), &self.key), &[])?;
        let bytes = response.headers().get("content-length").and_then(|length| length.to_str().ok()?.parse().ok());
        Ok((Box::new(response.into_body()), bytes))
    }

    /// Uploads `file` under this prefix, and returns its URL. The object appears only when it is complete.
    pub fn upload(&self, file: &Path, name: &Name, progress: &mut Progress) -> Result<String> {
        let key = format!("{}{name}", self.prefix());
        let response = self.text(&self.bucket.create_multipart_upload(Some(&self.credentials), &key), &[])?;
        let upload = CreateMultipartUpload::parse_response(&response).map_err(|error| self.failed(error))?;
        let uploaded = self.upload_parts(file, &key, upload.upload_id(), progress);
        if uploaded.is_err()
            && let Err(error) = self.send(&self.bucket.abort_multipart_upload(Some(&self.credentials), &key, upload.upload_id()), &[])
        {
            tracing::warn!(%error, key, "failed to abort an incomplete upload; its parts remain in the bucket");
        }
        uploaded.map(|()| self.url(&key))
    }

    fn upload_parts(&self, path: &Path, key: &str, id: &str, progress: &mut Progress) -> Result<()> {
        let file = File::open(path).at(path)?;
        let bytes = file.metadata().at(path)?.len();
        progress.begin("Uploading", Some(bytes));
        let part_bytes = PART_BYTES.max(bytes.div_ceil(MAX_PARTS.into()));
        let (mut etags, mut part) = (Vec::new(), Vec::with_capacity(part_bytes.min(bytes) as usize));
        for number in 1..=MAX_PARTS {
            part.clear();
            if (&file).take(part_bytes).read_to_end(&mut part).at(path)? == 0 {
                break;
            }
            let response = self.send(&self.bucket.upload_part(Some(&self.credentials), key, number, id), &part)?;
            let etag = response.headers().get("etag").and_then(|etag| etag.to_str().ok());
            etags.push(etag.ok_or_else(|| self.failed("the response has no ETag"))?.to_owned());
            progress.advance(part.len());
        }
        let complete = || self.bucket.complete_multipart_upload(Some(&self.credentials), key, id, etags.iter().map(String::as_str));
        // S3 can report a failure of this request in the body of a 200 response.
        let response = self.text(&complete(), complete().body().as_bytes())?;
        CompleteMultipartUploadResponse::parse(&response).map(drop).map_err(|error| self.failed(format!("{error} {}", describe(&response))))
    }

    /// The backups under this prefix.
    pub fn list(&self) -> Result<Vec<Entry>> {
        let (prefix, mut entries, mut token) = (self.prefix(), Vec::new(), None::<String>);
        loop {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            action.with_prefix(prefix.as_str());
            action.with_delimiter("/");
            if let Some(token) = token {
                action.with_continuation_token(token);
            }
            let page = ListObjectsV2::parse_response(&self.text(&action, &[])?).map_err(|error| self.failed(error))?;
            entries.extend(page.contents.iter().filter_map(|object| {
                let name = Name::parse(object.key.strip_prefix(&prefix)?)?;
                Some(Entry { name, location: self.url(&object.key), bytes: object.size.unwrap_or(0) })
            }));
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(entries);
            }
        }
    }

    pub fn delete(&self, name: &Name) -> Result<()> {
        self.send(&self.bucket.delete_object(Some(&self.credentials), &format!("{}{name}", self.prefix())), &[]).map(drop)
    }

    fn prefix(&self) -> String {
        if self.key.is_empty() { String::new() } else { format!("{}/", self.key) }
    }

    fn url(&self, key: &str) -> String {
        format!("{SCHEME}{}/{key}", self.bucket.name())
    }

    fn failed(&self, reason: impl ToString) -> Error {
        Error::S3 { target: self.url(&self.key), reason: reason.to_string() }
    }

    fn text<'a>(&self, action: &impl S3Action<'a>, body: &[u8]) -> Result<String> {
        read_document(self.send(action, body)?).map_err(|error| self.failed(error))
    }

    /// Retries network and server errors.
    fn send<'a, A: S3Action<'a>>(&self, action: &A, body: &[u8]) -> Result<Response<BodyReader>> {
        let mut reason = String::new();
        for attempt in 0..ATTEMPTS {
            std::thread::sleep(Duration::from_millis(500) * attempt);
            let url = action.sign(SIGNATURE_LIFETIME);
            let mut request = Request::builder().method(A::METHOD.to_str()).uri(url.as_str());
            if matches!(A::METHOD, rusty_s3::Method::Put | rusty_s3::Method::Post) {
                // S3 requires it for an empty body too.
                request = request.header("content-length", body.len());
            }
            match self.client.send(request.body(Bytes::copy_from_slice(body)).map_err(|error| self.failed(error))?) {
                Ok(response) if response.status().is_success() => return Ok(response),
                Ok(response) => {
                    let status = response.status();
                    reason = format!("{status} {}", describe(&read_document(response).unwrap_or_default()));
                    if !status.is_server_error() {
                        break;
                    }
                }
                // Without the URL, which holds the signature.
                Err(error) => reason = error.cause.to_string(),
            }
        }
        Err(self.failed(reason))
    }
}

/// The code and message of an error document. The rest can echo the signed request.
fn describe(document: &str) -> String {
    let element = |name: &str| Some(document.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.replace(char::is_control, " "));
    ["Code", "Message"].into_iter().filter_map(element).collect::<Vec<_>>().join(": ")
}

fn credentials(settings: &Settings) -> Result<Credentials> {
    let Some(path) = &settings.credentials_file else {
        let missing = "no credentials file is configured, and AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY are not set";
        return Credentials::from_env().ok_or_else(|| Error::S3Settings(missing.into()));
    };
    parse_credentials(&std::fs::read_to_string(path).at(path)?).ok_or_else(|| {
        Error::S3Settings(format!("{} has no [default] profile with aws_access_key_id and aws_secret_access_key", path.display()))
    })
}

fn parse_credentials(text: &str) -> Option<Credentials> {
    let value = |wanted: &str| {
        let profile = text.lines().map(str::trim).skip_while(|line| *line != "[default]").skip(1).take_while(|line| !line.starts_with('['));
        profile.filter_map(|line| line.split_once('=')).find(|(key, _)| key.trim() == wanted).map(|(_, value)| value.trim())
    };
    let (key, secret) = (value("aws_access_key_id")?, value("aws_secret_access_key")?);
    Some(value("aws_session_token").map_or_else(|| Credentials::new(key, secret), |token| Credentials::new_with_token(key, secret, token)))
}

fn client(settings: &Settings) -> Result<Blocking> {
    let mut builder = Client::builder("oxikube").redirects(Redirects::Never).timeout(IDLE_TIMEOUT);
    if let Some(path) = &settings.ca_file {
        let tls = pki::tls::client_config(&std::fs::read_to_string(path).at(path)?, None);
        builder = builder.tls(Arc::new(tls.map_err(|error| Error::S3Settings(error.in_file(path).to_string()))?));
    }
    Blocking::new(builder.build()).map_err(|error| Error::S3Settings(format!("cannot start the HTTP client: {error}")))
}

fn read_document(response: Response<BodyReader>) -> std::io::Result<String> {
    std::io::read_to_string(response.into_body().take(MAX_DOCUMENT_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_profile_is_used() {
        let other = "[other]\naws_access_key_id=x\naws_secret_access_key=y\naws_session_token=z\n";
        assert!(parse_credentials(other).is_none());
        let found = parse_credentials(&format!("{other}[default]\r\naws_access_key_id = a\naws_secret_access_key = b=\n{other}")).unwrap();
        assert_eq!((found.key(), found.secret(), found.token()), ("a", "b=", None));
    }

    #[test]
    fn invalid_locations_are_named() {
        for (url, problem) in
            [("bucket", "s3://BUCKET"), ("s3://", "s3://BUCKET"), ("s3://a/../b", "s3://BUCKET"), ("s3://a/b", "endpoint")]
        {
            let error = Location::new(url, &Settings::default()).err().unwrap().to_string();
            assert!(error.contains(problem), "{url}: {error}");
        }
    }
}
