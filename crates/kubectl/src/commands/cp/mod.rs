//! `kubectl cp`: files and folders to and from containers, by the `tar` that is in them.

mod archive;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow};
use serde_json::Value;
use stream::remote::Output;
use stream::translate::Command as Streams;
use stream::websocket::STDERR;
use tokio::sync::mpsc;

use crate::chosen;
use crate::command::{Call, Command};
use crate::commands::exec::check_running;
use crate::fields::Fields;
use crate::flags::Flag;
use crate::output::{say, write_bytes};
use crate::pauses::Pauses;
use crate::pods;
use crate::remote::{self, Remote};
use crate::session::Session;
pub use archive::clean;

pub static CP: Command = Command {
    name: "cp",
    about: "Copy files and directories to and from containers",
    long: "Copy files and directories to and from containers, whose image must have `tar`. Symlinks are not created on this host.",
    examples: "# A directory into a pod\nkubectl cp site web-0:/srv\n\n# A file out of a pod of another namespace\nkubectl cp db/db-0:/tmp/dump.sql dump.sql",
    usage: "<file-spec-src> <file-spec-dest>",
    flags: &[&[
        Flag::text("container", "The container; otherwise the default one").short('c'),
        Flag::switch("no-preserve", "Files in the container belong to its own user and have default permissions"),
        Flag::number("retries", "0", "Number of retries for an interrupted copy from a container; negative is unlimited"),
    ]],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// A file here, or in a pod.
#[derive(Debug, PartialEq, Eq)]
struct FileSpec<'a> {
    namespace: Option<&'a str>,
    pod: Option<&'a str>,
    path: &'a str,
}

impl<'a> FileSpec<'a> {
    /// `path`, `pod:path` or `namespace/pod:path`.
    fn parse(text: &'a str) -> Result<Self> {
        let wrong = || anyhow!("filespec must match the canonical format: [[namespace/]pod:]file/path");
        let Some((pod, path)) = text.split_once(':') else { return Ok(Self { namespace: None, pod: None, path: text }) };
        match pod.split('/').collect::<Vec<_>>().as_slice() {
            [""] => Err(wrong()),
            [pod] => Ok(Self { namespace: None, pod: Some(pod), path }),
            [namespace, pod] => Ok(Self { namespace: Some(namespace), pod: Some(pod), path }),
            _ => Err(wrong()),
        }
    }
}

async fn run(call: Call) -> Result<()> {
    let [from, to] = call.given.arguments.as_slice() else { return Err(anyhow!("source and destination are required")) };
    let (from, to) = (FileSpec::parse(from)?, FileSpec::parse(to)?);
    if from.pod.is_some() && to.pod.is_some() {
        return Err(anyhow!("one of src or dest must be a local file specification"));
    }
    if from.path.is_empty() || to.path.is_empty() {
        return Err(anyhow!("filepath can not be empty"));
    }
    let Some(name) = from.pod.or(to.pod) else { return Err(anyhow!("one of src or dest must be a remote file specification")) };
    if from.pod.is_none() && !Path::new(from.path).exists() {
        return Err(anyhow!("{} doesn't exist in local filesystem", from.path));
    }
    let session = call.session().await?;
    let namespace = from.namespace.or(to.namespace).unwrap_or(&session.namespace);
    let pod = session.get(&chosen::pods().object_path(namespace, name)).await?;
    check_running(&pod, "exec into")?;
    let container = pods::container(&pod, call.given.text("container"), false)?.text("name");
    let side = Side { session, pod: &pod, container };
    if from.pod.is_none() {
        return side.copy_to(from.path, to.path, call.given.on("no-preserve")).await;
    }
    let namespace = from.namespace.unwrap_or_default();
    let destination = archive::Destination {
        folder: to.path.to_owned(),
        prefix: archive::without_shortcuts(&archive::clean(from.path.trim_start_matches('/'))),
        hint: format!("kubectl exec -n {namespace:?} {name:?} -- tar cf - {:?} | tar xf -", from.path),
    };
    side.copy_from(from.path, destination, call.given.number("retries")).await
}

/// A container to copy to or from.
struct Side<'a> {
    session: &'a Session,
    pod: &'a Value,
    container: &'a str,
}

impl Side<'_> {
    fn remote<'a>(&'a self, command: &'a [String], stdin: bool) -> Remote<'a> {
        let streams = Streams { stdin, stdout: true, stderr: true, tty: false };
        Remote { pod: self.pod, container: self.container, command, streams }
    }

    async fn copy_to(&self, from: &str, to: &str, plain: bool) -> Result<()> {
        let test = words(&["test", "-d", to]);
        let is_folder = tokio::time::timeout(Duration::from_secs(30), self.remote(&test, false).collect(self.session)).await;
        let is_folder = is_folder.map_err(|_| anyhow!("context deadline exceeded"))?.is_ok_and(|(code, _)| code == 0);
        let from = archive::clean(from);
        let to = archive::clean(&if is_folder { format!("{to}/{}", from.rsplit('/').next().unwrap_or_default()) } else { to.to_owned() });
        let (folder, name) = match to.rsplit_once('/') {
            Some(("", name)) => ("/", name),
            Some((folder, name)) => (folder, name),
            None => (".", to.as_str()),
        };
        let mut command =
            words(if plain { &["tar", "--no-same-permissions", "--no-same-owner", "-xmf", "-"] } else { &["tar", "-xmf", "-"] });
        command.extend(words(&["-C", folder]));
        let ((told, input), (printed, mut output)) = (mpsc::channel(16), mpsc::channel::<Output>(16));
        let name = name.to_owned();
        let packing = tokio::task::spawn_blocking(move || archive::pack(Path::new(&from), &name, told));
        let printing = async {
            while let Some((channel, data)) = output.recv().await {
                if channel == STDERR { eprint!("{}", crate::sanitize::escape(&String::from_utf8_lossy(&data))) } else { write_bytes(&data) }
            }
        };
        let remote = self.remote(&command, true);
        let (code, ()) = tokio::join!(remote.run(self.session, input, printed), printing);
        remote::tell(code?)?;
        packing.await?
    }

    async fn copy_from(&self, from: &str, to: archive::Destination, retries: i64) -> Result<()> {
        let (archived, reader) = mpsc::channel(16);
        let unpacking = tokio::task::spawn_blocking(move || archive::unpack(reader, &to));
        let reading = self.read(from, retries, archived);
        let (read, unpacked) = tokio::join!(reading, unpacking);
        read?;
        unpacked?
    }

    /// Passes the archive of the path on, from where it broke off if it did.
    async fn read(&self, from: &str, retries: i64, archived: mpsc::Sender<bytes::Bytes>) -> Result<()> {
        let (mut sent, mut tries, mut pauses) = (0, 0, Pauses::new());
        loop {
            let quoted = from.replace('\'', r"'\''");
            let command = if retries == 0 {
                words(&["tar", "cf", "-", from])
            } else {
                words(&["sh", "-c", &format!("tar cf - '{quoted}' | tail -c+{}", sent + 1)])
            };
            let ((_closed, input), (printed, output)) = (mpsc::channel(1), mpsc::channel(16));
            let remote = self.remote(&command, false);
            let (code, count) = tokio::join!(remote.run(self.session, input, printed), pass_on(output, &archived));
            sent += count;
            match code {
                Ok(code) => return remote::tell(code),
                Err(_) if archived.is_closed() => return Ok(()),
                Err(_) if retries < 0 || tries < retries => {
                    tries += 1;
                    say(&format!("Resuming copy at {sent} bytes, retry {tries}/{retries}"));
                    pauses.next().await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Gives back how much of the archive it has passed on. Where unpacking has failed, the end of `output` ends the command.
async fn pass_on(mut output: mpsc::Receiver<Output>, archived: &mpsc::Sender<bytes::Bytes>) -> usize {
    let mut count = 0;
    while let Some((channel, data)) = output.recv().await {
        if channel == STDERR {
            write_bytes(&data);
            continue;
        }
        count += data.len();
        if archived.send(data).await.is_err() {
            break;
        }
    }
    count
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places() {
        let place = |namespace, pod, path| Some(FileSpec { namespace, pod, path });
        for (text, wanted) in [
            ("a/b", place(None, None, "a/b")),
            ("p:/a", place(None, Some("p"), "/a")),
            ("n/p:a:b", place(Some("n"), Some("p"), "a:b")),
            (":a", None),
            ("a/b/c:d", None),
        ] {
            assert_eq!(FileSpec::parse(text).ok(), wanted, "{text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_waits_for_unpacking_that_has_failed() {
        let ((printed, output), (archived, _)) = (mpsc::channel(16), mpsc::channel(16));
        let printing = async { while printed.send((stream::websocket::STDOUT, "x".into())).await.is_ok() {} };
        let both = async { tokio::join!(printing, pass_on(output, &archived)) };
        assert!(tokio::time::timeout(Duration::from_secs(1), both).await.is_ok());
    }
}
