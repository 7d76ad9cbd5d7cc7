//! Backups in SeaweedFS, over TLS and with signed requests.

use std::fs;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::json;
use testkit::Cluster;

use super::{eventually, fails, path, succeeds};

/// Where `scripts/deps` installs it.
const INSTALLED: &str = "target/seaweedfs/bin";
/// More than one part of a multipart upload.
const LARGE_BYTES: u64 = 9 << 20;

/// Ends with its host.
pub struct Server {
    endpoint: String,
    directory: String,
}

impl Server {
    /// `None` without SeaweedFS, which Debian does not package.
    pub fn start(on: &Cluster) -> Result<Option<Self>> {
        let search = std::env::var_os("PATH").unwrap_or_default();
        let Some(weed) = std::env::split_paths(&search).chain([INSTALLED.into()]).find_map(|dir| dir.join("weed").canonicalize().ok())
        else {
            println!("SKIPPED: backups to S3: SeaweedFS (weed) is not installed");
            return Ok(None);
        };
        let (dir, address, now) = (path(on, "s3"), on.host.address(), base::clock::now());
        let ca = pki::Authority::create("s3", now)?;
        let (certificate, key) = ca.issue(&pki::Leaf::server("server", Vec::new(), vec![address.parse()?]), now)?;
        let identities =
            json!({"identities": [{"name": "test", "credentials": [{"accessKey": "id", "secretKey": "right"}], "actions": ["Admin"]}]});
        let profile = |secret| (secret, format!("[default]\naws_access_key_id = id\naws_secret_access_key = {secret}\n"));
        let files =
            [("ca.crt", ca.certificate_pem), ("tls.crt", certificate), ("tls.key", key.to_pem()), ("s3.json", identities.to_string())];
        for (name, text) in files.into_iter().chain([profile("right"), profile("wrong")]) {
            pki::files::write(&Path::new(&dir).join(name), text.as_bytes(), 0o600)?;
        }
        let flags = format!(
            "-logtostderr server -dir={dir} -ip={address} -master.telemetry=false -master.volumeSizeLimitMB=64 -volume.max=32 \
             -filer.localSocket={dir}/filer.sock -s3 -s3.localSocket={dir}/s3.sock -s3.config={dir}/s3.json -s3.cert.file={dir}/tls.crt \
             -s3.key.file={dir}/tls.key"
        );
        let log = fs::File::create(on.host.path("s3/log"))?;
        on.host.command(weed).args(flags.split(' ')).stdout(log.try_clone()?).stderr(log).spawn()?;
        Ok(Some(Self { endpoint: format!("https://{address}:8333"), directory: dir }))
    }

    fn untrusted(&self, secret: &str) -> String {
        let Self { endpoint, directory } = self;
        format!("--backup-s3-url s3://bucket/a+b --backup-s3-endpoint {endpoint} --backup-s3-credentials-file {directory}/{secret}")
    }

    /// `secret`: `right` or `wrong`.
    pub fn flags(&self, secret: &str) -> String {
        format!("{} --backup-s3-ca-file {}/ca.crt", self.untrusted(secret), self.directory)
    }

    /// Returns the arguments that restore the uploaded backup.
    pub fn check(&self, plane: &Cluster) -> Result<String> {
        let [flags, wrong] = ["right", "wrong"].map(|secret| self.flags(secret));
        let large = path(plane, "config/large");
        std::io::copy(&mut fs::File::open("/dev/urandom")?.take(LARGE_BYTES), &mut fs::File::create(&large)?)?;
        // SeaweedFS creates the bucket at an administrator's first upload.
        let printed = eventually("an upload", || succeeds(plane, &format!("backup save --backup-include {large} {flags}"), "Uploaded"))?;
        let url = printed.lines().find_map(|line| line.strip_prefix("Uploaded ")).context("a URL")?;
        succeeds(plane, &format!("backup list -o json {flags}"), url)?;
        fails(plane, &format!("backup verify {url} {wrong}"), "SignatureDoesNotMatch")?;
        fails(plane, &format!("backup verify {url}.missing {flags}"), "NoSuchKey")?;
        fails(plane, &format!("backup verify {url} {}", self.untrusted("right")), "certificate")?;
        Ok(format!("{url} {flags}"))
    }
}
