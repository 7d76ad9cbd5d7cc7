//! Whole builds, compared with recorded output of kustomize v5.8.1.

use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;
use crate::output::yaml;
use crate::parse;

const TESTDATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/kustomize/testdata");

/// A directory with the files of an archive, in which each starts with a line `== PATH`.
fn unpack(archive: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, content) in archive.split("== ").filter_map(|file| file.split_once('\n')) {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    directory
}

/// The output or the error.
async fn printed(target: impl AsRef<Path>, options: Options) -> String {
    match build(target.as_ref().to_str().unwrap(), options).await {
        Ok(resources) => resources.iter().map(|resource| yaml::text(&resource.object)).collect::<Vec<_>>().join("---\n"),
        Err(error) => format!("{error:#}"),
    }
}

#[tokio::test]
async fn output_equals_upstreams() {
    assert_eq!(printed(format!("{TESTDATA}/over"), Options::default()).await, include_str!("testdata/over.yaml"));
    for case in std::fs::read_dir(format!("{TESTDATA}/cases")).unwrap().map(|entry| entry.unwrap().path()) {
        let archive = std::fs::read_to_string(&case).unwrap();
        let (files, expected) = archive.split_once("== expected\n").unwrap();
        assert_eq!(printed(&unpack(files), Options::default()).await, expected, "{}", case.display());
    }
}

#[tokio::test]
async fn a_block_scalar_at_the_end_of_a_file_gains_no_newline() {
    let comments = "#- disabled.yaml\n".repeat(200);
    let files = format!("== kustomization.yaml\nresources:\n{comments}- r.yaml\n== r.yaml\nkind: A\nmetadata: {{name: a}}\nz: |\n  word");
    assert_eq!(printed(&unpack(&files), Options::default()).await, "kind: A\nmetadata:\n  name: a\nz: word\n");
}

#[tokio::test]
async fn errors_name_their_cause() {
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {}}";
    let mover = "{apiVersion: builtin, kind: NamespaceTransformer, metadata: {name: a, namespace: b}}";
    for (overlay, expected) in [
        ("foo: bar", "invalid Kustomization: json: unknown field \"foo\""),
        ("images: [{name: a, newTag: 1.10}]", "images[0].newTag: invalid type"),
        ("bases: [base]", "already registered id: Pod.v1.[noGrp]/p.[noNs]"),
        ("bases: [.]", "cycle detected"),
        ("components: [base]", "expected kind 'Component'"),
        ("helmCharts: [{name: x}]", "must specify --enable-helm"),
        ("crds: [base/r.yaml]", "list CRD manifests under resources"),
        ("transformers: [base]", "unable to load external plugin 'Pod'"),
        (&format!("validators: ['{mover}']"), "validator shouldn't modify"),
        (&format!("configurations: ['{TESTDATA}/over.yaml']"), "is not in or below"),
        ("vars: [{name: A, objref: {kind: Pod, version: v1, name: q}}]", "var 'A' cannot be mapped"),
        ("patches: [{patch: '{apiVersion: v1, kind: Pod, metadata: {name: q}}'}]", "no matches for Id Pod.v1.[noGrp]/q.[noNs]"),
        ("patches: [{target: {}, patch: 'spec: [a]'}]", "spec: wrong node kind"),
        ("patches: [{target: {}, patch: '[{op: add, path: /metadata, value: 1}]'}]\nnamespace: a", "must be mappings"),
    ] {
        let error = format!("{:#}", built("", pod, overlay).await.unwrap_err());
        assert!(error.contains(expected), "{overlay}: {error}");
    }
}

#[tokio::test]
async fn remote_bases_are_fetched_and_confined() {
    let repository = unpack(&format!(
        "== base/kustomization.yaml\nconfigMapGenerator: [{{name: c}}]\n\
         == overlay/kustomization.yaml\nresources: [../base]\n\
         == directory/kustomization.yaml\nresources: ['{TESTDATA}/base']\n\
         == file/kustomization.yaml\nresources: ['{TESTDATA}/over.yaml']\n"
    ));
    for line in ["init", "add .", "commit -m one", "tag v1", "rm -r overlay", "commit -m two"] {
        let mut git = std::process::Command::new("git");
        git.env_clear().envs(std::env::vars_os().filter(|(name, _)| name == "PATH")).current_dir(&repository);
        let output = git.args(["-c", "user.name=test", "-c", "user.email=test@example.com"]).args(line.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    for (path, expected) in [
        ("overlay?ref=v1", "name: my-c-6ct58987ht"),
        ("overlay?", "not a valid directory"),
        ("base?ref=--dry-run", "git fetch of"),
        ("..?", "outside the cloned repository"),
        ("directory?", "outside the cloned repository"),
        ("file?", "is not in or below"),
    ] {
        let url = format!("file://{}//{path}&timeout=10m", repository.path().display());
        let overlay = unpack(&format!("== kustomization.yaml\nnamePrefix: my-\nresources: ['{url}']"));
        let output = printed(&overlay, Options { is_unrestricted: true, helm: None }).await;
        assert!(output.contains(expected), "{path}: {output}");
    }
}

#[tokio::test]
async fn helm_gets_merged_values_and_the_namespace() {
    for (mode, values) in [("override", json!({"a": 2, "b": 1})), ("merge", json!({"a": 1, "b": 1})), ("replace", json!({"a": 2}))] {
        let directory = unpack(&format!(
            "== kustomization.yaml\nnamespace: ns\nresources: [base]\n== base/charts/app/values.yaml\nv: {{a: 1, b: 1, blank: }}\n\
             == base/kustomization.yaml\n\
             helmCharts: [{{name: app, releaseName: --flag, includeCRDs: true, valuesMerge: {mode}, valuesInline: {{v: {{a: 2}}}}}}]"
        ));
        let helm = Some(Helm { command: format!("{TESTDATA}/fake-helm"), ..Helm::default() });
        let object = build(directory.path().to_str().unwrap(), Options { helm, ..Options::default() }).await.unwrap().remove(0).object;
        let arguments = object["arguments"].as_str().unwrap();
        assert!(arguments.starts_with("template --namespace=ns --include-crds ") && arguments.contains(" -- --flag /"), "{arguments}");
        assert_eq!((&object["v"], &object["metadata"]), (&values, &json!({"name": "chart"})));
    }
}

/// What an overlay makes of a base with these objects, by their names.
async fn built(base: &str, objects: &str, overlay: &str) -> Result<Value> {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("base")).unwrap();
    let write = |name: &str, text: String| std::fs::write(folder.path().join(name), text).unwrap();
    write("base/r.yaml", format!("---\n{}", objects.replace('\n', "\n---\n")));
    write("base/kustomization.yaml", format!("resources: [r.yaml]\n{base}"));
    write("kustomization.yaml", format!("resources: [base]\n{overlay}"));
    let resources = build(folder.path().to_str().unwrap(), Options::default()).await?;
    Ok(resources.into_iter().map(|resource| (resource.id().name.to_owned(), resource.object)).collect())
}

/// The values are those of upstream's kustomize.
#[tokio::test]
async fn overlays_have_upstreams_values() {
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: p, annotations: {port: 80}}, spec: {containers: [{name: c, image: 'r.io/i:1', env: [{name: \
               A, value: '1'}], envFrom: [{configMapRef: {name: c}}]}]}}";
    let bare = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {}}";
    let map = "{apiVersion: v1, kind: ConfigMap, metadata: {name: c}, data: {a: x}}";
    let patch = |text: &str| format!("patches: [{{target: {{name: p}}, patch: '{text}'}}]");
    let merge = |spec: &str| patch(&format!("{{apiVersion: v9, kind: Any, metadata: {{name: any, namespace: other}}, spec: {spec}}}"));
    let generated = "namespace: ns\nlabels: [{pairs: {l: v}}]\nconfigMapGenerator: [{name: c, literals: [a=1]}]";
    let replacement = "replacements: [{source: {kind: Pod}, targets: [{select: {kind: Pod}, options: {create: true}, fieldPaths: \
                       ['spec.env.[name=B].value', spec.args.0]}]}]";
    for (base, objects, overlay, path, wanted) in [
        (
            generated,
            "",
            "configMapGenerator: [{name: c, behavior: replace, literals: [a=2]}]",
            "/c-6gtghh96k8/metadata",
            "{name: c-6gtghh96k8, namespace: ns, labels: {l: v}}",
        ),
        ("", map, "configMapGenerator: [{name: c, behavior: merge, literals: [b=z]}]", "/c/data", "{a: x, b: z}"),
        (
            "",
            "",
            "configMapGenerator: [{name: c, namespace: a}, {name: c, options: {disableNameSuffixHash: true}}]",
            "/c/metadata",
            "{name: c}",
        ),
        ("", pod, "", "/p/metadata/annotations", "{port: '80'}"),
        ("", bare, &merge("{}"), "/p", bare),
        ("", pod, &merge("{containers: [{name: c, env: [{name: A, value: 2}]}]}"), "/p/spec/containers/0/env/0/value", "'2'"),
        ("", pod, &merge("{containers: [{name: d, $patch: replace}]}"), "/p/spec/containers/1/name", "c"),
        ("", pod, &merge("{containers: [{$patch: delete}]}"), "/p/spec", "{}"),
        ("", bare, &patch("[{op: replace, path: /spec/a, value: 1}]"), "/p/spec", "{a: 1}"),
        ("", bare, &patch("[{op: add, path: /metadata/annotations/a, value: b}]"), "/p/metadata/annotations", "{a: b}"),
        ("", pod, "images: [{name: 'r.io/.*', newName: null, newTag: v2}]", "/p/spec/containers/0/image", "r.io/i:v2"),
        ("", pod, "images: [{name: 'r.io/i:1', newName: j}]", "/p/spec/containers/0/image", "j:1"),
        ("namespace: a", pod, "configMapGenerator: [{name: c}]", "/p/spec/containers/0/envFrom/0/configMapRef/name", "c"),
        ("", bare, replacement, "/p/spec", "{env: [{name: B, value: p}], args: [p]}"),
        (
            "",
            "{apiVersion: x.io/v1, kind: Job, metadata: {name: j}, spec: {}}",
            "labels: [{pairs: {a: b}, includeSelectors: true}]",
            "/j/spec",
            "{}",
        ),
        (
            "secretGenerator: [{name: s}]",
            "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: i, annotations: {nginx.ingress.kubernetes.io/auth-secret: s}}}",
            "",
            "/i/metadata/annotations/nginx.ingress.kubernetes.io~1auth-secret",
            "s-46f8b28mk5",
        ),
        (
            "configMapGenerator: [{name: c, namespace: a}]",
            "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: r}, rules: [{resourceNames: [c]}]}",
            "",
            "/r/rules/0/resourceNames/0",
            "c-6ct58987ht",
        ),
    ] {
        let found = built(base, objects, overlay).await.unwrap();
        assert_eq!(found.pointer(path), Some(&parse::one(wanted.as_bytes()).unwrap()), "{overlay}: {found}");
    }
    let twice = format!("{map}\n{}", map.replace("name: c", "name: c, namespace: a"));
    let error = built("", &twice, "namespace: b").await.unwrap_err().to_string();
    assert_eq!(error, "namespace transformation produces ID conflict: ConfigMap.v1.[noGrp]/c.b");
}
