//! `apply --prune --applyset` of the built-in kubectl deletes former members, and nothing else.

use anyhow::{Result, ensure};
use testkit::Cluster;

use crate::Test;
use crate::kubectl_output::printed;

pub const TESTS: &[Test] = &[("applyset::prunes_former_members", prunes_former_members)];

const KEPT: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: set-kept}\n";
const DROPPED: &str = "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: set-dropped}
---\napiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRole\nmetadata: {name: set-dropped}\n";

fn prunes_former_members(cluster: &Cluster) -> Result<()> {
    cluster.apply(&KEPT.replace("kept", "unrelated"))?;
    let file = cluster.host.path("applyset.yaml");
    let both = "ClusterRole.rbac.authorization.k8s.io,ConfigMap";
    for (more, flags, expected, pruned, kinds) in [
        (DROPPED, "--applyset=set", "configmap/set-dropped created", 0, both),
        ("", "--applyset=configmaps/set-unrelated", "missing required annotation", 0, both),
        ("", "--applyset=pods/set", "not permitted as an ApplySet parent", 0, both),
        ("---\n[", "--applyset=set", "error parsing", 0, both),
        ("", "--applyset=set --dry-run=client", "configmap/set-dropped pruned (dry run)", 2, both),
        ("", "--applyset=set --dry-run=server", "configmap/set-dropped pruned (server dry run)", 2, both),
        ("", "--applyset=set --server-side", "configmap/set-dropped pruned", 2, "ConfigMap"),
        ("", "--applyset=set", "configmap/set-kept", 0, "ConfigMap"),
    ] {
        std::fs::write(&file, [KEPT, more].concat())?;
        let output = printed(cluster, &format!("apply -n default --prune {flags} -f {}", file.display()))?;
        ensure!(output.contains(expected) && output.matches(" pruned").count() == pruned, "{flags}: {output}");
        let parent = printed(cluster, "get secret set -o yaml")?;
        ensure!(parent.contains(&format!("contains-group-kinds: {kinds}\n")), "{flags}: {parent}");
    }
    cluster.kubectl(&["delete", "secret/set", "configmap/set-kept", "configmap/set-unrelated"]).map(drop)
}
