//! emptyDir: a folder that everybody may write, a tmpfs or a hugetlbfs (pkg/volume/emptydir).

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use api::core::v1::{EmptyDirVolumeSource, Pod};

use super::Job;
use crate::pod::{init_containers, regular_containers, spec};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    Disk,
    /// Of at most so many bytes.
    Memory(Option<u64>),
    /// Of so many bytes each.
    HugePages(i64),
}

pub(super) fn plan(pod: &Pod, source: &EmptyDirVolumeSource, allocatable_memory: i64) -> Result<Job, String> {
    let limit = source.size_limit.as_ref().map(|quantity| crate::pod::resources::units(Some(quantity)));
    let of_pod = crate::pod::resources::pod_limit_milli(pod, "memory").map(|milli| milli / 1000);
    let size_bytes = limit
        .into_iter()
        .chain(of_pod)
        .chain([allocatable_memory])
        .filter_map(|bytes| u64::try_from(bytes).ok())
        .filter(|bytes| *bytes > 0)
        .min();
    Ok(Job::EmptyDir(match source.medium.as_deref().unwrap_or_default() {
        "" => Medium::Disk,
        "Memory" => Medium::Memory(size_bytes),
        medium if medium == "HugePages" || medium.starts_with("HugePages-") => Medium::HugePages(page_size(pod, medium)?),
        medium => return Err(format!("unknown storage medium {medium:?}")),
    }))
}

/// The size that the medium names, else the pod's only one. The pod must ask for such pages: its cgroup allows no others.
fn page_size(pod: &Pod, medium: &str) -> Result<i64, String> {
    let bytes = |size: &str| api::quantity::parse(size).ok().map(|amount| amount.value());
    let named = medium.strip_prefix("HugePages-").map(bytes);
    let containers = init_containers(pod).iter().chain(regular_containers(pod));
    let resources = containers.filter_map(|container| container.resources.as_ref()).chain(&spec(pod).resources);
    let requests = resources.flat_map(|resources| resources.requests.iter().flatten());
    let asked = requests.filter_map(|(name, _)| bytes(name.strip_prefix("hugepages-")?));
    let mut sizes = asked.filter(|size| named.is_none_or(|named| named == Some(*size)));
    let size = sizes.next().ok_or_else(|| format!("medium {medium}: the pod requests no such huge pages"))?;
    if sizes.any(|other| other != size) {
        return Err(format!("medium {medium}: the pod requests huge pages of several sizes, so the medium must name one"));
    }
    Ok(size)
}

/// Makes the folder, and mounts what it is to be of. One that is up is left alone.
pub fn set_up(path: &Path, medium: Medium) -> io::Result<()> {
    if path.is_dir() && (medium == Medium::Disk || host::mounts::is_mount_point(path)?) {
        return Ok(());
    }
    crate::files::create_dir(path)?;
    match medium {
        Medium::Disk => {}
        Medium::Memory(size_bytes) => host::mounts::mount_tmpfs(path, size_bytes)?,
        Medium::HugePages(page_bytes) => host::mounts::mount_hugetlbfs(path, page_bytes)?,
    }
    // Explicitly, because of the umask. A tmpfs keeps its sticky bit, as upstream.
    let mode = if matches!(medium, Medium::Memory(_)) { 0o1777 } else { 0o777 };
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))
}
