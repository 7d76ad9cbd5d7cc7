//! The objects of the workload. They depend only on their number, so both sides get the same ones.

use std::hash::{DefaultHasher, Hash, Hasher};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};
use serde_json::{Map, Value, json};

const APPLICATIONS: usize = 100;
/// No scheduler has this name, so the pods stay as they are where a whole control plane runs.
const SCHEDULER: &str = "bench";
const CONTAINERS: [&str; 2] = ["main", "sidecar"];

/// 6 to 13 pseudo-random letters.
pub fn word(seed: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    seed.hash(&mut hasher);
    let hash = hasher.finish();
    (0..6 + (hash >> 61) as u32).map(|place| char::from(b'a' + (hash / 26_u64.pow(place) % 26) as u8)).collect()
}

fn application(number: usize) -> String {
    word(number % APPLICATIONS)
}

pub fn name(number: usize) -> String {
    format!("{}-{number}", application(number))
}

pub fn image(number: usize, container: &str) -> String {
    format!("registry.example/{}/{container}:{}", application(number), word((number, container)))
}

/// The names are the application's; the values differ in every pod.
fn variables(number: usize, container: &str) -> impl Iterator<Item = (String, String)> {
    (0..12).map(move |at| (word((number % APPLICATIONS, container, at)).to_uppercase(), word((container, at, number))))
}

fn metadata(number: usize) -> Value {
    json!({"name": name(number), "labels": {"app": application(number)}})
}

pub fn pod(number: usize) -> Value {
    let container = |name| {
        json!({
            "name": name, "image": image(number, name),
            "env": variables(number, name).map(|(name, value)| json!({"name": name, "value": value})).collect::<Value>(),
            "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}},
            "volumeMounts": [{"name": name, "mountPath": "/data"}],
            "readinessProbe": {"httpGet": {"path": "/ready", "port": 8080}},
        })
    };
    let volumes = CONTAINERS.map(|name| json!({"name": name, "emptyDir": {}}));
    let spec = json!({"containers": CONTAINERS.map(container), "volumes": volumes, "schedulerName": SCHEDULER});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata(number), "spec": spec})
}

/// A length-delimited protobuf field.
fn field(number: u32, content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::bytes::encode(number, &content.as_ref().to_vec(), &mut out);
    out
}

fn pair(number: u32, first: impl AsRef<[u8]>, second: impl AsRef<[u8]>) -> Vec<u8> {
    field(number, [field(1, first), field(2, second)].concat())
}

/// The same object as `pod`.
pub fn pod_protobuf(number: usize) -> Vec<u8> {
    let mut port = Vec::new();
    prost::encoding::int32::encode(2, &8080, &mut port);
    let container = |name| {
        let fields = [
            field(1, name),
            field(2, image(number, name)),
            variables(number, name).flat_map(|(name, value)| pair(7, name, value)).collect(),
            field(8, [pair(2, "cpu", field(1, "100m")), pair(2, "memory", field(1, "64Mi"))].concat()),
            field(9, [field(1, name), field(3, "/data")].concat()),
            field(11, field(1, pair(2, "/ready", &port))),
        ];
        field(2, fields.concat())
    };
    let spec = [CONTAINERS.map(|name| pair(1, name, field(2, ""))), CONTAINERS.map(container)].concat().concat();
    let metadata = [field(1, name(number)), pair(11, "app", application(number))].concat();
    [b"k8s\0".to_vec(), pair(1, "v1", "Pod"), pair(2, metadata, [spec, field(19, SCHEDULER)].concat())].concat()
}

fn definition(group: &str, spec: Value) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": format!("widgets.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    })
}

pub fn widget_definition() -> Value {
    let setting = json!({"type": "object", "properties": {"name": {"type": "string"}, "value": {"type": "string"}}});
    let properties =
        json!({"image": {"type": "string"}, "replicas": {"type": "integer", "default": 1}, "env": {"type": "array", "items": setting}});
    definition("bench.example", json!({"type": "object", "properties": properties}))
}

pub fn widget(number: usize) -> Value {
    let main = &pod(number)["spec"]["containers"][0];
    let spec = json!({"image": main["image"], "env": main["env"]});
    json!({"apiVersion": "bench.example/v1", "kind": "Widget", "metadata": metadata(number), "spec": spec})
}

/// About 135 KB, with 780 described fields: the size of a CRD that embeds a pod template.
pub fn large_definition(number: usize) -> Value {
    fn schema(seed: &str, depth: u8) -> Value {
        let description = (0..12).map(|at| word((seed, at))).collect::<Vec<_>>().join(" ");
        if depth == 0 {
            return json!({"type": "string", "description": description});
        }
        let properties: Map<_, _> = (0..5).map(|at| word((at, seed))).map(|name| (name.clone(), schema(&name, depth - 1))).collect();
        json!({"type": "object", "description": description, "properties": properties})
    }
    definition(&format!("g{number}.example"), schema(&word(number), 4))
}

/// 100 KB of incompressible data, as Helm stores a release. The server generates the name.
pub fn large_secret() -> Value {
    let mut data = vec![0; 100_000];
    StdRng::seed_from_u64(1).fill_bytes(&mut data);
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"generateName": "release-"}, "data": {"release": STANDARD.encode(data)}})
}
