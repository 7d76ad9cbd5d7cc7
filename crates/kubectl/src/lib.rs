//! kubectl: the command line of clusters, in upstream's words. Talks to API servers alone and works with every cluster, upstream's too.
//! Must not know how an object is served or stored, nor the other components.

#![forbid(unsafe_code)]

#[macro_use]
mod sanitize;

mod changes;
mod chosen;
mod command;
mod commands;
mod complete;
mod connection;
mod data;
mod describe;
mod failover;
mod failure;
mod fields;
mod files;
mod flags;
mod help;
mod kubeconfig;
mod kustomize;
mod last_applied;
mod objects;
mod output;
pub mod parse;
mod patches;
mod pauses;
mod pods;
mod ports;
mod preferences;
mod proxies;
mod remote;
mod resources;
mod select;
mod session;
mod trace;
mod typed;
mod watch;
mod web;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

pub use connection::Connection;

const NAME: &str = "kubectl";

/// Runs kubectl if the program is called as that, or its first argument says so; nothing else of the program runs then.
pub fn run_tool(arguments: &[OsString]) -> Option<ExitCode> {
    let called_as = Path::new(arguments.first()?).file_name()?;
    // Under this name, upstream's kubectl finds the binary as a plugin.
    if called_as == "kubectl-why" {
        return Some(run(&[&["why".into()], &arguments[1..]].concat()));
    }
    let rest = if called_as == NAME {
        &arguments[1..]
    } else if arguments.get(1).is_some_and(|word| word == NAME) {
        &arguments[2..]
    } else {
        return None;
    };
    Some(run(rest))
}

/// Runs `kubectl why` and returns its exit code.
pub async fn run_why(mut arguments: Vec<String>) -> u8 {
    arguments.insert(0, "why".into());
    let Err(error) = command::dispatch(arguments).await else { return 0 };
    failure::tell(&error);
    error.downcast_ref().map_or(2, |failure::Ended(code)| *code)
}

fn run(arguments: &[OsString]) -> ExitCode {
    let words = arguments.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            notice!("error: starting the async runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    let code = match runtime.block_on(command::dispatch(words)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failure::tell(&error),
    };
    // A task that reads the terminal would keep the program from ending.
    runtime.shutdown_background();
    code
}
