//! The name and the text of a node's systemd unit.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use node_state::layout::{self, Layout, stem};

use crate::process::OOM_SCORE_ADJ;

/// Marks a unit as generated. Earlier releases look for the same line.
pub const HEADER: &str = "# Written by `oxikube up --service` or `join --service`; `oxikube down` removes it.";
/// No start timeout: a node may wait for quorum or for its control plane, and a restart would not help.
pub const NOTIFY: &str = "Type=notify\nTimeoutStartSec=infinity\nWatchdogSec=60\n";

/// Marks packaging/oxikube.service.
pub const PACKAGE_HEADER: &str = "# Installed by the oxikube package.";

/// One word of a command line (systemd.service(5), "Command lines").
fn quote(word: &OsStr) -> String {
    let escape = |byte: &u8| match byte {
        b'%' => "%%".to_owned(),
        _ if byte.is_ascii_graphic() && !b"\"'\\;".contains(byte) => char::from(*byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    word.as_bytes().iter().map(escape).collect()
}

/// `command`: `up --again` or `join`, which read the stored configuration.
pub fn text(binary: &Path, command: &[&str], layout: &Layout) -> String {
    let flags: Vec<String> = layout.flags().iter().map(|word| quote(word).replace('$', "$$")).collect();
    let (binary, command, flags, stem) = (quote(binary.as_os_str()), command.join(" "), flags.join(" "), stem(layout));
    // This setting takes quotes, but no escape sequences.
    let directories = [&layout.data, &layout.config].into_iter().filter_map(|path| path.to_str());
    let directories = directories.filter(|path| !path.contains(|c: char| c.is_control() || c == '"' || c == '\\'));
    let mounts = directories.map(|path| format!("\"{}\"", path.replace('%', "%%"))).collect::<Vec<_>>().join(" ");
    format!(
        "{HEADER}
# It is rewritten at each start. To change it: systemctl edit {stem}
[Unit]
Description=oxikube Kubernetes node
Wants=network-online.target
After=network-online.target containerd.service crio.service
RequiresMountsFor={mounts}
StartLimitIntervalSec=0

[Service]
{NOTIFY}EnvironmentFile=-/etc/default/{stem}
ExecStart=@{binary} oxikube {command} {flags} --foreground
SyslogIdentifier={stem}
# containerd and the pods outlive a restart.
KillMode=process
Delegate=yes
Restart=always
RestartSec=2
TimeoutStopSec=30
OOMScoreAdjust={OOM_SCORE_ADJ}
LimitNOFILE=1048576
TasksMax=infinity

[Install]
WantedBy=multi-user.target
"
    )
}

/// Whether the packaged unit runs this binary on these directories.
pub fn package_fits(binary: &Path, layout: &Layout) -> bool {
    let packaged = ["/usr/bin/oxikube", layout::DATA, layout::RUN, layout::CONFIG].map(Path::new);
    packaged == [binary, layout.data.as_path(), layout.run.as_path(), layout.config.as_path()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(data: &str) -> Layout {
        Layout { data: data.into(), run: "/run/$x\nUser=nobody".into(), config: "/etc/100%".into() }
    }

    #[test]
    fn paths_stay_text() {
        let text = text(Path::new("/opt/oxikube-2"), &["join"], &layout("/srv/my data"));
        let line = r"ExecStart=@/opt/oxikube-2 oxikube join --data-dir /srv/my\x20data --run-dir /run/$$x\x0aUser=nobody --config-dir /etc/100%% --foreground";
        assert!(text.lines().any(|written| written == line), "{text}");
        assert_eq!(
            [layout::DATA, "/srv/a/b", "/my data"].map(|data| stem(&layout(data))),
            ["oxikube", "oxikube-srv-a-b", "oxikube-my_20data"]
        );
    }

    #[test]
    fn the_packaged_unit_equals_a_generated_one() {
        let packaged = include_str!("../../../../packaging/oxikube.service");
        let binary = Path::new("/usr/bin/oxikube");
        let default = Layout { data: layout::DATA.into(), run: layout::RUN.into(), config: layout::CONFIG.into() };
        let settings = |unit: &str| unit.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n");
        assert_eq!(settings(packaged), settings(&text(binary, &["up"], &default)));
        assert!(packaged.starts_with(PACKAGE_HEADER) && package_fits(binary, &default));
        assert!(!package_fits(Path::new("/usr/local/bin/oxikube"), &default) && !package_fits(binary, &layout(layout::DATA)));
    }

    #[test]
    fn systemd_accepts_the_unit() {
        let (directory, layout) = (tempfile::tempdir().unwrap(), layout("/srv/my data"));
        let file = directory.path().join(format!("{}.service", stem(&layout)));
        std::fs::write(&file, text(&std::env::current_exe().unwrap(), &["up", "--again"], &layout)).unwrap();
        let Ok(checked) = std::process::Command::new("systemd-analyze").arg("verify").arg(&file).output() else {
            return println!("SKIPPED: unit file verification: systemd-analyze is not installed");
        };
        assert!(checked.status.success() && checked.stderr.is_empty(), "{}", String::from_utf8_lossy(&checked.stderr));
    }
}
