//! The standard paths below a temporary root. Regular files stand in for sockets.

use std::fs;

use super::*;

const OWN: &str = "etc/cni/net.d/10-oxikube.conflist";
const APPLIED: &str = "node/data/cni/net.d/10-oxikube.conflist";
const CHAINED: &str = r#"{"plugins": [{"type": "oxikube"}, {"type": "mesh"}]}"#;
const MULTUS: &str = r#"{"type": "multus-shim", "clusterNetwork": "/host/etc/cni/net.d/10-oxikube.conflist"}"#;

struct Host {
    root: tempfile::TempDir,
    cni: Cni,
    socket: Socket,
}

impl Host {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let layout = Layout::under(&root.path().join("node"));
        [layout.cni_bin(), layout.run.join("containerd")].iter().for_each(|path| fs::create_dir_all(path).unwrap());
        Self { cni: Cni::new(root.path(), &layout), socket: Socket::new(root.path(), &layout), root }
    }

    fn at(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    fn write(&self, path: &str, text: &str) {
        layout::write(&self.at(path), text.as_bytes()).unwrap();
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.at(path)).unwrap_or_default()
    }

    fn synced(&self) -> String {
        self.cni.sync().unwrap();
        self.read(APPLIED)
    }
}

#[test]
fn only_this_clusters_add_ons_are_applied() {
    let (host, multus) = (Host::new(), "etc/cni/net.d/00-multus.conf");
    host.write(multus, MULTUS);
    host.write(OWN, CHAINED);
    host.cni.publish("/bin/true".as_ref()).unwrap();
    host.write("etc/cni/net.d/05-cilium.conflist", r#"{"plugins": [{"type": "cilium-cni"}]}"#);
    assert_eq!((host.synced().as_str(), host.cni.shadowing_file()), ("", Some(host.at(multus))));
    for text in [CHAINED, "{", CHAINED] {
        host.write(OWN, text);
        assert!(host.synced().contains("mesh"));
    }
    fs::File::open(host.at(multus)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    assert!(host.synced().contains("multus-shim"));
    assert!(host.cni.unchain().unwrap() && !host.read(APPLIED).contains("multus") && !host.read(APPLIED).contains("mesh"));
    host.cni.withdraw().unwrap();
    host.cni.remove_directories();
    assert!(!host.at(OWN).exists() && !host.at("opt").exists());
    fs::remove_file(host.at(multus)).unwrap();
    host.cni.publish("/bin/true".as_ref()).unwrap();
    assert!(host.synced().contains("mesh"), "the chain survives `down`");
}

#[test]
fn another_kubelet_keeps_the_cni_directories() {
    let host = Host::new();
    host.write("var/lib/kubelet/pods/1/etc-hosts", "");
    assert!(host.cni.publish("/bin/true".as_ref()).is_err() && !host.at("etc").exists());
}

#[test]
fn the_socket_follows_containerd_and_yields_to_others() {
    let host = Host::new();
    fs::create_dir_all(host.at(socket::PATH)).unwrap();
    for other in ["usr/sbin/dockerd", "etc/systemd/system/multi-user.target.wants/containerd.service", socket::PATH] {
        for generation in ["first", "second"] {
            host.write("node/run/containerd.sock", generation);
            host.socket.publish().unwrap();
            assert_eq!(host.read(socket::PATH), generation);
        }
        host.write(other, "theirs");
        for step in [Socket::yield_if_reserved, Socket::publish, Socket::withdraw] {
            step(&host.socket).unwrap();
            assert_eq!(host.read(socket::PATH), if other == socket::PATH { "theirs" } else { "" });
        }
        fs::remove_file(host.at(other)).unwrap();
    }
}
