//! The files of a folder, as Go's file server serves them.

use std::fmt::Write;
use std::fs;
use std::path::{Component, Path};

use client::kube::client::Body;
use http::{HeaderValue, Response, StatusCode, header};

use super::plain;

const TYPES: &[(&str, &str)] = &[
    ("css", "text/css; charset=utf-8"),
    ("gif", "image/gif"),
    ("htm", "text/html; charset=utf-8"),
    ("html", "text/html; charset=utf-8"),
    ("ico", "image/vnd.microsoft.icon"),
    ("jpeg", "image/jpeg"),
    ("jpg", "image/jpeg"),
    ("js", "text/javascript; charset=utf-8"),
    ("json", "application/json"),
    ("mjs", "text/javascript; charset=utf-8"),
    ("pdf", "application/pdf"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
    ("txt", "text/plain; charset=utf-8"),
    ("wasm", "application/wasm"),
    ("webp", "image/webp"),
    ("xml", "text/xml; charset=utf-8"),
];

/// Answers a request for `name`, whose whole path is `path`.
pub fn answer(folder: &str, name: &str, path: &str) -> Response<Body> {
    let decoded = decoded(name);
    let relative = Path::new(&decoded);
    let missing = || plain(StatusCode::NOT_FOUND, "404 page not found");
    if relative.components().any(|part| !matches!(part, Component::Normal(_))) {
        return missing();
    }
    let file = Path::new(folder).join(relative);
    if !file.is_dir() {
        return fs::read(&file).map_or_else(|_| missing(), |content| found(&file, content));
    }
    if !path.ends_with('/') {
        let mut response = plain(StatusCode::MOVED_PERMANENTLY, "");
        response.headers_mut().extend(HeaderValue::from_str(&format!("{path}/")).ok().map(|place| (header::LOCATION, place)));
        return response;
    }
    let index = file.join("index.html");
    match fs::read(&index) {
        Ok(content) => found(&index, content),
        Err(_) => listing(&file).map_or_else(|_| missing(), |text| found(&index, text.into_bytes())),
    }
}

fn found(file: &Path, content: Vec<u8>) -> Response<Body> {
    let end = file.extension().and_then(|end| end.to_str()).unwrap_or_default();
    let known = TYPES.iter().find(|(known, _)| *known == end).map(|(_, kind)| *kind);
    let kind =
        known.unwrap_or(if std::str::from_utf8(&content).is_ok() { "text/plain; charset=utf-8" } else { "application/octet-stream" });
    let mut response = Response::new(Body::from(content));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

fn listing(folder: &Path) -> std::io::Result<String> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        names.push(format!("{}{}", entry.file_name().to_string_lossy(), if entry.path().is_dir() { "/" } else { "" }));
    }
    names.sort();
    let mut text = "<!doctype html>\n<meta name=\"viewport\" content=\"width=device-width\">\n<pre>\n".to_owned();
    for name in names {
        let shown = name.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&#34;").replace('\'', "&#39;");
        let address = crate::resources::encoded(&name).replace("%2F", "/");
        _ = writeln!(text, "<a href=\"{address}\">{shown}</a>");
    }
    Ok(text + "</pre>\n")
}

/// Without `%20` and the like; what is no such code stays.
pub fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_folders() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("sub")).unwrap();
        fs::write(folder.path().join("a b.js"), "1").unwrap();
        let root = folder.path().display().to_string();
        let get = |name: &str| {
            let response = answer(&root, name, &format!("/static/{name}"));
            let kind = response.headers().get(header::CONTENT_TYPE).map(|kind| kind.to_str().unwrap().to_owned()).unwrap_or_default();
            (response.status().as_u16(), kind)
        };
        assert_eq!(get("a%20b.js"), (200, "text/javascript; charset=utf-8".to_owned()));
        assert_eq!(get("").1, "text/html; charset=utf-8");
        assert_eq!((get("sub").0, get("nope").0, get("..%2Fx").0, get("sub/../../x").0), (301, 404, 404, 404));
        assert!(listing(folder.path()).unwrap().contains("<a href=\"a%20b.js\">a b.js</a>\n<a href=\"sub/\">sub/</a>"));
    }
}
