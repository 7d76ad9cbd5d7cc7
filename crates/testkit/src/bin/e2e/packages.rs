//! `make install`, `make dist` and install.sh, into temporary directories. The maintainer scripts run in `make vm-test`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use testkit::host::{fails_with, output};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const VERSION: &str = env!("CARGO_PKG_VERSION");
const FILES: [&str; 3] = ["bin/oxikube", "share/bash-completion/completions/oxikube", "share/man/man1/oxikube-backup-save.1.gz"];

pub fn run(binary: &Path) -> Result<()> {
    let scratch = tempfile::Builder::new().prefix("oxi-packages-").tempdir()?;
    let root = scratch.path();
    output(Command::new("strip").arg("-o").arg(root.join("oxikube")).arg(binary))?;
    version(binary)?;
    make_install(root)?;
    // The binary under test is linked against this host's glibc.
    let dist = r#"dist DIST="$PWD/dist" COMPRESSION=1 FORMATS="tarball deb rpm""#;
    fails_with(make(root, &format!("{dist} GLIBC=2.9")), "but packages must run on 2.9")?;
    make(root, &format!("{dist} GLIBC=$(getconf GNU_LIBC_VERSION | cut -d' ' -f2)"))?;
    system_packages(root)?;
    install_script(root)
}

/// A strict umask must not reach the installed files.
fn shell(root: &Path, script: &str) -> Result<String> {
    let script = format!("umask 077; {script}");
    let variables = [("REPOSITORY", REPOSITORY), ("no_proxy", "*"), ("MAKEFLAGS", "")];
    output(Command::new("bash").args(["-c", &script]).current_dir(root).env("HOME", root).envs(variables))
}

fn make(root: &Path, arguments: &str) -> Result<String> {
    shell(root, &format!(r#"make -C "$REPOSITORY" PREBUILT="$PWD/oxikube" {arguments}"#))
}

fn prints(root: &Path, script: &str, expected: &[&str]) -> Result<()> {
    let printed = shell(root, script)?;
    ensure!(expected.iter().all(|text| printed.contains(text)), "expected {expected:?} from `{script}`, got: {printed}");
    Ok(())
}

fn version(binary: &Path) -> Result<()> {
    let json = |arguments: &[&str]| anyhow::Ok(serde_json::from_str::<Value>(&output(Command::new(binary).args(arguments))?)?);
    let (own, kubectl) = (json(&["version", "-o", "json"])?, json(&["kubectl", "version", "--client", "-o", "json"])?);
    let client = &kubectl["clientVersion"];
    ensure!(own["version"] == VERSION && own["kubernetes"] == client["gitVersion"] && own["platform"] == client["platform"], "{own}");
    let commit = own["commit"].as_str().context("no commit")?;
    let is_checkout = output(Command::new("git").args(["--git-dir=.git", "rev-parse", "HEAD"]).current_dir(REPOSITORY)).is_ok();
    ensure!(!is_checkout || (commit.len() >= 40 && commit.bytes().all(|byte| byte.is_ascii_hexdigit())), "{own}");
    Ok(())
}

/// Checks an installation, and returns the inode of its binary.
fn installed(root: &Path, prefix: &str) -> Result<u64> {
    prints(root, &format!("cmp oxikube '{prefix}/bin/oxikube' && find '{prefix}' -type f -perm -004"), &FILES)?;
    ensure!(fs::read_dir(root.join(prefix).join("bin"))?.count() == 2, "{prefix}/bin must have only oxikube and kubectl-why");
    Ok(root.join(prefix).join(FILES[0]).metadata()?.ino())
}

fn make_install(root: &Path) -> Result<()> {
    let install = || make(root, r#"install PREFIX="$PWD/my prefix""#).and_then(|_| installed(root, "my prefix"));
    let first = install()?;
    ensure!(install()? == first, "an unchanged binary was replaced, which restarts the node");
    prints(root, "zcat my*/share/man/man1/oxikube-up.1.gz", &[".SH OPTIONS", r"\-\-data\-dir"])?;
    for (line, expected) in
        [("kubec", "kubectl"), ("backup re", "restore"), ("up --node-n", "--node-name"), ("secrets-encrypt st", "status")]
    {
        let words = format!("COMP_WORDS=(oxikube {line}); COMP_CWORD={}", line.split(' ').count());
        let complete = r#"_oxikube oxikube "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[@]}""#;
        prints(root, &format!("source my*/{}; {words}; {complete}", FILES[1]), &[expected])?;
    }
    fails_with(shell(root, "./oxikube completion csh"), "possible values")?;
    make(root, r#"uninstall PREFIX="$PWD/my prefix""#)?;
    let left = shell(root, "find my* ! -type d")?;
    ensure!(left.trim().is_empty(), "make uninstall left: {left}");
    Ok(())
}

fn system_packages(root: &Path) -> Result<()> {
    let files = [&FILES[..], &["/usr/lib/systemd/system/oxikube.service"]].concat();
    prints(root, "cd dist && sha256sum --check SHA256SUMS", &[".deb:", ".rpm:", ".tar.gz:", "install.sh:"])?;
    prints(root, "dpkg-deb --contents dist/*.deb", &files)?;
    prints(root, "dpkg-deb --info dist/*.deb", &["libc6 (>= 2.", "containerd", "postinst", "prerm"])?;
    prints(root, "rpm -qp --list dist/*.rpm", &files)?;
    prints(root, "rpm -qp --requires --scripts dist/*.rpm", &["libc.so.6(GLIBC_2.", "containerd", "before_remove()"])
}

fn install_script(root: &Path) -> Result<()> {
    let install = |source: &str| shell(root, &format!("sh dist/install.sh --prefix 'other prefix' {source}"));
    let url = serve(root.join("dist"))?;
    install(&url)?;
    let first = installed(root, "other prefix")?;
    install("dist/")?;
    fails_with(install(""), "Usage")?;
    fails_with(install(&format!("{url}/missing")), "cannot fetch")?;
    let foreign = "mkdir -p x/bin && echo 'exit 1' >x/bin/oxikube && tar -czf *.tar.gz x && sha256sum *.tar.gz >SHA256SUMS";
    for (damage, error) in [
        ("truncate -s 1000 *.tar.gz", "checksum mismatch"),
        (foreign, "does not run on this host"),
        ("sed -i p SHA256SUMS", "more than one tarball"),
        ("sed -i s/linux/plan9/ SHA256SUMS", "no tarball for linux-"),
    ] {
        shell(&root.join("dist"), damage)?;
        fails_with(install("dist"), error)?;
    }
    ensure!(installed(root, "other prefix")? == first, "a repeated or refused installation replaced the binary");
    Ok(())
}

/// Serves a directory on loopback, up to the first request for a missing file.
fn serve(directory: PathBuf) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}", listener.local_addr()?);
    std::thread::spawn(move || listener.incoming().try_for_each(|stream| respond(stream?, &directory)));
    Ok(url)
}

fn respond(mut stream: TcpStream, directory: &Path) -> Result<()> {
    let request: String = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let name = request.split([' ', '/']).nth(2).context("no path")?;
    let body = fs::read(directory.join(name));
    write!(stream, "HTTP/1.0 {}\r\n\r\n", if body.is_ok() { "200 OK" } else { "404 Not Found" })?;
    Ok(stream.write_all(&body?)?)
}
