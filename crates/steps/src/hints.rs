//! Commands to print for the user, which must work when pasted into the shell that ran oxikube, with or without sudo.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use node_state::layout::{self, Layout};
use node_state::notes::read;

/// The user who ran this command through sudo.
pub fn sudo_user() -> Option<u32> {
    std::env::var("SUDO_UID").ok()?.parse().ok().filter(|uid| *uid != 0)
}

/// `sudo ` for a user who needed it for this command.
pub fn sudo() -> &'static str {
    if sudo_user().is_some() { "sudo " } else { "" }
}

/// The command line that runs `oxikube ARGUMENTS` on this node.
pub fn command(layout: &Layout, arguments: &str) -> String {
    let data = if layout.data == Path::new(layout::DATA) { String::new() } else { format!(" --data-dir {}", quote(&layout.data)) };
    format!("{}{} {arguments}{data}", sudo(), binary())
}

/// Indented commands that end with `kubectl get nodes`.
pub fn first_use(layout: &Layout) -> String {
    let (user, config) = (sudo_user(), quote(&layout.admin_conf()));
    let is_usable = |path: PathBuf| user.is_none_or(|uid| can_execute(&path, uid));
    let kubectl = if host::programs::find("kubectl").is_some_and(is_usable) {
        "kubectl".to_owned()
    } else if std::env::current_exe().is_ok_and(is_usable) {
        format!("{} kubectl", binary())
    } else {
        return format!("  {}{} kubectl --kubeconfig {config} get nodes\n", sudo(), binary());
    };
    if user.is_none() {
        return format!("  export KUBECONFIG={config}\n  {kubectl} get nodes\n");
    }
    // Not ~/.kube/config, which may hold the user's other clusters.
    let copy = format!("~/.kube/{}.conf", layout::stem(layout));
    format!("  mkdir -p ~/.kube\n  sudo install -m 600 -o $(id -u) {config} {copy}\n  export KUBECONFIG={copy}\n  {kubectl} get nodes\n")
}

/// Its name if PATH leads to this binary, otherwise its path.
fn binary() -> String {
    let on_path = host::programs::find("oxikube").and_then(|path| path.canonicalize().ok());
    std::env::current_exe().ok().filter(|own| Some(own) != on_path.as_ref()).map_or_else(|| "oxikube".into(), |own| quote(&own))
}

/// Ignores groups and ACLs: a false "no" only costs a `sudo`.
fn can_execute(path: &Path, uid: u32) -> bool {
    let allows = |path: &Path| path.metadata().is_ok_and(|file| file.mode() & (if file.uid() == uid { 0o100 } else { 0o001 }) != 0);
    path.canonicalize().is_ok_and(|path| path.ancestors().all(allows))
}

fn quote(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    if is_plain { text.into_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// The notes, and what the operator still has to do.
pub fn after_start(node: &node_state::Installation) -> Vec<String> {
    let needs_cni = node.config.has_external_cni() && crate::external_cni::is_waiting();
    read(&node.layout)
        .into_iter()
        .chain(needs_cni.then(|| crate::external_cni::ADVICE.to_owned()))
        .chain(node.config.cloud_advice())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_quoted_paths_back() {
        for path in ["/etc/kubernetes", "/my data", "/it's $HOME; `id` \"*\""] {
            let output = std::process::Command::new("sh").args(["-c", &format!("printf %s {}", quote(Path::new(path)))]).output().unwrap();
            assert_eq!(output.stdout, path.as_bytes());
        }
    }
}
