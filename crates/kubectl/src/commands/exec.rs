//! `kubectl exec`.

use anyhow::{Result, anyhow};
use serde_json::Value;
use stream::translate::Command as Streams;

use crate::chosen::{self, Chosen};
use crate::command::{Call, Command};
use crate::complete;
use crate::failure::together;
use crate::fields::Fields;
use crate::flags::Flag;
use crate::remote::{self, Remote};
use crate::{files, pods};

pub static EXEC: Command = Command {
    name: "exec",
    about: "Execute a command in a container",
    examples: "# What is in a directory of a pod\nkubectl exec web-0 -- ls /tmp\n\n# A shell in one of its containers\nkubectl exec -it web-0 -c app -- sh",
    usage: "(POD | TYPE/NAME) [-c CONTAINER] [flags] -- COMMAND [args...]",
    flags: &[FLAGS, SESSION],
    completes: complete::PODS,
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

const FLAGS: &[Flag] = &[files::FLAGS[0]];

/// What commands take that let people talk to a container.
pub const SESSION: &[Flag] = &[
    Flag::text("container", "The container; otherwise the default of the pod's annotation, or the first one").short('c'),
    pods::TIMEOUT,
    Flag::switch("quiet", "Only print what the container prints").short('q'),
    Flag::switch("stdin", "Pass standard input on to the container").short('i'),
    Flag::switch("tty", "Standard input is a terminal").short('t'),
];

async fn run(call: Call) -> Result<()> {
    let given = &call.given;
    let (words, from_files) = (&given.arguments, given.has("filename"));
    let before = given.before_dashes.unwrap_or(words.len());
    if given.before_dashes.is_none() && (words.len() > 1 || (words.len() == 1 && from_files)) {
        return Err(call.misuse("exec [POD] [COMMAND] is not supported anymore. Use exec [POD] -- [COMMAND] instead"));
    }
    if before == 0 && !from_files {
        return Err(anyhow!("pod, type/name or --filename must be specified"));
    }
    if before > 1 {
        notice!("Warning: ignoring the arguments between the pod and \"--\": {}", words[1..before].join(" "));
    }
    let command = &words[before..];
    if command.is_empty() {
        return Err(anyhow!("you must specify at least one command for the container"));
    }
    let session = call.session().await?;
    let found = if from_files {
        let mut chosen = Chosen::default();
        chosen::from_files(session, given, &mut chosen).await?;
        together(chosen.errors)?;
        chosen.found.into_iter().next().ok_or_else(|| anyhow!("pod, type/name or --filename must be specified"))?
    } else {
        chosen::one(session, &chosen::pods(), &words[0]).await?
    };
    let pod = pods::for_session(session, &found, given.time("pod-running-timeout")).await?;
    check_running(&pod, "exec into")?;
    let container = pods::container(&pod, given.text("container"), given.on("quiet"))?.text("name");
    let (stdin, tty) = (given.on("stdin"), remote::use_terminal(given.on("stdin"), given.on("tty")));
    let streams = Streams { stdin, stdout: true, stderr: !tty, tty };
    remote::tell(remote::interact(session, &Remote { pod: &pod, container, command, streams }, None, false).await?)
}

pub fn check_running(pod: &Value, what: &str) -> Result<()> {
    match pod.text("status.phase") {
        phase @ ("Succeeded" | "Failed") => Err(anyhow!("cannot {what} a container in a completed pod; current phase is {phase}")),
        _ => Ok(()),
    }
}
