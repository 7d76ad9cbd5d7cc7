//! Recovers the `KUBECONFIG` that sudo dropped. Otherwise a new context would go to a file that the user's kubectl does not read, and their next
//! command would run against the previous cluster.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;

/// `$KUBECONFIG` of this process, or else of the user who ran it through sudo.
pub fn kubeconfig_variable() -> OsString {
    let own = std::env::var_os("KUBECONFIG");
    if own.is_some() || std::env::var_os("SUDO_UID").is_none() || !rustix::process::geteuid().is_root() {
        return own.unwrap_or_default();
    }
    dropped().unwrap_or_else(|| {
        crate::progress::report(
            "Warning: sudo may have dropped KUBECONFIG. If you have set it, pass --kubeconfig, or kubectl stays on your previous cluster.",
        );
        OsString::new()
    })
}

/// /proc shows the environment that sudo itself was started with. `None` if that cannot be read.
fn dropped() -> Option<OsString> {
    let mut pid = std::os::unix::process::parent_id();
    loop {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        if matches!(field("Name:")?, "sudo" | "sudo-rs" | "sudo.ws") {
            let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
            let variable = |prefix: &[u8]| environment.split(|byte| *byte == 0).find_map(|entry| entry.strip_prefix(prefix));
            let value = variable(b"KUBECONFIG=");
            // Unless an outer sudo has dropped it already.
            if value.is_some() || variable(b"SUDO_UID=").is_none() {
                return Some(OsStr::from_bytes(value.unwrap_or_default()).to_owned());
            }
        }
        pid = field("PPid:")?.parse().ok()?;
    }
}
