//! The way by JSON values is the measure.

use serde_json::{Value, json};

use super::*;
use crate::fuzz::samples;
use crate::omit;
use crate::row::Row;

/// What is stored of an object, but for its owners.
pub fn stored(row: &dyn Row, object: &dyn Object) -> Value {
    let mut value = object.to_value();
    omit::at_rest(&mut value, row.schema());
    crate::apply::take_listed(&mut value);
    value
}

#[test]
fn the_same_bytes_as_by_way_of_a_value() {
    let owners = Owners::of(&json!([{"manager": "m"}]));
    let seen = samples(|row, [value, _]| {
        let object = row.from_value(value).ok()?;
        let bytes = bytes(object.as_ref(), row.schema(), Some(&owners))?;
        let mut expected = stored(row, object.as_ref());
        crate::apply::put_owners(&mut expected, Some(&owners));
        assert_eq!(serde_json::from_slice::<Value>(&bytes).unwrap(), expected);
        assert!(is_as_go(&bytes));
        Some(())
    });
    assert!(seen > 1000, "{seen}");
}

#[test]
fn a_settled_object_is_one_that_was_stored_and_read() {
    let seen = samples(|row, [value, _]| {
        let mut object = row.from_value(value).ok()?;
        let mut value = object.to_value();
        omit::empties(&mut value, row.schema());
        let expected = row.from_value(&value).ok()?;
        settle(object.as_mut(), row.schema()).then_some(())?;
        assert_eq!(object.to_value(), expected.to_value());
        Some(())
    });
    assert!(seen > 1000, "{seen}");
}

#[test]
fn objects_are_the_same_where_the_same_is_stored() {
    let seen = samples(|row, values| {
        let [one, other] = [row.from_value(&values[0]).ok()?, row.from_value(&values[1]).ok()?];
        let again = row.from_value(&stored(row, one.as_ref())).ok()?;
        for other in [other, again] {
            let expected = stored(row, one.as_ref()) == stored(row, other.as_ref());
            assert_eq!(are_same(one.as_ref(), other.as_ref(), row.schema())?, expected, "{values:?}");
        }
        Some(())
    });
    assert!(seen > 1000, "{seen}");
}

#[test]
fn the_parts_of_all_kinds_that_are_stored_are_known() {
    for row in crate::rows().iter().filter(|row| row.info().stored_as.is_none()) {
        let mut object = row.from_value(&json!({})).unwrap();
        assert!(settle(object.as_mut(), row.schema()), "{}", row.info().kind);
    }
}
