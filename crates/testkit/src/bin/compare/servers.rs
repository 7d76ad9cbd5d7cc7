//! Starts both API servers with the same flags, and sends requests to them. The processes end with the test host.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use outbound::{Blocking, Client, Proxies, Redirects};
use serde_json::{Value, json};
use testkit::{TestHost, wait};

const ETCD: &str = "http://127.0.0.1:2379";
const TOKEN: &str = "admin";
/// These need controllers, or would let one case's objects affect later cases.
const DISABLED_ADMISSION: &str = "ServiceAccount,LimitRanger,ResourceQuota,MutatingAdmissionWebhook,ValidatingAdmissionWebhook,\
    MutatingAdmissionPolicy,ValidatingAdmissionPolicy";
pub const MERGE_PATCH: (&str, &str) = ("content-type", "application/merge-patch+json");

pub struct Server {
    client: Blocking,
    port: u16,
}

/// Ours and upstream's, once both are ready. Ours serves upstream's release.
pub fn start(host: &TestHost, ours: &Path, upstream: &Path, gates: &str) -> Result<(Server, Server)> {
    let spawn = |name: &str, program: &Path, arguments: &str| -> Result<()> {
        let program = program.canonicalize().with_context(|| program.display().to_string())?;
        let log = File::create(host.path(&format!("{name}.log")))?;
        let arguments = arguments.split(' ').map(|argument| argument.replace("DIR", &host.folder().to_string_lossy()));
        let mut child = host.command(program).args(arguments).stdout(log.try_clone()?).stderr(log).spawn()?;
        std::thread::spawn(move || child.wait());
        Ok(())
    };
    fs::write(host.path("sa.key"), pki::PrivateKey::generate()?.to_pem())?;
    fs::write(host.path("tokens.csv"), format!("{TOKEN},admin,1,system:masters\n"))?;
    spawn("etcd", ours, &format!("etcd --data-dir=DIR/etcd --listen-client-urls={ETCD} --advertise-client-urls={ETCD}"))?;
    let serve = |name: &str, program: &Path, command: &str, port: u16| {
        let flags = format!(
            "{command}--etcd-servers={ETCD} --etcd-prefix=/{name} --secure-port={port} --cert-dir=DIR/{name} --token-auth-file=DIR/tokens.csv \
             --authorization-mode=Node,RBAC --service-account-key-file=DIR/sa.key --service-account-signing-key-file=DIR/sa.key \
             --service-account-issuer=https://kubernetes.default.svc --service-cluster-ip-range=10.96.0.0/16 --allow-privileged=true \
             --disable-admission-plugins={DISABLED_ADMISSION} --feature-gates={gates}"
        );
        spawn(name, program, &flags)?;
        Server::ready(port).with_context(|| fs::read_to_string(host.path(&format!("{name}.log"))).unwrap_or_default())
    };
    let upstream = serve("upstream", upstream, "", 7443)?;
    let command = format!("kube-apiserver --emulated-version=1.{} ", upstream.minor()?);
    Ok((serve("oxikube", ours, &command, 6443)?, upstream))
}

impl Server {
    fn ready(port: u16) -> Result<Self> {
        let tls = Arc::new(pki::tls::unverified_client_config(None)?);
        let builder = Client::builder("compare").tls(tls).proxies(Proxies::Direct).redirects(Redirects::Never);
        let server = Self { client: Blocking::new(builder.timeout(Duration::from_secs(90)).build())?, port };
        server.wait_for("/readyz", 200)?;
        server.wait_for("/api/v1/namespaces/default/services/kubernetes", 200)?;
        Ok(server)
    }

    pub fn minor(&self) -> Result<u32> {
        crate::text(&self.get("/version")?["body"]["minor"]).trim_end_matches('+').parse().context("the minor version")
    }

    pub fn wait_for(&self, path: &str, code: u16) -> Result<Value> {
        wait::until(Duration::from_secs(120), path, || {
            let response = self.get(path)?;
            ensure!(response["code"] == code, "{response}");
            Ok(response)
        })
    }

    pub fn get(&self, path: &str) -> Result<Value> {
        self.send("GET", path, &[], &Value::Null)
    }

    /// Returns `{code, type, warnings, body, raw}`. A string is sent as it is, any other body as JSON.
    pub fn send(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &Value) -> Result<Value> {
        let body = match body {
            Value::Null => String::new(),
            Value::String(raw) => raw.clone(),
            json => json.to_string(),
        };
        let mut request =
            http::Request::builder().method(method).uri(format!("https://127.0.0.1:{}{path}", self.port)).body(body.into())?;
        for (name, value) in
            [("authorization", format!("Bearer {TOKEN}").as_str()), ("content-type", "application/json")].iter().chain(headers)
        {
            request.headers_mut().insert(name.parse::<http::HeaderName>()?, value.parse()?);
        }
        let (head, mut reader) = self.client.send(request)?.into_parts();
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes)?;
        let raw = String::from_utf8_lossy(&bytes);
        let header =
            |name: &str| -> Vec<_> { head.headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes())).collect() };
        let mut response =
            json!({"code": head.status.as_u16(), "type": header("content-type").concat(), "warnings": header("warning"), "raw": raw});
        response["body"] = serde_json::from_str(&raw).unwrap_or_else(|_| json!(raw));
        Ok(response)
    }
}
