//! Records the files that component flags name, so that an edit has no effect until it is applied.

use std::path::{Path, PathBuf};

use super::{Config, Error, Sources, arg_name, input_file};

/// Larger files are read in place.
const MAX_BYTES: u64 = 4 << 20;

fn read(path: PathBuf) -> Option<(PathBuf, String)> {
    path.metadata().ok().filter(|metadata| metadata.is_file() && metadata.len() <= MAX_BYTES)?;
    std::fs::read_to_string(&path).ok().map(|text| (path, text))
}

impl Sources {
    /// Reads every referenced file. An unreadable one is left for its component to report.
    pub fn read_files(&mut self) -> Result<(), Error> {
        self.files = self.config()?.referenced_files().into_iter().filter_map(read).collect();
        Ok(())
    }

    /// Reads those that components reload by themselves, as upstream's do. Saving such a file applies it.
    pub fn read_reloaded_files(&mut self) -> Result<(), Error> {
        self.files.extend(self.config()?.reloaded_files().into_iter().filter_map(read));
        Ok(())
    }

    /// The applied contents of a referenced file. Release 0.3.0 recorded none.
    pub fn file(&self, path: &Path) -> pki::Result<String> {
        self.files.get(path).cloned().map_or_else(|| pki::files::read_required(path), Ok)
    }
}

impl Config {
    pub fn reloaded_files(&self) -> Vec<PathBuf> {
        let reloads_keys = self
            .kube_apiserver_arg
            .iter()
            .any(|arg| arg_name(arg) == "encryption-provider-config-automatic-reload" && !arg.ends_with("=false"));
        let is_reloaded = |arg: &&String| match arg_name(arg) {
            "authentication-config"
            | "authorization-config"
            | "client-ca-file"
            | "etcd-certfile"
            | "etcd-keyfile"
            | "tls-cert-file"
            | "tls-private-key-file" => true,
            "encryption-provider-config" => reloads_keys,
            _ => false,
        };
        let lists = [&self.kube_apiserver_arg, &self.kube_controller_manager_arg, &self.kube_scheduler_arg, &self.kubelet_arg];
        lists.into_iter().flatten().filter(is_reloaded).filter_map(|arg| Some(input_file(arg)?.to_owned())).collect()
    }
}
