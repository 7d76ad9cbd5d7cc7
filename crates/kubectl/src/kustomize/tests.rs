//! An overlay whose result is what upstream's kustomize printed, and small cases of names and replacements.

use std::path::Path;

use super::*;
use crate::output::yaml;

/// `over.yaml` is what upstream's `kubectl kustomize over` prints.
#[tokio::test]
async fn an_overlay_is_upstreams() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/kustomize/testdata");
    let objects = build(&folder.join("over").display().to_string(), &Options::default()).await.unwrap();
    let text = objects.iter().map(yaml::text).collect::<Vec<_>>().join("---\n");
    let expected = std::fs::read_to_string(folder.join("over.yaml")).unwrap();
    for (line, (found, wanted)) in text.lines().zip(expected.lines()).enumerate() {
        assert_eq!(found, wanted, "line {}", line + 1);
    }
    assert_eq!(text.len(), expected.len());
}

#[test]
fn what_is_not_supported_is_named() {
    let read = |text: &str| {
        let value = values(text.as_bytes(), Yaml::New).remove(0).unwrap();
        fields::read(value, Path::new("kustomization.yaml")).unwrap_err().to_string()
    };
    assert_eq!(read("helmCharts: [{name: x}]"), "kustomization.yaml: the field \"helmCharts\" of kustomizations is not supported");
    assert_eq!(read("foo: bar"), "invalid Kustomization: json: unknown field \"foo\"");
}

fn resources(text: &str) -> Vec<Resource> {
    values(text.as_bytes(), Yaml::New).into_iter().map(|value| Resource::new(value.unwrap())).collect()
}

/// What upstream makes of these patches.
#[test]
fn patches_merge_lists_by_their_keys() {
    let mut found = resources(
        "{apiVersion: apps/v1, kind: Deployment, metadata: {name: x}, spec: {template: {spec: {containers: [{name: x, image: x, args: [a], env: [{name: A, \
         value: a}, {name: B, value: b}]}, {name: c, image: c}], tolerations: [{key: a}]}}}}",
    );
    let patch = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: x}, spec: {template: {spec: {containers: [{name: c, tty: true}, {name: side, image: \
                 s}, {name: x, args: [z], env: [{name: B, $patch: delete}, {name: C, value: c}]}], tolerations: [{key: b}]}}}}";
    patching::apply(patch, None, fields::PatchOptions::default(), &mut found).unwrap();
    let expected = "{containers: [{name: c, image: c, tty: true}, {name: side, image: s}, {name: x, image: x, args: [z], env: [{name: C, value: c}, {name: A, \
                    value: a}]}], tolerations: [{key: b}]}";
    assert_eq!(found[0].object["spec"]["template"]["spec"], values(expected.as_bytes(), Yaml::New).remove(0).unwrap());
    let missing =
        patching::apply("{apiVersion: v1, kind: Service, metadata: {name: nope}}", None, fields::PatchOptions::default(), &mut found);
    assert_eq!(
        missing.unwrap_err().to_string(),
        "no resource matches strategic merge patch \"Service.v1.[noGrp]/nope.[noNs]\": no matches for Id Service.v1.[noGrp]/nope.[noNs]; failed to find \
         unique target for patch Service.v1.[noGrp]/nope.[noNs]"
    );
}

#[test]
fn values_go_from_one_resource_to_others() {
    let mut found = resources(
        "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{port: 80}]}}\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: data}, \
         data: {url: 'http://host:1/x'}}",
    );
    let replacements = "- source: {kind: Service, fieldPath: spec.ports.0.port}\n  targets:\n  - select: {kind: ConfigMap}\n    fieldPaths: \
                        [metadata.annotations.port]\n    options: {create: true}\n- source: {kind: Service}\n  targets:\n  - select: {kind: ConfigMap}\n    \
                        fieldPaths: [data.url]\n    options: {delimiter: /, index: 2}\n";
    let replacements: Vec<Replacement> = serde_json::from_value(values(replacements.as_bytes(), Yaml::New).remove(0).unwrap()).unwrap();
    replacements.iter().try_for_each(|replacement| replacements::apply(replacement, &mut found)).unwrap();
    assert_eq!(found[1].object["metadata"]["annotations"]["port"], "80");
    assert_eq!(found[1].object["data"]["url"], "http://web/x");
}

/// What an overlay makes of a base with these objects, by their names.
async fn built(base: &str, objects: &str, overlay: &str) -> Result<Value> {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("base")).unwrap();
    let write = |name: &str, text: String| std::fs::write(folder.path().join(name), text).unwrap();
    write("base/r.yaml", format!("---\n{}", objects.replace('\n', "\n---\n")));
    write("base/kustomization.yaml", format!("resources: [r.yaml]\n{base}"));
    write("kustomization.yaml", format!("resources: [base]\n{overlay}"));
    let objects = build(folder.path().to_str().unwrap(), &Options::default()).await?;
    Ok(objects.into_iter().map(|object| (object["metadata"]["name"].as_str().unwrap().to_owned(), object)).collect())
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
        assert_eq!(found.pointer(path), Some(&values(wanted.as_bytes(), Yaml::New).remove(0).unwrap()), "{overlay}: {found}");
    }
    let twice = format!("{map}\n{}", map.replace("name: c", "name: c, namespace: a"));
    let error = built("", &twice, "namespace: b").await.unwrap_err().to_string();
    assert_eq!(error, "namespace transformation produces ID conflict: ConfigMap.v1.[noGrp]/c.b");
}
