//! k8s-openapi's own code, which is serde's, is the measure.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Event, Pod, Secret};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::JSONSchemaProps;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde::Serialize;
use serde::de::{DeserializeOwned, DeserializeSeed};
use serde_json::json;

use super::*;

/// Both read the same, or refuse it in the same words, and both write the same.
fn check<T: Codec + DeserializeOwned + Serialize + PartialEq + std::fmt::Debug>(json: &Value) {
    let text = json.to_string();
    match (T::decode(text.as_bytes()), serde_json::from_str::<T>(&text)) {
        (Ok(own), Ok(theirs)) => {
            assert_eq!(own, theirs);
            assert_eq!(T::decode_value(json).expect("the same as a value"), own);
            assert_eq!(String::from_utf8(own.encode()).expect("text"), serde_json::to_string(&theirs).expect("JSON"));
            assert_eq!(own.encode_value(), serde_json::to_value(&theirs).expect("JSON"));
        }
        (Err(own), Err(theirs)) => {
            assert_eq!(own.to_string(), theirs.to_string());
            assert_eq!(T::decode_value(json).expect_err("the same as a value").to_string(), without_place(&own));
        }
        (own, theirs) => panic!("{text}: {own:?}, not {theirs:?}"),
    }
}

#[test]
fn objects_are_read_and_written_as_serde_does() {
    let meta = json!({"name": "a", "labels": {"b": "c", "a": ""}, "annotations": null, "creationTimestamp": "2026-01-02T03:04:05Z",
        "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u", "controller": true}], "generation": -7,
        "managedFields": [{"manager": "m", "fieldsV1": {"f:spec": {}}}]});
    check::<Pod>(&json!({"kind": "Pod", "metadata": meta, "apiVersion": "v1", "unknown": [{}], "spec": {
        "volumes": [{"name": "v", "emptyDir": {"sizeLimit": 5}}, {"name": "w", "hostPath": {"path": "/"}}],
        "containers": [{"name": "c", "env": [], "resources": {"limits": {"cpu": "100m", "memory": 1.5}},
            "livenessProbe": {"httpGet": {"port": 80}}, "readinessProbe": {"httpGet": {"port": "web"}}}],
    }, "status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": null}], "startTime": "2026-01-02T03:04:05+02:00"}}));
    check::<ConfigMap>(&json!({}));
    check::<ConfigMap>(&json!({"data": {}, "binaryData": {"a": "AAEC", "b": ""}, "immutable": false}));
    check::<Event>(&json!({"metadata": {}, "eventTime": "2026-01-02T03:04:05.000600Z", "count": 3}));
    check::<Condition>(&json!({"type": "a", "lastTransitionTime": "2026-01-02T03:04:05Z"}));
    check::<JSONSchemaProps>(
        &json!({"type": "object", "enum": [null, {"a": 1}], "maximum": 1.5, "default": null, "additionalProperties": false,
        "properties": {"a": {"items": {"type": "string"}}, "b": {"items": [{}], "additionalProperties": {"not": {}}}},
        "dependencies": {"a": ["b"], "b": {"type": "x"}}, "$ref": "r", "x-kubernetes-list-type": "map"}),
    );
}

#[test]
fn what_is_wrong_is_refused_in_the_same_words() {
    for body in [
        json!({"spec": 5}),
        json!({"kind": "Node"}),
        json!({"spec": {"containers": {}}}),
        json!({"spec": {"containers": ["a"]}}),
        json!({"spec": {"priority": 5_000_000_000_i64}}),
        json!({"spec": {"hostNetwork": "yes"}}),
        json!({"spec": {"nodeSelector": {"a": 1}}}),
        json!({"metadata": {"creationTimestamp": "yesterday"}}),
    ] {
        check::<Pod>(&body);
    }
    check::<Secret>(&json!({"data": {"a": "?"}}));
    check::<JSONSchemaProps>(&json!({"items": true, "additionalProperties": {}}));
    check::<JSONSchemaProps>(&json!({"additionalProperties": []}));
    assert!(Pod::decode(b"{} {}").is_err());
}

#[test]
fn null_is_the_zero_of_its_type() {
    let map = ConfigMap::decode(br#"{"metadata": null, "data": {"a": null}}"#).expect("a map");
    assert_eq!(map.encode_value(), json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {}, "data": {"a": ""}}));
    let pod = Pod::decode(br#"{"spec": {"containers": [null, {"args": ["x", null]}]}}"#).expect("a pod");
    assert_eq!(pod.encode_value()["spec"]["containers"], json!([{"name": ""}, {"name": "", "args": ["x", ""]}]));
}

#[test]
fn what_go_takes_is_taken() {
    let condition = Condition::decode(br#"{"type": "a"}"#).expect("a condition");
    assert_eq!(condition.encode_value()["lastTransitionTime"], "0001-01-01T00:00:00Z");
    let claims = json!([{"apiVersion": "", "kind": null}, {"apiVersion": "apps/v1", "kind": "Claim"}]);
    let set = json!({"apiVersion": "", "kind": null, "spec": {"volumeClaimTemplates": claims}});
    let read = StatefulSet::decode(set.to_string().as_bytes()).expect("a set");
    assert_eq!(StatefulSet::decode_value(&set).expect("a set"), read);
    assert_eq!(read.encode_value()["spec"]["volumeClaimTemplates"][1]["kind"], "PersistentVolumeClaim");
}

#[test]
fn what_is_no_letter_is_replaced() {
    let check = |text: &[u8], expected: &str| {
        let map = ConfigMap::decode(&[br#"{"data": {"a": ""#, text, br#""}}"#].concat()).expect(expected);
        assert_eq!(map.data.expect("data")["a"], expected);
    };
    check(b"a\xffb\xe2\x82", "a\u{fffd}b\u{fffd}\u{fffd}");
    check(br"\udcff\ud83d\ude00\ud83d\u0041\\ud800\ud83d", "\u{fffd}\u{1f600}\u{fffd}A\\ud800\u{fffd}");
    assert!(ConfigMap::decode(b"{\"data\": \xff}").is_err());
    assert!(ConfigMap::decode(br#"{"data": {"a": "\ud8"#).is_err());
}

#[test]
fn errors_of_values_name_no_place() {
    let error = Pod::decode(br#"{"spec": {"containers": 5}}"#).expect_err("not a list");
    assert!(error.to_string().contains(" at line 1 column "), "{error}");
    assert!(!without_place(&error).contains("line"), "{error}");
}

#[test]
fn owners_of_fields_can_be_passed_over() {
    let metadata = json!({"name": "a", "managedFields": [{"manager": "m", "fieldsV1": {"f:spec": {}}}], "uid": "u"});
    let json = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [{"name": "managedFields"}]}});
    let text = json.to_string();
    let mut pod = Pod::decode(text.as_bytes()).expect("a pod");
    let mut head = PartialObjectMeta::<Pod>::decode(text.as_bytes()).expect("its metadata");
    assert!(pod.metadata.managed_fields.is_some() && head.metadata.managed_fields.is_some());
    (pod.metadata.managed_fields, head.metadata.managed_fields) = (None, None);
    assert_eq!(Pod::decode_unowned(text.as_bytes()).expect("a pod"), pod);
    let own = PartialObjectMeta::<Pod>::decode_unowned(text.as_bytes()).expect("its metadata");
    assert_eq!((own.types, own.metadata), (head.types, head.metadata));
}

/// Texts that differ from a good one in one byte, or end early.
fn spoilt(text: &str) -> impl Iterator<Item = Vec<u8>> {
    let with = |at: usize, byte: u8| [&text.as_bytes()[..at], &[byte], &text.as_bytes()[at + 1..]].concat();
    let without = |at: usize| [&text.as_bytes()[..at], &text.as_bytes()[at + 1..]].concat();
    (0..text.len()).flat_map(move |at| {
        b"\"\\,:{}[]0-.en \n\x01\xff".map(|byte| with(at, byte)).into_iter().chain([without(at), text.as_bytes()[..at].to_vec()])
    })
}

#[test]
fn the_quick_way_reads_nothing_otherwise_than_serde() {
    let text = r#" {"kind":"Pod","x":[1.5e-3,-0,true,{"é\u00e9":null}],"metadata":{"name":"a\"\ud83d\ude00","generation":-10,"labels":{"a":"","b":null},
        "creationTimestamp":"2026-01-02T03:04:05Z","managedFields":[{"fieldsV1":{"f:a":{},"f:b":[0.5]}}]},"spec":{"priority":100,"hostPID":false,
        "containers":[null,{"args":["long enough for two words"],"resources":{"limits":{"cpu":10,"memory":"1Gi"}},"livenessProbe":{"tcpSocket":{"port":80}}}]}} "#;
    let quickly = |json: &[u8]| {
        let (mut pod, mut from) = (Pod::default(), Cursor::of(json)?);
        Manner::Lenient.fill(pod.slot(), &mut from).and_then(|()| from.end()).map(|()| pod)
    };
    assert!(quickly(text.as_bytes()).is_some());
    let mut read = 0;
    for json in spoilt(text) {
        let shown = String::from_utf8_lossy(&json);
        if let Some(mut from) = Cursor::of(&json) {
            let is_json = serde_json::from_slice::<serde::de::IgnoredAny>(&json).is_ok();
            assert_eq!(from.literal().and_then(|_| from.end()).is_some(), is_json, "{shown}");
        }
        if let Some(pod) = quickly(&json) {
            let (mut expected, mut given) = (Pod::default(), serde_json::Deserializer::from_slice(&json));
            expected.slot().deserialize(&mut given).and_then(|()| given.end()).expect(&shown);
            assert_eq!(pod, expected, "{shown}");
            read += 1;
        }
    }
    assert!(read > 1000, "{read}");
}

#[test]
fn what_is_too_deep_for_serde_is_passed_over_but_not_read() {
    for depth in [127, 128, 100_000] {
        let text = "[".repeat(depth) + &"]".repeat(depth);
        assert_eq!(Cursor::new(&text).value().is_some(), serde_json::from_str::<Value>(&text).is_ok(), "{depth}");
        assert!(Pod::decode(format!(r#"{{"unknown":{text}}}"#).as_bytes()).is_ok());
        let mut from = Cursor::new(&text);
        assert!(from.skip().and_then(|()| from.end()).is_some());
    }
}

#[test]
fn texts_numbers_and_times_are_written_as_serde_does() {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
    fn check<T: Part + Serialize>(value: T) {
        assert_eq!(value.view().to_json(), serde_json::to_string(&value).expect("JSON"));
        assert_eq!(value.view().to_value(), serde_json::to_value(&value).expect("JSON"));
    }
    (0..=0x100).filter_map(char::from_u32).for_each(|letter| (0..10).for_each(|before| check(format!("{}{letter}é", "x".repeat(before)))));
    [0, 9, 10, -1, i64::MAX, i64::MIN].into_iter().for_each(check);
    for text in ["0001-01-01T00:00:00Z", "1000-01-01T00:00:00Z", "1969-12-31T23:59:59.5Z", "2026-12-24T18:00:09.000001999Z"] {
        check(Time(text.parse().expect("a time")));
        check(MicroTime(text.parse().expect("a time")));
    }
}
