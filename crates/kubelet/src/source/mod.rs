//! Where pods come from besides the API: manifests in files or on a web server, and the mirrors that show them in the API.

pub mod file;
pub mod manifest;
pub mod mirror;
pub mod references;
pub mod url;

/// Who brings static pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    File,
    Url,
}

impl Source {
    /// As upstream's annotation has it.
    pub fn name(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Url => "http",
        }
    }
}
