//! `kubectl version`.

use anyhow::{Result, anyhow};
use api::release::Release;
use serde_json::{Value, json};

use crate::command::{Call, Command, Completes};
use crate::flags::Flag;
use crate::kustomize::VERSION as KUSTOMIZE;
use crate::output::{self, json as gojson, say, yaml};

/// The version of Kubernetes that this kubectl reports. It supports every release that the binary serves.
pub const VERSION: &str = Release::DEFAULT.git_version();

pub static VERSION_COMMAND: Command = Command {
    name: "version",
    about: "Print the client and server version information",
    examples: "# Versions of kubectl and the server\nkubectl version\n\n# Without asking a server\nkubectl version --client",
    flags: &[&[
        Flag::switch("client", "Only kubectl's own version: no server is asked"),
        Flag::text("output", "Output format: yaml or json").short('o'),
    ]],
    completes: Completes::Nothing,
    run: Some(|call| Box::pin(version(call))),
    ..Command::EMPTY
};

const ORDER: &[&str] = &[
    "clientVersion",
    "kustomizeVersion",
    "serverVersion",
    "major",
    "minor",
    "emulationMajor",
    "emulationMinor",
    "minCompatibilityMajor",
    "minCompatibilityMinor",
    "gitVersion",
    "gitCommit",
    "gitTreeState",
    "buildDate",
    "goVersion",
    "compiler",
    "platform",
];

async fn version(call: Call) -> Result<()> {
    if !call.given.arguments.is_empty() {
        return Err(anyhow!("extra arguments: [{}]", call.given.arguments.join(" ")));
    }
    let format = call.given.text("output");
    if !matches!(format, "" | "json" | "yaml") {
        return Err(anyhow!("--output must be 'yaml' or 'json'"));
    }
    let mut parts = VERSION.trim_start_matches('v').split('.');
    let mut all = json!({
        "clientVersion": {
            "major": parts.next(), "minor": parts.next(), "gitVersion": VERSION, "gitCommit": "", "gitTreeState": "clean",
            "buildDate": "1970-01-01T00:00:00Z", "goVersion": "none", "compiler": "rustc",
            "platform": platform(),
        },
        "kustomizeVersion": KUSTOMIZE,
    });
    // What is known without the server is said even if that cannot be reached.
    let mut failure = None;
    if !call.given.on("client") {
        let answer = async { call.session().await?.get("/version").await };
        match answer.await {
            Ok(server) => all["serverVersion"] = server,
            Err(error) => failure = Some(error),
        }
    }
    match format {
        "json" => say(&gojson::ordered(&all, "  ", ORDER)),
        "yaml" => output::write(&yaml::text(&all)),
        _ => {
            say(&format!("Client Version: {VERSION}\nKustomize Version: {KUSTOMIZE}"));
            if let Some(server) = all["serverVersion"]["gitVersion"].as_str() {
                say(&format!("Server Version: {server}"));
            }
        }
    }
    if let Some(warning) = skew(&all) {
        notice!("{warning}");
    }
    failure.map_or(Ok(()), Err)
}

/// What this program was built for, in Go's words: `linux/amd64`.
pub fn platform() -> String {
    format!("{}/{}", if cfg!(target_os = "macos") { "darwin" } else { std::env::consts::OS }, architecture(std::env::consts::ARCH))
}

fn architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "loongarch64" => "loong64",
        "powerpc64" => "ppc64le",
        same => same,
    }
}

/// The server may be one minor version away from a supported release.
fn skew(all: &Value) -> Option<String> {
    let number = |side: &str, part: &str| {
        let text = all[side][part].as_str()?;
        text.split(|c: char| !c.is_ascii_digit()).next()?.parse::<i64>().ok()
    };
    let version = |side| Some((number(side, "major")?, number(side, "minor")?));
    let (client, server) = (version("clientVersion")?, version("serverVersion")?);
    (client.0 != server.0 || Release::all().all(|release| server.1.abs_diff(release.minor().into()) > 1)).then(|| {
        format!(
            "Warning: version difference between client ({}.{}) and server ({}.{}) exceeds the supported minor version skew of +/-1",
            client.0, client.1, server.0, server.1
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_supported_release_is_skewed() {
        let warns = |minor: u8| {
            skew(&json!({"clientVersion": {"major": "1", "minor": "36"}, "serverVersion": {"major": "1", "minor": format!("{minor}+")}}))
                .is_some()
        };
        assert!(!Release::all().any(|release| warns(release.minor())));
        assert!(warns(Release::OLDEST.minor() - 2) && warns(Release::NEWEST.minor() + 2));
    }

    #[test]
    fn platforms_are_gos() {
        assert_eq!(["x86_64", "aarch64", "s390x", "riscv64"].map(architecture), ["amd64", "arm64", "s390x", "riscv64"]);
        let ours = if cfg!(target_arch = "x86_64") { "linux/amd64" } else { "linux/arm64" };
        assert_eq!(platform(), ours);
    }
}
