//! The registry's URLs and errors. A name that has passed here is safe as a file name.

use hyper::StatusCode;

#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("not found")]
    NotFound(&'static str),
    #[error("invalid name, tag or digest")]
    Name,
    #[error("the digest does not match the content")]
    Digest,
    #[error("invalid manifest")]
    Manifest,
    #[error("the manifest refers to {0}, which has not been uploaded")]
    MissingBlob(String),
    #[error("the chunk does not continue the upload")]
    Range,
    #[error("this registry serves only localhost, and no browsers")]
    Denied,
    #[error("unsupported operation")]
    Unsupported,
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl Failure {
    pub fn codes(&self) -> (StatusCode, &'static str) {
        match self {
            Self::NotFound(code) => (StatusCode::NOT_FOUND, code),
            Self::Name => (StatusCode::BAD_REQUEST, "NAME_INVALID"),
            Self::Digest => (StatusCode::BAD_REQUEST, "DIGEST_INVALID"),
            Self::Manifest => (StatusCode::BAD_REQUEST, "MANIFEST_INVALID"),
            Self::MissingBlob(_) => (StatusCode::BAD_REQUEST, "MANIFEST_BLOB_UNKNOWN"),
            Self::Range => (StatusCode::RANGE_NOT_SATISFIABLE, "BLOB_UPLOAD_INVALID"),
            Self::Denied => (StatusCode::FORBIDDEN, "DENIED"),
            Self::Unsupported => (StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED"),
            Self::Io(_) => (StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN"),
        }
    }
}

#[derive(Debug, PartialEq)]
pub enum Route<'a> {
    Base,
    Catalog,
    Tags,
    /// By tag or digest.
    Manifest(&'a str),
    Blob(&'a str),
    Uploads,
    Upload(&'a str),
}

pub fn is_digest(text: &str) -> bool {
    text.strip_prefix("sha256:").is_some_and(|hex| hex.len() == 64 && hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')))
}

fn is_word(text: &str) -> bool {
    (1..=128).contains(&text.len())
        && !text.starts_with(['.', '-'])
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Returns the repository too.
pub fn parse(path: &str) -> Result<(String, Route<'_>), Failure> {
    let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    let (name, route) = match parts.as_slice() {
        ["v2"] => return Ok((String::new(), Route::Base)),
        ["v2", "_catalog"] => return Ok((String::new(), Route::Catalog)),
        ["v2", name @ .., "tags", "list"] => (name, Route::Tags),
        ["v2", name @ .., "manifests", reference] if is_word(reference) || is_digest(reference) => (name, Route::Manifest(reference)),
        ["v2", name @ .., "blobs", "uploads"] => (name, Route::Uploads),
        ["v2", name @ .., "blobs", "uploads", id] if is_word(id) => (name, Route::Upload(id)),
        ["v2", name @ .., "blobs", digest] if is_digest(digest) => (name, Route::Blob(digest)),
        _ => return Err(Failure::NotFound("UNSUPPORTED")),
    };
    let repository = name.join("/");
    if (1..=255).contains(&repository.len()) && name.iter().all(|part| is_word(part)) {
        Ok((repository, route))
    } else {
        Err(Failure::Name)
    }
}

/// The names that the host has for the registry's address, such as `kind-registry`.
pub fn aliases() -> Vec<String> {
    let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    let lines = hosts.lines().filter_map(|line| line.split('#').next()?.trim().split_once(char::is_whitespace));
    let names = lines.filter(|(address, _)| *address == "127.0.0.1").flat_map(|(_, names)| names.split_whitespace());
    // Ad blockers map thousands of public names there.
    names.filter(|name| is_word(name) && (!name.contains('.') || name.ends_with(".local"))).map(str::to_owned).collect()
}

/// A web page can reach the host's loopback too, also under its own name through DNS rebinding.
pub fn is_local_client(host: &str, has_origin: bool) -> bool {
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    !has_origin
        && (matches!(name, "localhost" | "127.0.0.1") || name.ends_with(".localhost") || aliases().iter().any(|alias| alias == name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_paths_and_clients_are_checked() {
        assert_eq!(parse("/v2/a/blobs/manifests/1.0").unwrap(), ("a/blobs".into(), Route::Manifest("1.0")));
        assert_eq!(parse("/v2/a/blobs/uploads/").unwrap().1, Route::Uploads);
        for path in [
            "/",
            "/v2/../tags/list",
            "/v2/tags/list",
            "/v2/a//b/tags/list",
            "/v2/a/manifests/..",
            "/v2/a/blobs/uploads/..",
            "/v2/a/blobs/b",
        ] {
            assert!(parse(path).is_err(), "{path}");
        }
        assert!(is_local_client("localhost:5001", false));
        assert!(!is_local_client("localhost:5001", true) && !is_local_client("localhost.example.test:5001", false));
    }
}
