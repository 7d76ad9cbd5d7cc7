//! etcd behind its gRPC proxy behind its gateway, each started as systemd starts a `Type=notify` unit.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use testkit::TestHost;
use testkit::host::{fails_with, output};
use testkit::lan::Lans;

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let host = TestHost::on_lan("etcdp", &lans, 0, 1)?;
    let manager = UnixDatagram::bind(host.path("notify"))?;
    manager.set_read_timeout(Some(Duration::from_secs(120)))?;
    for line in [
        "etcd",
        "etcd grpc-proxy start --debug --listen-addr 127.0.0.1:23791 --namespace app/",
        "etcd gateway start --endpoints 127.0.0.1:23791",
    ] {
        // It ends with the host.
        let mut service = host.command(binary);
        service.args(line.split(' ')).env("NOTIFY_SOCKET", host.path("notify")).env("ETCD_DATA_DIR", host.path("data"));
        service.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let mut message = [0; 64];
        manager.recv(&mut message).with_context(|| format!("`{line}` did not notify systemd"))?;
        ensure!(message.starts_with(b"READY=1"), "`{line}` sent {message:?}");
    }
    let etcdctl = |line: &str| output(host.command(binary).args(["etcdctl", "--command-timeout=60s"]).args(line.split(' ')));
    fails_with(etcdctl("--endpoints 127.0.0.1:23790 set key value"), "etcdctl put KEY VALUE")?;
    etcdctl("--endpoints 127.0.0.1:23790 put key value")?;
    let stored = etcdctl("get app/key")?;
    ensure!(stored == "app/key\nvalue\n", "{stored}");
    Ok(())
}
