//! A node image only selects the Kubernetes version. A test matrix must not pass for a version that it did not run on.

use api::release::Release;

use super::config::Node;
use super::findings::Findings;

pub const ANY_VERSION_VARIABLE: &str = "OXIKUBE_KIND_ANY_VERSION";

/// `flag`: `--image`, which overrides the nodes' images. `None` if no image names a supported version.
pub fn of(flag: &str, nodes: &[Node], any_version: bool, findings: &mut Findings) -> Option<Release> {
    let of_nodes = nodes.iter().enumerate().map(|(index, node)| (format!("nodes[{index}].image"), node.image.as_str()));
    let images: Vec<_> =
        if flag.is_empty() { of_nodes.filter(|(_, image)| !image.is_empty()).collect() } else { vec![("--image".into(), flag)] };
    let chosen = images.iter().find_map(|(_, image)| split(image).1.parse::<Release>().ok());
    let served = chosen.unwrap_or_default();
    for (field, image) in images {
        let (repository, tag) = split(image);
        match tag.parse::<Release>() {
            Err(error) if !any_version => {
                findings.refuse(&field, format!("{error}. To get {served} instead, set {ANY_VERSION_VARIABLE}=1"))
            }
            Ok(release) if release != served && !any_version => {
                findings.refuse(&field, format!("is Kubernetes {release}, but another node's is {served}: all nodes have one version"));
            }
            _ if [served.git_version(), &format!("v{served}")].contains(&tag) && repository.ends_with("kindest/node") => {}
            _ => findings.warn("image", format!("the cluster runs Kubernetes {}, not {repository}:{tag}", served.git_version())),
        }
    }
    chosen
}

/// The repository and the tag.
fn split(image: &str) -> (&str, &str) {
    let tagged = image.split('@').next().unwrap_or_default();
    tagged.rsplit_once(':').unwrap_or((tagged, "latest"))
}
