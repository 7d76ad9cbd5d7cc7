//! The host's Docker, Podman or nerdctl, through their command lines, which know the user's contexts and credentials.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tokio::process::{Child, Command};

use crate::error::Error;
use crate::user::{SUDO_USER, SudoUser};

const PROGRAMS: [&str; 3] = ["docker", "podman", "nerdctl"];
const PROVIDER_VARIABLE: &str = "KIND_EXPERIMENTAL_PROVIDER";

struct Engine {
    program: &'static str,
    user: Option<&'static SudoUser>,
}

impl Engine {
    /// Under sudo the user's own comes first, because a rootless engine has separate images.
    fn installed() -> Vec<Self> {
        let chosen = std::env::var(PROVIDER_VARIABLE).ok().filter(|name| PROGRAMS.contains(&name.as_str()));
        let programs = PROGRAMS
            .into_iter()
            .filter(|program| chosen.as_ref().is_none_or(|name| name == program) && host::programs::find(program).is_some());
        programs.flat_map(|program| SUDO_USER.iter().map(Some).chain([None]).map(move |user| Self { program, user })).collect()
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.program);
        command.args(arguments).stdin(Stdio::null()).current_dir("/").kill_on_drop(true);
        if let Some(user) = self.user {
            let runtime = Some(format!("/run/user/{}", user.uid)).filter(|path| std::path::Path::new(path).exists());
            command
                .uid(user.uid)
                .gid(user.gid)
                .env("HOME", &user.home)
                .env("USER", &user.name)
                .envs(runtime.map(|path| ("XDG_RUNTIME_DIR", path)));
        }
        command
    }

    async fn output(&self, arguments: &[&str]) -> Result<String> {
        let output = self.command(arguments).output().await.context(self.program)?;
        ensure!(output.status.success(), "{}: {}", self.program, String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    async fn containers(&self, network: &str) -> Result<Vec<Value>> {
        let ids = self.output(&["ps", "--quiet", "--filter", &format!("network={network}")]).await?;
        let arguments: Vec<&str> = ["container", "inspect"].into_iter().chain(ids.split_whitespace()).collect();
        Ok(serde_json::from_str(&self.output(&arguments).await?)?)
    }
}

/// A process that writes the image's archive to its standard output, from the first engine that has it.
pub async fn save(image: &str) -> Result<Child> {
    let mut causes = Vec::new();
    for engine in Engine::installed() {
        match engine.output(&["image", "inspect", image]).await {
            Ok(_) => return engine.command(&["save", image]).stdout(Stdio::piped()).spawn().context(engine.program),
            Err(error) => causes.push(format!("{error:#}")),
        }
    }
    causes.dedup();
    let causes = if causes.is_empty() { format!("none of {} is on PATH", PROGRAMS.join(", ")) } else { causes.join("; ") };
    bail!(Error::NoImage { image: image.to_owned(), causes })
}

/// Scripts connect their registry container to it. Without a working engine there is no such container, so a failure does not matter.
pub async fn ensure_network(name: &str) {
    for engine in Engine::installed() {
        if engine.output(&["network", "inspect", name]).await.is_ok() || engine.output(&["network", "create", name]).await.is_ok() {
            return;
        }
    }
}

pub async fn container_addresses(network: &str) -> HashMap<String, Ipv4Addr> {
    let entry = |container: &Value| {
        let address = container["NetworkSettings"]["Networks"][network]["IPAddress"].as_str()?.parse().ok()?;
        Some((container["Name"].as_str()?.trim_start_matches('/').to_lowercase(), address))
    };
    for engine in Engine::installed() {
        if let Ok(containers) = engine.containers(network).await {
            return containers.iter().filter_map(entry).collect();
        }
    }
    HashMap::new()
}
