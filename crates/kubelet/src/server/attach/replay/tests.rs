//! A played container: a log file and an attachment that say the same, the log whole lines only.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::*;

#[derive(Clone)]
struct Fake {
    log: PathBuf,
    /// What of an unfinished line the runtime keeps for itself.
    unfinished: Arc<Mutex<Vec<u8>>>,
    running: Arc<AtomicBool>,
    refuses: bool,
}

impl Fake {
    fn new(dir: &tempfile::TempDir) -> Self {
        let log = dir.path().join("0.log");
        std::fs::write(&log, "").unwrap();
        Self { log, unfinished: Arc::default(), running: Arc::new(AtomicBool::new(true)), refuses: false }
    }

    fn record(&self, tag: &str, text: &[u8]) {
        let mut file = std::fs::OpenOptions::new().append(true).open(&self.log).unwrap();
        file.write_all(&[format!("2024-01-01T00:00:00Z stdout {tag} ").as_bytes(), text, b"\n"].concat()).unwrap();
    }

    /// Writes as containerd does: a line at its end, without its carriage return.
    fn log(&self, bytes: &[u8]) {
        let mut line = self.unfinished.lock();
        for byte in bytes {
            if *byte == b'\n' {
                self.record("F", line.strip_suffix(b"\r").unwrap_or(&line));
                line.clear();
            } else {
                line.push(*byte);
            }
        }
    }

    fn flush(&self) {
        let line = std::mem::take(&mut *self.unfinished.lock());
        if !line.is_empty() {
            self.record("P", &line);
        }
    }

    fn end(&self) {
        self.flush();
        self.running.store(false, Ordering::SeqCst);
    }
}

impl Container for Fake {
    async fn settle(&self) {
        self.flush();
    }

    async fn is_running(&self) -> bool {
        self.running.load(Ordering::SeqCst)
    }

    async fn was_refused(&self) -> bool {
        self.refuses
    }
}

/// `before` is said before the client attaches, `after` (with pauses) while it is there.
async fn heard(before: &[&str], after: &[(u64, &str)], tty: bool) -> String {
    let dir = tempfile::tempdir().unwrap();
    let container = Fake::new(&dir);
    before.iter().for_each(|text| container.log(text.as_bytes()));
    let (say, attached) = mpsc::unbounded_channel();
    let (client, mut received) = mpsc::channel(64);
    let replay = Replay {
        container: container.clone(),
        log: container.log.clone(),
        read: 0,
        tty,
        live: UnboundedReceiverStream::new(attached).boxed(),
        client,
    };
    let run = tokio::spawn(replay.run());
    for (pause, text) in after {
        tokio::time::sleep(Duration::from_millis(*pause)).await;
        container.log(text.as_bytes());
        say.send((Output::Stdout, Bytes::copy_from_slice(text.as_bytes()))).unwrap();
    }
    container.end();
    drop(say);
    run.await.unwrap().unwrap();
    let mut out = Vec::new();
    while let Some((_, bytes)) = received.recv().await {
        out.extend_from_slice(&bytes);
    }
    String::from_utf8(out).unwrap()
}

#[tokio::test(start_paused = true)]
async fn what_was_said_before_comes_first_and_once() {
    let check = async |before: &[&str], after: &[(u64, &str)], tty: bool| {
        let all: String = before.iter().copied().chain(after.iter().map(|(_, text)| *text)).collect();
        assert_eq!(heard(before, after, tty).await, all, "{before:?} {after:?}");
    };
    check(&["hello\n"], &[], false).await;
    check(&["no newline"], &[], false).await;
    check(&[], &[(0, "at once\n")], false).await;
    // Lines that look all the same must not be lost or come twice, whenever they are said.
    for pause in [0, 5, 30, 60, 100, 300] {
        check(&["y\n", "y\n"], &[(pause, "y\n"), (pause, "y\n"), (0, "y\n"), (pause, "y\n"), (400, "y\n")], false).await;
        check(&["> "], &[(pause, "a"), (pause, "b"), (pause, "\n"), (pause, "> ")], false).await;
        check(&["first\r\n/ # "], &[(pause, "ls\r\n"), (pause, "bin\r\n/ # ")], true).await;
    }
}

#[tokio::test(start_paused = true)]
async fn progress_without_newlines_is_seen_while_it_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let container = Fake::new(&dir);
    let (say, attached) = mpsc::unbounded_channel();
    let (client, mut received) = mpsc::channel(1000);
    let live = UnboundedReceiverStream::new(attached).boxed();
    tokio::spawn(Replay { container: container.clone(), log: container.log.clone(), read: 0, tty: false, live, client }.run());
    for _ in 0..60 {
        tokio::time::sleep(Duration::from_millis(10)).await;
        container.log(b".");
        say.send((Output::Stdout, Bytes::from_static(b"."))).unwrap();
    }
    assert!(received.try_recv().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_prompt_from_before_is_shown_without_waiting_for_more() {
    let dir = tempfile::tempdir().unwrap();
    let container = Fake::new(&dir);
    container.log(b"name? ");
    let (_say, attached) = mpsc::unbounded_channel();
    let (client, mut received) = mpsc::channel(64);
    let live = UnboundedReceiverStream::new(attached).boxed();
    tokio::spawn(Replay { container: container.clone(), log: container.log.clone(), read: 0, tty: true, live, client }.run());
    assert_eq!(received.recv().await, Some((Output::Stdout, Bytes::from_static(b"name? "))));
}

#[tokio::test(start_paused = true)]
async fn a_container_whose_end_is_noticed_late_is_heard_and_is_no_failure() {
    let dir = tempfile::tempdir().unwrap();
    let container = Fake { refuses: true, ..Fake::new(&dir) };
    container.log(b"hello\n");
    let (client, mut received) = mpsc::channel(64);
    let live = futures::stream::empty().boxed();
    let run = tokio::spawn(Replay { container: container.clone(), log: container.log.clone(), read: 0, tty: false, live, client }.run());
    tokio::time::sleep(Duration::from_secs(40)).await;
    container.end();
    assert_eq!(run.await.unwrap(), Ok(End::Container));
    assert_eq!(received.recv().await, Some((Output::Stdout, Bytes::from_static(b"hello\n"))));
    assert_eq!(received.recv().await, None);
}
