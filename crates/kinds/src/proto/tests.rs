//! Round trips, Go's habits, hostile bytes; and under `make spec` upstream's own objects.

use proptest::prelude::*;
use serde_json::json;

use super::*;

fn round_trip(value: Value) {
    let bytes = from_value(&value).unwrap();
    assert_eq!(to_value(&bytes).unwrap(), value);
}

#[test]
fn objects_round_trip() {
    round_trip(json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "a", "labels": {"x": "y", "empty": ""}, "creationTimestamp": "2024-01-02T03:04:05Z",
            "managedFields": [{"manager": "m", "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:x": {}}}}]},
        "spec": {
            "hostNetwork": true, "priority": -5, "terminationGracePeriodSeconds": 0,
            "volumes": [{"name": "v", "emptyDir": {"sizeLimit": "1Gi"}}],
            "containers": [{
                "name": "c", "args": ["a", ""], "resources": {"limits": {"cpu": "100m"}},
                "livenessProbe": {"httpGet": {"port": "web"}, "periodSeconds": 3}, "readinessProbe": {"tcpSocket": {"port": 80}}
            }],
            "ephemeralContainers": [{"name": "e", "image": "i", "targetContainerName": "c", "resources": {}}]
        },
        "status": {"phase": "Running"}
    }));
    round_trip(json!({"apiVersion": "v1", "kind": "Secret", "metadata": {}, "data": {"k": "AAH/"}}));
    round_trip(
        json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {}, "spec": {"renewTime": "2024-01-02T03:04:05.000006Z"}}),
    );
    round_trip(
        json!({"apiVersion": "v1", "kind": "PodList", "metadata": {"resourceVersion": "7"}, "items": [{"metadata": {"name": "a"}}]}),
    );
    let partial = json!({"metadata": {"name": "a", "labels": {"x": "y"}}});
    round_trip(json!({"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata", "metadata": partial["metadata"]}));
    round_trip(
        json!({"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadataList", "metadata": {"continue": "c"}, "items": [partial]}),
    );
    round_trip(json!({"apiVersion": "v1", "kind": "Status", "metadata": {}, "code": 404, "details": {"name": "x"}}));
    round_trip(json!({"apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0, "propagationPolicy": "Foreground"}));
    round_trip(
        json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "metadata": {}, "spec": {"extra": {"k": ["a", "b"]}}, "status": {"allowed": true}}),
    );
    round_trip(json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {},
        "spec": {"group": "g", "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {
            "type": "object", "default": {"a": [1, null]}, "additionalProperties": {"type": "string"},
            "properties": {"a": {"items": {"type": "integer", "maximum": 1.5}, "x-kubernetes-list-type": "set"}, "b": {"additionalProperties": false}}
        }}}]}
    }));
}

#[test]
fn what_go_writes_and_json_does_not_have_is_left_out() {
    let mut writer = Writer(PREFIX.to_vec());
    let write = |writer: &mut Writer| -> Result<(), ProtoError> {
        writer.message::<ProtoError>(1, |meta| {
            meta.text(1, "v1");
            meta.text(2, "Pod");
            Ok(())
        })?;
        writer.message(2, |pod| {
            // metadata: name "a", generateName "", a creationTimestamp that is none.
            pod.message::<ProtoError>(1, |meta| {
                meta.text(1, "a");
                meta.text(2, "");
                meta.bytes(8, &[]);
                Ok(())
            })?;
            // spec: hostNetwork false, terminationGracePeriodSeconds 0.
            pod.message(2, |spec| {
                spec.int(4, 0);
                spec.bool(11, false);
                Ok(())
            })
        })
    };
    write(&mut writer).unwrap();
    let expected = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": {"terminationGracePeriodSeconds": 0}});
    assert_eq!(to_value(&writer.0).unwrap(), expected);
}

#[test]
fn a_pointer_to_an_empty_text_is_kept() {
    let source = json!({"apiGroup": "", "kind": "PersistentVolumeClaim", "name": "a"});
    let claim = |spec: Value| json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": spec});
    let bytes = from_value(&claim(json!({"dataSource": source, "storageClassName": "", "volumeName": ""}))).unwrap();
    assert_eq!(to_value(&bytes).unwrap(), claim(json!({"dataSource": source, "storageClassName": ""})));
    round_trip(json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "ports": [{"name": ""}]}));
}

#[test]
fn errors_say_what_is_wrong() {
    assert_eq!(to_json(b"{}"), Err(ProtoError::NoPrefix));
    assert_eq!(to_json(b"k8s\0\x0a"), Err(ProtoError::Malformed(Malformed)));
    let unknown = |error: ProtoError| assert!(error.to_string().starts_with("no kind"), "{error}");
    unknown(to_json(b"k8s\0").unwrap_err());
    unknown(from_json(br#"{"apiVersion":"example.com/v1","kind":"Widget"}"#).unwrap_err());
    assert!(matches!(from_json(b"[1]"), Err(ProtoError::Json(_))));
    let wrong = from_json(br#"{"apiVersion":"v1","kind":"Pod","spec":{"priority":"x"}}"#).unwrap_err();
    assert_eq!(wrong.to_string(), "priority: an integer expected");
    assert!(is_known("apps/v1", "DeploymentList") && !is_known("example.com/v1", "Widget"));
}

#[test]
fn a_list_in_pieces_is_the_same_as_in_one() {
    let check = |api_version: &str, kind: &str, items: &[Value]| {
        let metadata = json!({"resourceVersion": "7", "remainingItemCount": 300});
        let whole = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "items": items});
        let (mut head, mut body) = (Vec::new(), Vec::new());
        for item in items {
            let message = message((api_version, kind.trim_end_matches("List")), item.to_string().as_bytes()).unwrap();
            framing::item_head(message.len(), &mut body);
            body.extend(message);
        }
        framing::list_head((api_version, kind), &metadata, body.len(), &mut head).unwrap();
        let pieces = [&head, &body, framing::TAIL].concat();
        assert_eq!(pieces, from_value(&whole).unwrap(), "{kind}");
    };
    let object = |name: String| json!({"metadata": {"name": name}, "data": {"a": "b".repeat(300)}});
    let objects: Vec<Value> = (0..100).map(|at| object(at.to_string())).collect();
    check("v1", "ConfigMapList", &objects);
    check("v1", "ConfigMapList", &[]);
    check("meta.k8s.io/v1", "PartialObjectMetadataList", &objects);
}

#[test]
fn a_watch_frame_starts_with_its_length() {
    let mut frame = Vec::new();
    framing::watch_event("ADDED", &mut frame, |out| std::io::Write::write_all(out, PREFIX)).unwrap();
    assert_eq!(frame[..4], u32::try_from(frame.len() - 4).unwrap().to_be_bytes());
    let parts: Vec<_> = Fields(&frame[4..]).collect::<Result<_, _>>().unwrap();
    assert_eq!(parts[0], (1, Wire::Bytes(b"ADDED")));
    assert_eq!(parts[1], (2, Wire::Bytes(b"\x0a\x04k8s\0")));
}

#[test]
fn text_is_encoded_like_its_tree() {
    let seen = crate::fuzz::samples(|row, [value, _]| {
        let facts = row.schema()?.facts()?;
        let mut object = row.from_value(value).ok();
        let stored = object.as_mut().and_then(|object| crate::written::bytes(object.as_ref(), row.schema(), None));
        for json in stored.into_iter().chain([value.to_string().into_bytes()]) {
            let (mut fast, mut general) = (Writer::default(), Writer::default());
            let expected = encode::object(facts, &parse(&json).ok()?, &mut general, 0).ok().map(|()| general.0);
            assert_eq!(from_text::object(facts, &mut Cursor::of(&json)?, &mut fast).map(|()| fast.0), expected, "{value}");
        }
        object.map(drop)
    });
    assert!(seen > 1000, "{seen}");
    for odd in [r#"{"data":{"b":"","a":""}}"#, r#"{"data":{"a":"1","a":"2"}}"#, r#"{"immutable":true,"immutable":null}"#] {
        let normal = parse::<Value>(odd.as_bytes()).unwrap().to_string();
        assert_eq!(message(("v1", "ConfigMap"), odd.as_bytes()), message(("v1", "ConfigMap"), normal.as_bytes()));
    }
}

#[test]
fn messages_and_damaged_ones_are_decoded_like_their_trees() {
    use rand::{Rng, SeedableRng};
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    let seen = crate::fuzz::samples(|row, [value, _]| {
        let bytes = from_value(&row.from_value(value).ok()?.to_value()).ok()?;
        // `Cursor::value` refuses repeated keys.
        let fast = |bytes: &[u8]| to_text::body(bytes).map(|text| Cursor::new(&text).value().unwrap());
        assert_eq!(fast(&bytes), to_value(&bytes).ok());
        for _ in 0..8 {
            let mut damaged = bytes.clone();
            damaged[random.random_range(0..bytes.len())] ^= 1 << random.random_range(0..8);
            assert!(fast(&damaged).is_none_or(|value| Ok(value) == to_value(&damaged)), "{damaged:?}");
        }
        Some(())
    });
    assert!(seen > 1000, "{seen}");
}

proptest! {
    #[test]
    fn hostile_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        for kind in ["Pod", "Event", "Status"] {
            let mut writer = Writer(PREFIX.to_vec());
            let Ok(()) = writer.message::<std::convert::Infallible>(1, |meta| { meta.text(1, "v1"); meta.text(2, kind); Ok(()) });
            writer.bytes(2, &bytes);
            let _ = to_json(&writer.0);
        }
        let _ = to_json(&bytes);
    }
}

#[test]
fn endless_nesting_is_refused() {
    let mut schema = Vec::new();
    for _ in 0..5_000 {
        let mut writer = Writer::default();
        writer.bytes(28, &schema);
        schema = writer.0;
    }
    assert!(matches!(decode::object(decode::json_schema_props(), &schema, 0), Err(ProtoError::TooDeep)));
}

#[test]
#[ignore = "needs OXIKUBE_SPEC"]
fn spec_objects_transcode() {
    let mut checked = 0;
    let mut failures = Vec::new();
    for entry in std::fs::read_dir(crate::spec::directory().join("objects")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "pb") {
            continue;
        }
        let json: Value = serde_json::from_slice(&std::fs::read(path.with_extension("json")).unwrap()).unwrap();
        let text = |name: &str| json.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
        if !is_known(&text("apiVersion"), &text("kind")) {
            continue;
        }
        checked += 1;
        let decoded = to_json(&std::fs::read(&path).unwrap()).and_then(|json| parse::<Value>(&json));
        if decoded.as_ref() != Ok(&json) {
            failures.push(format!("{}: decoded {decoded:?}\nexpected {json}", path.display()));
        }
        let again = from_value(&json).and_then(|bytes| to_value(&bytes));
        if again.as_ref() != Ok(&json) {
            failures.push(format!("{}: round trip {again:?}\nexpected {json}", path.display()));
        }
    }
    assert!(failures.is_empty(), "{} of {checked}:\n{}", failures.len(), failures.join("\n"));
    assert!(checked >= 90, "only {checked} objects: the folder is not upstream's");
}
