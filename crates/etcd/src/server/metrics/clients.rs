//! What clients send and get, and the versions of their libraries (server/etcdserver/api/v3rpc: codec.go, interceptor.go). Whoever serves them counts here.

use http::HeaderMap;
use parking_lot::RwLock;

use super::Counter;
use super::text::Page;

/// Where a client's library says its version (api/v3rpc/rpctypes/metadatafields.go).
const VERSION: &str = "client-api-version";
const UNKNOWN: &str = "unknown";
/// So many are told apart: clients may say what they like.
const VERSIONS: usize = 32;

#[derive(Default)]
pub struct Clients {
    /// Bytes of messages.
    pub received: Counter,
    pub sent: Counter,
    versions: RwLock<Vec<Version>>,
}

#[derive(Default)]
struct Version {
    name: String,
    unary: Counter,
    streams: Counter,
}

impl Clients {
    /// A call begins.
    pub fn call(&self, headers: &HeaderMap, is_stream: bool) {
        let count = |version: &Version| if is_stream { version.streams.inc() } else { version.unary.inc() };
        let name = headers.get(VERSION).and_then(|name| name.to_str().ok()).unwrap_or(UNKNOWN);
        if let Some(version) = self.versions.read().iter().find(|version| version.name == name) {
            return count(version);
        }
        let mut versions = self.versions.write();
        let name = if versions.len() < VERSIONS { name } else { UNKNOWN };
        let at = versions.iter().position(|version| version.name == name).unwrap_or_else(|| {
            versions.push(Version { name: name.to_owned(), ..Version::default() });
            versions.len() - 1
        });
        count(&versions[at]);
    }

    pub fn write(&self, page: &mut Page) {
        page.counter("etcd_network_client_grpc_received_bytes_total", "Bytes of messages from clients").is(self.received.get());
        page.counter("etcd_network_client_grpc_sent_bytes_total", "Bytes of messages to clients").is(self.sent.get());
        let mut family = page.counter("etcd_server_client_requests_total", "Calls, by the version of the client's library");
        for version in self.versions.read().iter() {
            for (kind, count) in [("unary", version.unary.get()), ("stream", version.streams.get())] {
                if count > 0 {
                    family.with(&[("client_api_version", &version.name), ("type", kind)], count);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_told_apart_up_to_a_number() {
        let clients = Clients::default();
        clients.call(&HeaderMap::new(), false);
        for number in 0..2 * VERSIONS {
            let headers = HeaderMap::from_iter([(http::HeaderName::from_static(VERSION), number.to_string().parse().unwrap())]);
            clients.call(&headers, number % 2 == 1);
            clients.call(&headers, number % 2 == 1);
        }
        let mut page = Page::default();
        clients.write(&mut page);
        let text = page.finish();
        for line in ["{client_api_version=\"0\",type=\"unary\"} 2\n", "{client_api_version=\"1\",type=\"stream\"} 2\n"] {
            assert!(text.contains(line), "{line}{text}");
        }
        assert_eq!(text.matches("client_api_version=").count(), VERSIONS + 1, "{text}");
    }
}
