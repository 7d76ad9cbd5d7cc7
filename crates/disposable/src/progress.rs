//! Progress messages, from a supervisor to the command that started it, and from there to the user.

use std::io::Write;

use tokio::sync::mpsc;

use crate::protocol::Event;

/// Writes to standard error, because standard output belongs to the command of `cluster run`.
pub fn report(text: &str) {
    // A closed terminal must not interrupt the cleanup.
    _ = writeln!(std::io::stderr(), "{text}");
}

/// The supervisor's end.
#[derive(Clone)]
pub struct Progress(pub mpsc::UnboundedSender<Event>);

impl Progress {
    pub fn say(&self, text: impl Into<String>) {
        self.send(Event::Progress(text.into()));
    }

    pub fn send(&self, event: Event) {
        // Nobody listens once the cluster is detached.
        _ = self.0.send(event);
    }
}
