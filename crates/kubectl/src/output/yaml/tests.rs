//! YAML as upstream prints it.

use super::*;

/// What upstream's kubectl prints for the same object.
#[test]
fn objects_are_written_as_upstream_writes_them() {
    let object: Value = serde_json::from_str(include_str!("../testdata/upstream.json")).unwrap();
    let (ours, wanted) = (text(&object), include_str!("../testdata/upstream.yaml"));
    for (ours, wanted) in ours.lines().zip(wanted.lines()) {
        assert_eq!(ours, wanted);
    }
    assert_eq!(ours.len(), wanted.len());
}

#[test]
fn keys_without_a_sound_order_are_all_written() {
    let keys = (1..200).flat_map(|number| [number.to_string(), format!("{number}a")]);
    assert_eq!(text(&keys.map(|key| (key, Value::Null)).collect()).lines().count(), 398);
}
