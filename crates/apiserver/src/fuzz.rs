//! What fuzzers call, and a quick run of the same as a test: whatever a webhook answers is an answer or an error.

use serde_json::{Value, json};

use crate::{conversion, webhooks};

const UID: &str = "u";

fn object() -> Value {
    json!({"apiVersion": "a.b/v1", "kind": "A", "metadata": {"name": "n", "uid": "1", "generation": 2, "labels": {"a": "b"}}, "spec": {"list": [1]}})
}

/// `data` as the answer of an admission webhook, as its patch, and as the answer of a converter.
pub fn webhook(data: &[u8]) {
    let object = object();
    drop(kinds::patch::json_patch(&object, data));
    for version in ["v1", "v1beta1"] {
        for may_change in [false, true] {
            let Ok(answer) = webhooks::review::answer(data, version, UID, may_change) else { continue };
            assert!(may_change || answer.patch.is_none());
            drop(answer.patch.map(|patch| kinds::patch::json_patch(&object, &patch)));
            assert!(webhooks::review::denial("hook", answer.status).0.code >= Some(400), "a no is never a success");
        }
        let converted = conversion::review::answer(data, version, UID);
        for converted in converted.and_then(|converted| conversion::review::checked(&[&object], converted, "a.b/v2")).into_iter().flatten()
        {
            for kept in ["/kind", "/metadata/name", "/metadata/uid", "/metadata/generation"] {
                assert_eq!(converted.pointer(kept), object.pointer(kept));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    /// Puts something odd in the place of one value.
    fn spoil(value: &mut Value, rng: &mut StdRng) {
        let mut inner: Vec<&mut Value> = match value {
            Value::Object(fields) => fields.values_mut().collect(),
            Value::Array(items) => items.iter_mut().collect(),
            _ => Vec::new(),
        };
        if !inner.is_empty() && rng.random_ratio(4, 5) {
            return spoil(inner.swap_remove(rng.random_range(..inner.len())), rng);
        }
        let odd = json!([null, "", "/", "/spec/list/9", "move", "\u{e9}", -1, 200, 1e300, true, [], [null], {}, {"a": {}}]);
        *value = odd[rng.random_range(..14_usize)].clone();
    }

    #[test]
    fn odd_answers() {
        for round in 0..3_000 {
            let rng = &mut StdRng::seed_from_u64(round);
            let mut patch =
                json!([{"op": "add", "path": "/spec/list/-", "value": 2}, {"op": "copy", "from": "/spec", "path": "/spec/inner"}]);
            spoil(&mut patch, rng);
            let patch = base64::engine::general_purpose::STANDARD.encode(patch.to_string());
            let admitted = json!({"uid": UID, "allowed": true, "patchType": "JSONPatch", "patch": patch, "warnings": ["w"],
                "status": {"code": 403, "message": "m", "details": {"causes": [{}]}}, "auditAnnotations": {"a": "b"}});
            let mut converted = json!({"uid": UID, "result": {"status": "Success"}, "convertedObjects": [object()]});
            converted["convertedObjects"][0]["apiVersion"] = "a.b/v2".into();
            for (group, kind, response) in [("admission", "AdmissionReview", admitted), ("apiextensions", "ConversionReview", converted)] {
                let mut review = json!({"apiVersion": format!("{group}.k8s.io/v1"), "kind": kind, "response": response});
                let part = if rng.random_ratio(1, 10) { &mut review } else { &mut review["response"] };
                spoil(part, rng);
                assert!(std::panic::catch_unwind(|| webhook(review.to_string().as_bytes())).is_ok(), "{review}");
            }
        }
    }
}
