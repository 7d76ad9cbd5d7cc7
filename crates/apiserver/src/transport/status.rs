//! A Status byte for byte as Go encodes it. Clients show these bodies to users, and their tests compare them.

use api::meta::v1::Status;
use bytes::Bytes;
use codec::Codec;
use serde_json::Value;

/// The field order of a Status, of its details and of a cause.
const ORDER: [&[&str]; 3] = [
    &["kind", "apiVersion", "metadata", "status", "message", "reason", "details", "code"],
    &["name", "group", "kind", "uid", "causes", "retryAfterSeconds"],
    &["reason", "message", "field"],
];

/// Ends with a newline.
pub fn encode(status: &Status) -> Bytes {
    (ordered(&status.encode_value(), 0) + "\n").into()
}

fn ordered(value: &Value, depth: usize) -> String {
    match (value, ORDER.get(depth)) {
        (Value::Object(fields), Some(order)) => {
            let mut fields: Vec<_> = fields.iter().collect();
            fields.sort_by_key(|(name, _)| order.iter().position(|known| *known == name.as_str()));
            let fields: Vec<_> = fields.into_iter().map(|(name, value)| format!("\"{name}\":{}", ordered(value, depth + 1))).collect();
            format!("{{{}}}", fields.join(","))
        }
        (Value::Array(items), _) => format!("[{}]", items.iter().map(|item| ordered(item, depth)).collect::<Vec<_>>().join(",")),
        _ => kinds::go_json::text(value),
    }
}
