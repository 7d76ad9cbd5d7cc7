//! Runtime and kubelet must agree on who makes control groups: the runtime is asked, as far as it can tell.

use container_api::cri::CgroupDriver;
use kubelet::cgroups::Driver;

use crate::runtime::{Events, Fake};

#[tokio::test(start_paused = true)]
async fn the_runtime_says_which_cgroup_driver_it_uses() {
    let config = r#"{"containerd": {"defaultRuntimeName": "runc", "runtimes": {"runc": {"options": {"SystemdCgroup": true}}}}}"#;
    let cases = [
        ("containerd 2, CRI-O", Some(CgroupDriver::Systemd), None, Some(Driver::Systemd)),
        ("containerd 2, CRI-O", Some(CgroupDriver::Cgroupfs), Some(config), Some(Driver::Cgroupfs)),
        ("containerd 1", None, Some(config), Some(Driver::Systemd)),
        ("an old CRI-O", None, None, None),
    ];
    for (name, driver, config, expected) in cases {
        let runtime = Fake::new(Events::Unimplemented);
        runtime.held.lock().driver = driver;
        runtime.held.lock().config = config.map(str::to_owned);
        let told = runtime.connect().await.cgroup_driver().await.expect("an answer");
        assert_eq!(told, expected, "{name}");
    }
}
