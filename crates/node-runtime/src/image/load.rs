//! Loading image archives into containerd: passes them on as they come, whatever their size, to `ctr`, which knows OCI archives and those of `docker save`.

use std::io::{Cursor, ErrorKind, IsTerminal, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use flate2::read::MultiGzDecoder;
use kubelet::runtime::containerd::{NAMESPACE, PINNED};

use super::progress::Counted;
use super::verify::verify;
use super::zstd::Frames;
use super::{Error, Store};

const BUFFER_BYTES: usize = 256 << 10;

/// Loads an archive, optionally compressed with gzip or zstd; `-` is the standard input. Returns the names of its images.
pub async fn load(store: &Store, file: &Path) -> Result<Vec<String>> {
    let file = file.to_owned();
    load_from(store, move || open(&file)).await
}

/// Imports, verifies, syncs and pins the images of the archive that `open` returns.
pub async fn load_from(store: &Store, open: impl FnOnce() -> Result<Box<dyn Read>> + Send + 'static) -> Result<Vec<String>> {
    let (started, target) = (base::clock::unix_ms(), store.clone());
    let names = tokio::task::spawn_blocking(move || import(&target, open()?)).await??;
    store.sync().await.context("syncing the image to disk")?;
    for name in &names {
        // containerd reuses the layers that it already has, even if a power cut has emptied their files.
        match verify(store, name, started).await {
            Err(error @ Error::Damaged(_)) => {
                let advice = "Delete its pods, remove it and images with the same layers with `oxikube image rm`, and load it again";
                return Err(error).context(format!("this node has a damaged copy of {name}. {advice}"));
            }
            result => result?,
        }
        store.label(name, PINNED).await.with_context(|| format!("pinning {name}"))?;
        store.add_digests(&store.record(name).await?, None).await.with_context(|| format!("recording the digest of {name}"))?;
    }
    Ok(names)
}

fn open(file: &Path) -> Result<Box<dyn Read>> {
    if file == Path::new("-") {
        let input = std::io::stdin().lock();
        ensure!(
            !input.is_terminal(),
            "the standard input is a terminal. Pass an archive, for example: docker save IMAGE | oxikube image load -"
        );
        return unpacked(Counted::new(input, None));
    }
    let input = std::fs::File::open(file)?;
    let meta = input.metadata()?;
    ensure!(!meta.is_dir(), "it is a directory, not an archive. Archive it first: tar -C {} -c . | oxikube image load -", file.display());
    let size = meta.is_file().then_some(meta.len());
    unpacked(Counted::new(input, size))
}

/// The archive inside of what `input` is packed with, told by its first bytes.
pub fn unpacked<'a>(mut input: impl Read + 'a) -> Result<Box<dyn Read + 'a>> {
    let mut head = Vec::new();
    input.by_ref().take(6).read_to_end(&mut head).context("reading the archive")?;
    ensure!(!head.is_empty(), "the archive is empty");
    let packing = packing(&head);
    let input = Cursor::new(head).chain(input);
    Ok(match packing {
        Packing::None => Box::new(input),
        Packing::Gzip => Box::new(MultiGzDecoder::new(std::io::BufReader::with_capacity(BUFFER_BYTES, input))),
        Packing::Zstd => Box::new(Frames::new(std::io::BufReader::with_capacity(BUFFER_BYTES, input))),
        Packing::Other(name) => bail!("the archive is compressed with {name}. Decompress it first: {name} -dc FILE | oxikube image load -"),
    })
}

#[derive(Debug, PartialEq, Eq)]
enum Packing {
    None,
    Gzip,
    Zstd,
    Other(&'static str),
}

fn packing(head: &[u8]) -> Packing {
    match head {
        [0x1f, 0x8b, ..] => Packing::Gzip,
        // A frame, or one to be skipped, which some tools put first. Source: RFC 8878, sections 3.1.1 and 3.1.2.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Packing::Zstd,
        [0xfd, b'7', b'z', b'X', b'Z', ..] => Packing::Other("xz"),
        [b'B', b'Z', b'h', ..] => Packing::Other("bzip2"),
        _ => Packing::None,
    }
}

/// Feeds `archive` to containerd's own client, and returns the names of its images. Blocks.
pub fn import(store: &Store, archive: impl Read) -> Result<Vec<String>> {
    let mut child = Command::new("ctr")
        .arg("--address")
        .arg(&store.runtime.socket)
        .args(["--namespace", NAMESPACE, "images", "import", "--snapshotter", &store.snapshotter])
        .args(local_flag())
        .arg("-")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("running ctr, which is installed with containerd")?;
    let mut stdin = child.stdin.take().context("ctr has a standard input")?;
    // What it says is read beside, or it would wait for us while we wait for it.
    let answer = std::thread::spawn(move || child.wait_with_output());
    let fed = feed(archive, &mut stdin);
    drop(stdin);
    let output = answer.join().map_err(|_| anyhow::anyhow!("waiting for ctr failed"))?.context("waiting for ctr")?;
    // A broken archive is the reason for what ctr says of it.
    if let Err(Fault::Archive(error)) = fed {
        return Err(error).context("reading the archive");
    }
    if !output.status.success() {
        bail!("containerd rejected the archive (expected OCI or docker save format): {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    if let Err(Fault::Pipe(error)) = fed {
        return Err(error).context("feeding ctr");
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let names: Vec<String> =
        text.lines().filter_map(|line| Some(line.strip_prefix("unpacking ")?.rsplit_once(" (")?.0.to_owned())).collect();
    ensure!(!names.is_empty(), "the archive names no image, so nothing was loaded. Save the image by its name: docker save NAME:TAG");
    Ok(names)
}

/// From version 2 on, ctr leaves importing to the daemon, which an older daemon cannot do; the way of before is still there.
fn local_flag() -> Option<&'static str> {
    let help = Command::new("ctr").args(["images", "import", "--help"]).output().ok()?;
    String::from_utf8_lossy(&help.stdout).contains("--local").then_some("--local")
}

enum Fault {
    Archive(std::io::Error),
    Pipe(std::io::Error),
}

fn feed(mut archive: impl Read, pipe: &mut impl Write) -> Result<(), Fault> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = match archive.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(Fault::Archive(error)),
        };
        match pipe.write_all(&buffer[..count]) {
            Ok(()) => {}
            // An archive may have padding after its end, which ctr does not wait for.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(()),
            Err(error) => return Err(Fault::Pipe(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(packed: &[u8]) -> Result<String> {
        let mut out = String::new();
        unpacked(packed)?.read_to_string(&mut out)?;
        Ok(out)
    }

    fn gzip(content: &[u8]) -> Vec<u8> {
        let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packer.write_all(content).unwrap();
        packer.finish().unwrap()
    }

    #[test]
    fn archives_are_unpacked_by_what_they_are_packed_with() {
        let zstd = |content: &[u8]| ruzstd::encoding::compress_to_vec(content, ruzstd::encoding::CompressionLevel::Fastest);
        let skipped = [0x50, 0x2a, 0x4d, 0x18, 2, 0, 0, 0, 9, 9];
        assert_eq!(text(b"plain words").unwrap(), "plain words");
        assert_eq!(text(b"x").unwrap(), "x");
        assert_eq!(text(&gzip(b"in gzip")).unwrap(), "in gzip");
        assert_eq!(text(&[gzip(b"in "), gzip(b"parts")].concat()).unwrap(), "in parts");
        assert_eq!(text(&zstd(b"in zstd")).unwrap(), "in zstd");
        assert_eq!(text(&[&skipped[..], &zstd(b"in "), &skipped, &zstd(b"frames")].concat()).unwrap(), "in frames");
    }

    #[test]
    fn what_cannot_be_unpacked_is_an_error() {
        assert!(text(b"").unwrap_err().to_string().contains("empty"));
        assert!(text(b"\xfd7zXZ\0...").unwrap_err().to_string().contains("xz -dc"));
        let packed = gzip(&[7; 1000]);
        assert!(text(&packed[..packed.len() / 2]).is_err());
        assert!(text(b"\x28\xb5\x2f\xfd\xff\xff\xff\xff\xff\xff\xff").is_err());
    }
}
