//! Packing files for a container, and unpacking what comes from one, which is not to be trusted: nothing is written outside the destination.

use std::fs;
use std::io::{self, Read, Write};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use bytes::{Buf, Bytes};
use stream::remote::Input;
use tar::{Archive, Builder, EntryType, Header};
use tokio::sync::mpsc;

use crate::files::reason;

/// Writes to a command's standard input.
struct ToCommand(mpsc::Sender<Input>);

impl Write for ToCommand {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Input::Data(Bytes::copy_from_slice(data)));
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads what a command prints.
struct FromCommand {
    parts: mpsc::Receiver<Bytes>,
    part: Bytes,
}

impl Read for FromCommand {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty() {
            match self.parts.blocking_recv() {
                Some(part) => self.part = part,
                None => return Ok(0),
            }
        }
        let count = buffer.len().min(self.part.len());
        self.part.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

/// Archives a file, or a folder with all that is in it, under another name.
pub fn pack(from: &Path, name: &str, told: mpsc::Sender<Input>) -> Result<()> {
    // Small writes would be small messages.
    let mut builder = Builder::new(io::BufWriter::with_capacity(32 * 1024, ToCommand(told.clone())));
    let packed = add(&mut builder, from, Path::new(name))
        .and_then(|()| builder.into_inner()?.into_inner().map(drop).map_err(|error| anyhow!("{}", error.error())));
    // Without an end of input `tar` would wait for ever when a file here cannot be read. One that has ended needs none.
    drop(told.blocking_send(Input::Finished));
    packed
}

fn add(builder: &mut Builder<impl Write>, path: &Path, name: &Path) -> Result<()> {
    let facts = fs::symlink_metadata(path).with_context(|| path.display().to_string())?;
    let mut header = Header::new_gnu();
    header.set_metadata(&facts);
    if facts.is_symlink() {
        header.set_size(0);
        builder.append_link(&mut header, name, fs::read_link(path)?)?;
    } else if facts.is_dir() {
        let mut entries = fs::read_dir(path)?.collect::<io::Result<Vec<_>>>().with_context(|| path.display().to_string())?;
        entries.sort_by_key(fs::DirEntry::file_name);
        // `tar` makes the folders of what is in them.
        if entries.is_empty() {
            builder.append_data(&mut header, name, io::empty())?;
        }
        for entry in entries {
            add(builder, &entry.path(), &name.join(entry.file_name()))?;
        }
    } else {
        let file = fs::File::open(path).with_context(|| path.display().to_string())?;
        builder.append_data(&mut header, name, file.take(facts.len()))?;
    }
    Ok(())
}

/// Where unpacked files go.
pub struct Destination {
    pub folder: String,
    /// What names in the archive begin with, which is left out.
    pub prefix: String,
    /// What copies links as well.
    pub hint: String,
}

pub fn unpack(parts: mpsc::Receiver<Bytes>, to: &Destination) -> Result<()> {
    unpack_from(FromCommand { parts, part: Bytes::new() }, to)
}

fn unpack_from(reader: impl Read, to: &Destination) -> Result<()> {
    let mut archive = Archive::new(reader);
    let mut is_hinted = false;
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let rest = name.strip_prefix(&to.prefix).ok_or_else(|| anyhow!("tar contents corrupted"))?;
        let Some(path) = inside(&to.folder, rest) else {
            notice!("warning: file {:?} is outside target destination, skipping", clean(&format!("{}/{rest}", to.folder)));
            continue;
        };
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        match entry.header().entry_type() {
            EntryType::Directory => fs::create_dir_all(&path)?,
            EntryType::Symlink => {
                let target = entry.link_name()?.unwrap_or_default().display().to_string();
                let hint = if is_hinted { String::new() } else { format!(" (consider using \"{}\")", to.hint) };
                notice!("warning: skipping symlink: {:?} -> {target:?}{hint}", path.display().to_string());
                is_hinted = true;
            }
            _ => {
                let opened = fs::File::create(&path).map_err(|error| anyhow!("open {}: {}", path.display(), reason(&error)));
                io::copy(&mut entry, &mut opened?)?;
            }
        }
    }
    // Behind the padding comes the exit code of `tar`.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(())
}

/// The path of a name below a folder; `None` if it leads out of it.
fn inside(folder: &str, name: &str) -> Option<PathBuf> {
    let mut path = PathBuf::from(clean(folder));
    let mut depth = 0_usize;
    for part in Path::new(name.trim_start_matches('/')).components() {
        match part {
            Component::Normal(part) => {
                path.push(part);
                depth += 1;
            }
            Component::ParentDir => {
                depth = depth.checked_sub(1)?;
                path.pop();
            }
            Component::CurDir => {}
            Component::RootDir | Component::Prefix(_) => return None,
        }
    }
    Some(path)
}

/// The shortest path that means the same, as Go's `path.Clean` makes it.
pub fn clean(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/').filter(|part| !part.is_empty() && *part != ".") {
        match (part, parts.last()) {
            ("..", Some(last)) if *last != ".." => _ = parts.pop(),
            ("..", None) if is_absolute => {}
            _ => parts.push(part),
        }
    }
    match (is_absolute, parts.is_empty()) {
        (true, _) => format!("/{}", parts.join("/")),
        (false, true) => ".".to_owned(),
        (false, false) => parts.join("/"),
    }
}

/// Without `../` at the beginning: `tar` leaves it out, too.
pub fn without_shortcuts(path: &str) -> String {
    let mut rest = path;
    while let Some(shorter) = rest.strip_prefix("../") {
        rest = shorter;
    }
    if rest == "." || rest == ".." { String::new() } else { rest.trim_start_matches('/').to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths() {
        for (path, wanted) in [("a//b/./c/", "a/b/c"), ("/../a", "/a"), ("a/../..", ".."), ("", "."), ("/", "/"), ("../a/..", "..")] {
            assert_eq!(clean(path), wanted, "{path}");
        }
        for (path, wanted) in [("../../a", "a"), ("..", ""), (".", ""), ("a/b", "a/b")] {
            assert_eq!(without_shortcuts(path), wanted, "{path}");
        }
        for (name, wanted) in [("/a", Some("x/a")), ("", Some("x")), ("/a/../b", Some("x/b")), ("/../b", None), ("/a/../../b", None)] {
            assert_eq!(inside("x/", name), wanted.map(PathBuf::from), "{name}");
        }
    }

    /// Packs a folder, and unpacks it elsewhere.
    #[test]
    fn folders_there_and_back() {
        let folder = tempfile::tempdir().unwrap();
        let (from, to) = (folder.path().join("from"), folder.path().join("to"));
        fs::create_dir_all(from.join("empty")).unwrap();
        fs::write(from.join("file"), "text").unwrap();
        std::os::unix::fs::symlink("file", from.join("link")).unwrap();
        let mut builder = Builder::new(Vec::new());
        add(&mut builder, &from, Path::new("name")).unwrap();
        let packed = builder.into_inner().unwrap();
        let mut archive = Archive::new(packed.as_slice());
        let names: Vec<String> = archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string()).collect();
        assert_eq!(names, ["name/empty", "name/file", "name/link"]);
        let destination = Destination { folder: to.display().to_string(), prefix: "name".into(), hint: "x".into() };
        unpack_from(packed.as_slice(), &destination).unwrap();
        assert_eq!(fs::read_to_string(to.join("file")).unwrap(), "text");
        assert!(to.join("empty").is_dir() && !to.join("link").exists());
        let wrong = Destination { prefix: "other".into(), ..destination };
        assert_eq!(unpack_from(packed.as_slice(), &wrong).unwrap_err().to_string(), "tar contents corrupted");
    }
}
