//! A client for the API server on one machine. It never fails over, and costs far less CPU than kubectl.

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use http::{Method, StatusCode};
use outbound::{Blocking, Client, Proxies};
use serde_json::Value;
use testkit::machine::Machine;

pub const ADMIN_CONF: &str = "/etc/kubernetes/admin.conf";
pub const NODES: &str = "/api/v1/nodes";
pub const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
pub const PODS: &str = "/api/v1/namespaces/default/pods";
pub const SECRETS: &str = "/api/v1/namespaces/default/secrets";
pub const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
pub const STATEFUL_SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";
const TIMEOUT: Duration = Duration::from_secs(10);

pub struct Api {
    client: Blocking,
    address: String,
}

impl Api {
    /// Uses the CA and the credentials of the machine's `admin.conf`.
    pub fn of(machine: &Machine) -> Result<Self> {
        let config = pki::Kubeconfig::read(&machine.path(ADMIN_CONF))?.context("admin.conf is missing")?;
        let (cluster, user) = config.current().context("admin.conf has no current context")?;
        let ((ca, certificate), key) =
            cluster.ca_pem().zip(user.certificate_pem()).zip(user.key_pem()).context("admin.conf is incomplete")?;
        let tls = Arc::new(pki::tls::client_config(&ca, Some((&certificate, &key)))?);
        let client = Client::builder("careless").tls(tls).proxies(Proxies::Direct).timeout(TIMEOUT).build();
        Ok(Self { client: Blocking::new(client)?, address: machine.address() })
    }

    /// `Null` if it does not exist.
    pub fn get(&self, path: &str) -> Result<Value> {
        self.send(Method::GET, path, String::new())
    }

    pub fn list(&self, collection: &str) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(self.get(collection)?["items"].take())?)
    }

    pub fn create(&self, collection: &str, object: &Value) -> Result<Value> {
        self.send(Method::POST, collection, object.to_string())
    }

    pub fn delete(&self, path: &str) -> Result<()> {
        self.send(Method::DELETE, path, String::new()).map(drop)
    }

    fn send(&self, method: Method, path: &str, body: String) -> Result<Value> {
        let url = format!("https://{}:6443{path}", self.address);
        let request = http::Request::builder().method(&method).uri(&url).header("content-type", "application/json").body(body.into())?;
        let ((head, mut reader), mut text) = (self.client.send(request)?.into_parts(), String::new());
        reader.read_to_string(&mut text)?;
        if head.status == StatusCode::NOT_FOUND && method != Method::POST {
            return Ok(Value::Null);
        }
        ensure!(head.status.is_success(), "{method} {url}: {}: {}", head.status, text.trim());
        Ok(serde_json::from_str(&text).unwrap_or(Value::String(text)))
    }
}

pub fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// The item with this `type` in a list of conditions or addresses, or `Null`.
pub fn of_type<'a>(list: &'a Value, kind: &str) -> &'a Value {
    list.as_array().into_iter().flatten().find(|item| item["type"] == kind).unwrap_or(&Value::Null)
}
