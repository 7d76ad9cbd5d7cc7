//! `--sort-by`: lists in the order of a field.

use std::cmp::Ordering;

use anyhow::{Result, anyhow};
use api::quantity;
use serde_json::Value;

use crate::fields::Fields;
use crate::output::go::{self, Num};
use crate::output::gosort;
use crate::output::jsonpath::Template;

/// The rows of a table, which hold their objects, or the items of a list. Upstream shows nothing where no object has the field.
pub fn table(answer: &mut Value, path: &str) {
    let (list, object) = if answer["kind"] == "Table" { ("rows", "object") } else { ("items", "") };
    if let Some(Value::Array(rows)) = answer.get_mut(list)
        && rows.len() > 1
        && objects(rows, path, |row| row.at(object)).is_err()
    {
        rows.clear();
    }
}

pub fn objects<T>(items: &mut Vec<T>, path: &str, object: impl Fn(&T) -> &Value) -> Result<()> {
    let path = Template::relaxed(path).map_err(anyhow::Error::msg)?;
    if items.len() < 2 {
        return Ok(());
    }
    let field = |item: &T| -> Result<Option<Value>> {
        let found = path.find(object(item)).map_err(anyhow::Error::msg)?;
        Ok(found.into_iter().next().and_then(|found| found.into_iter().next()).map(std::borrow::Cow::into_owned))
    };
    let fields: Vec<Option<Value>> = items.iter().map(field).collect::<Result<_>>()?;
    if fields.iter().all(Option::is_none) {
        return Err(anyhow!("couldn't find any field with path {} in the list of objects", go::quote(&path.text)));
    }
    let mut keyed: Vec<(Option<Value>, T)> = fields.into_iter().zip(items.drain(..)).collect();
    // What has no such field comes first.
    gosort::sort(&mut keyed, &|(a, _), (b, _)| match (a, b) {
        (Some(a), Some(b)) => compare(a, b) == Ordering::Less,
        (a, _) => a.is_none(),
    });
    items.extend(keyed.into_iter().map(|(_, item)| item));
    Ok(())
}

fn compare(a: &Value, b: &Value) -> Ordering {
    match (a, b) {
        (Value::String(a), Value::String(b)) => match (quantity::parse(a), quantity::parse(b)) {
            (Ok(a), Ok(b)) => a.cmp(&b),
            _ => a.cmp(b),
        },
        (Value::Number(a), Value::Number(b)) => {
            let float = |number| match go::num(number) {
                Num::Int(int) => int as f64,
                Num::Float(float) => float,
            };
            match (a.as_i64(), b.as_i64()) {
                (Some(a), Some(b)) => a.cmp(&b),
                _ => float(a).total_cmp(&float(b)),
            }
        }
        (Value::Null, Value::Null) => Ordering::Equal,
        (Value::Null, _) => Ordering::Less,
        (_, Value::Null) => Ordering::Greater,
        _ => Ordering::Equal,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_are_sorted_as_upstream_sorts_them() {
        for (values, wanted) in [
            (json!(["pod-10", "pod-9", "pod-09", "a"]), json!(["a", "pod-09", "pod-10", "pod-9"])),
            (json!(["1Gi", "500Mi", "2"]), json!(["2", "500Mi", "1Gi"])),
            (json!([3, 1, 2.5]), json!([1, 2.5, 3])),
        ] {
            let mut items: Vec<Value> = values.as_array().unwrap().iter().map(|value| json!({"a": value})).collect();
            items.push(json!({}));
            objects(&mut items, ".a", |item| item).unwrap();
            assert_eq!(items.remove(0), json!({}));
            assert_eq!(Value::from(items.into_iter().map(|item| item["a"].clone()).collect::<Vec<_>>()), wanted);
        }
        let error = objects(&mut vec![json!({}), json!({})], "nope", |item| item).unwrap_err();
        assert_eq!(error.to_string(), "couldn't find any field with path \"{.nope}\" in the list of objects");
    }

    #[test]
    fn lists_are_sorted_as_tables_are() {
        let mut list = json!({"kind": "PodList", "items": [{"a": 2}, {"a": 1}]});
        table(&mut list, ".a");
        assert_eq!(list["items"], json!([{"a": 1}, {"a": 2}]));
    }
}
