//! `kubectl kustomize`.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, anyhow};

use crate::command::{Call, Command};
use crate::files::reason;
use crate::flags::Flag;
use crate::kustomize::{Helm, Options, Resource, build};
use crate::output::{write, yaml};

pub static KUSTOMIZE: Command = Command {
    name: "kustomize",
    about: "Build a kustomization target from a directory or URL",
    long: "Print the objects that the kustomization.yaml in a directory or a Git repository describes.",
    examples: "# Of this directory\nkubectl kustomize\n\n# Of another one\nkubectl kustomize /home/config/production\n\n\
               # Of a directory in a repository\nkubectl kustomize 'https://example.com/team/app//config/default?ref=v1.0'",
    usage: "DIR",
    flags: &[&[
        Flag::switch("enable-helm", "Render helmCharts by running Helm"),
        Flag::each("helm-api-versions", "API versions for Helm's Capabilities.APIVersions"),
        Flag::text("helm-command", "The Helm executable").default("helm"),
        Flag::switch("helm-debug", "Include Helm's debug output in errors"),
        Flag::text("helm-kube-version", "Kubernetes version for Helm's Capabilities.KubeVersion"),
        Flag::text("load-restrictor", "LoadRestrictionsNone: kustomizations may also name files outside their directories")
            .default("LoadRestrictionsRootOnly"),
        Flag::text("output", "Write to this file, or one file per object to this directory").short('o'),
    ]],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: Call) -> Result<()> {
    let given = &call.given;
    let folder = match given.arguments.as_slice() {
        [] => ".",
        [folder] => folder,
        _ => return Err(anyhow!("specify one path to kustomization.yaml")),
    };
    let is_unrestricted = match given.text("load-restrictor") {
        "LoadRestrictionsRootOnly" => false,
        "LoadRestrictionsNone" => true,
        other => {
            return Err(anyhow!(
                "illegal flag value --load-restrictor {other}; legal values: [LoadRestrictionsRootOnly LoadRestrictionsNone]"
            ));
        }
    };
    let helm = given.on("enable-helm").then(|| Helm {
        command: given.text("helm-command").to_owned(),
        api_versions: given.list("helm-api-versions").to_vec(),
        kube_version: given.text("helm-kube-version").to_owned(),
        debug: given.on("helm-debug"),
    });
    let resources = build(folder, Options { is_unrestricted, helm }).await?;
    let text = || resources.iter().map(|resource| yaml::text(&resource.object)).collect::<Vec<_>>().join("---\n");
    match given.some("output").map(Path::new) {
        Some(directory) if directory.is_dir() => save_each(directory, &resources)?,
        Some(path) => save(path, &text())?,
        None => write(&text()),
    }
    Ok(())
}

fn save(path: &Path, text: &str) -> Result<()> {
    std::fs::write(path, text).map_err(|error| anyhow!("open {}: {}", path.display(), reason(&error)))
}

/// File names start with the namespace only if there is more than one.
fn save_each(directory: &Path, resources: &[Resource]) -> Result<()> {
    let namespaces: BTreeSet<_> = resources.iter().map(|resource| resource.id().scope()).filter(|scope| !scope.is_empty()).collect();
    resources.iter().try_for_each(|resource| {
        let id = resource.id();
        let mut parts = vec![if namespaces.len() > 1 { id.scope() } else { "" }, id.gvk.group, id.gvk.version, id.gvk.kind, id.name];
        parts.retain(|part| !part.is_empty());
        save(&directory.join(parts.join("_").to_lowercase().replace('/', "_") + ".yaml"), &yaml::text(&resource.object))
    })
}
