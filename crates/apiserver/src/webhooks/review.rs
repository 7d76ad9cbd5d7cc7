//! AdmissionReview: the question and the answer (apiserver/pkg/admission/plugin/webhook/request). Pure.

use std::collections::BTreeMap;

use api::StatusError;
use api::meta::v1::Status;
use base64::Engine;
use bytes::Bytes;
use codec::Codec;
use serde::Serialize;
use serde_json::{Map, Value};

use crate::admission::AdmissionRequest;
use crate::table::Resource;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Review<'a> {
    kind: &'a str,
    api_version: String,
    request: Question<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Question<'a> {
    uid: &'a str,
    #[serde(flatten)]
    about: Map<String, Value>,
    object: &'a Value,
    old_object: &'a Value,
}

/// The objects in the version that the webhook asked for; null where there is none.
pub struct Shown<'a> {
    pub resource: &'a Resource,
    pub object: &'a Value,
    pub old: &'a Value,
}

pub fn question(version: &str, uid: &str, request: &AdmissionRequest<'_>, shown: &Shown<'_>) -> Result<Bytes, StatusError> {
    let some = if shown.object.is_null() { shown.old } else { shown.object };
    let about = request.described(shown.resource, some);
    let review = Review {
        kind: "AdmissionReview",
        api_version: format!("admission.k8s.io/{version}"),
        request: Question { uid, about, object: shown.object, old_object: shown.old },
    };
    serde_json::to_vec(&review).map(Bytes::from).map_err(StatusError::internal)
}

/// What a webhook said.
#[derive(Debug, Default)]
pub struct Answer {
    pub is_allowed: bool,
    pub status: Option<Status>,
    /// A JSON patch.
    pub patch: Option<Vec<u8>>,
    pub warnings: Vec<String>,
    pub annotations: BTreeMap<String, String>,
}

/// Reads an answer to the question `uid`, checked as upstream does it (VerifyAdmissionResponse).
pub fn answer(bytes: &[u8], version: &str, uid: &str, may_change: bool) -> Result<Answer, String> {
    let value: Value = serde_json::from_slice(bytes).map_err(|error| format!("couldn't get version/kind; json parse error: {error}"))?;
    let response = value.get("response").filter(|response| response.is_object()).ok_or("webhook response was absent")?;
    let text = |name: &str| response.get(name).and_then(Value::as_str).unwrap_or_default();
    let patch = bytes_of(&response["patch"]).map_err(|cause| format!("response.patch is no base64: {cause}"))?;
    if !matches!(response["allowed"], Value::Bool(_) | Value::Null) {
        return Err("response.allowed is neither true nor false".into());
    }
    if version == "v1" {
        if text("uid") != uid {
            return Err(format!("expected response.uid={uid:?}, got {:?}", text("uid")));
        }
        let (seen_version, seen_kind) = (value["apiVersion"].as_str().unwrap_or_default(), value["kind"].as_str().unwrap_or_default());
        if (seen_version, seen_kind) != ("admission.k8s.io/v1", "AdmissionReview") {
            return Err(format!(
                "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got {seen_version}, Kind={seen_kind}"
            ));
        }
        check_patch(&patch, response.get("patchType").and_then(Value::as_str), may_change)?;
    }
    let status = response.get("status").filter(|status| !status.is_null());
    let status = status.map(Status::decode_value).transpose().map_err(|error| format!("response.status: {error}"))?;
    let texts =
        |name: &str| response.get(name).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).map(str::to_owned);
    let annotations = response.get("auditAnnotations").and_then(Value::as_object).into_iter().flatten();
    Ok(Answer {
        is_allowed: response.get("allowed").and_then(Value::as_bool).unwrap_or(false),
        status,
        patch: Some(patch).filter(|patch| may_change && !patch.is_empty()),
        warnings: texts("warnings").collect(),
        annotations: annotations.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect(),
    })
}

/// As Go reads bytes: base64, which may be broken into lines, or a list of numbers, which webhooks made with kube-rs send.
fn bytes_of(value: &Value) -> Result<Vec<u8>, String> {
    match value {
        Value::Null => Ok(Vec::new()),
        Value::String(text) => base64::engine::general_purpose::STANDARD.decode(text.replace(['\r', '\n'], "")).map_err(|e| e.to_string()),
        other => {
            let bytes = other.as_array().and_then(|list| list.iter().map(|byte| u8::try_from(byte.as_u64()?).ok()).collect());
            bytes.ok_or_else(|| "it is neither a text nor a list of bytes".to_owned())
        }
    }
}

fn check_patch(patch: &[u8], kind: Option<&str>, may_change: bool) -> Result<(), String> {
    let why = match (patch.is_empty(), kind) {
        (true, None) => return Ok(()),
        (false, _) if !may_change => "validating webhook may not return response.patch",
        (true, Some(_)) if !may_change => "validating webhook may not return response.patchType",
        (false, None) => "webhook returned response.patch but not response.patchType",
        (true, Some(_)) => "webhook returned response.patchType but not response.patch",
        (false, Some("JSONPatch")) => return Ok(()),
        (false, Some(other)) => return Err(format!("webhook returned invalid response.patchType of {other:?}")),
    };
    Err(why.to_owned())
}

/// What the caller hears of a webhook's no (ToStatusErr in apiserver/pkg/admission/plugin/webhook/errors).
pub fn denial(name: &str, status: Option<Status>) -> StatusError {
    let mut status = status.unwrap_or_default();
    status.code = status.code.filter(|code| *code >= 400).or(Some(400));
    if !matches!(status.status.as_deref(), Some(text) if !text.is_empty() && text != "Success") {
        status.status = Some("Failure".into());
    }
    let given = [&status.message, &status.reason].into_iter().flatten().find(|text| !text.is_empty());
    let tail = given.map_or_else(|| " without explanation".to_owned(), |text| format!(": {text}"));
    status.message = Some(format!("admission webhook {name:?} denied the request{tail}"));
    StatusError(Box::new(status))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(response: Value, may_change: bool, expected: &str) {
        let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
        let found = answer(review.to_string().as_bytes(), "v1", "u", may_change);
        assert_eq!(found.map(|answer| format!("{:?}", answer.is_allowed)).unwrap_or_else(|error| error), expected, "{review}");
    }

    #[test]
    fn answers_are_checked() {
        check(json!({"uid": "u", "allowed": true}), true, "true");
        check(json!({"uid": "u"}), true, "false");
        check(json!({"uid": "x", "allowed": true}), true, r#"expected response.uid="u", got "x""#);
        check(json!({"uid": "u", "allowed": "true"}), true, "response.allowed is neither true nor false");
        check(Value::Null, true, "webhook response was absent");
        check(json!({"uid": "u", "patch": "W10="}), true, "webhook returned response.patch but not response.patchType");
        check(json!({"uid": "u", "patchType": "JSONPatch"}), true, "webhook returned response.patchType but not response.patch");
        check(json!({"uid": "u", "patch": "W10=", "patchType": "Own"}), true, r#"webhook returned invalid response.patchType of "Own""#);
        check(json!({"uid": "u", "patch": "W10=", "patchType": "JSONPatch"}), false, "validating webhook may not return response.patch");
        assert!(answer(b"nonsense", "v1", "u", true).unwrap_err().contains("json parse error"));
        let other = json!({"apiVersion": "v1", "kind": "Pod", "response": {"uid": "u"}}).to_string();
        let expected = "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got v1, Kind=Pod";
        assert_eq!(answer(other.as_bytes(), "v1", "u", true).unwrap_err(), expected);
        // The old version says neither.
        let old = json!({"response": {"allowed": true, "patch": "W10="}}).to_string();
        assert!(answer(old.as_bytes(), "v1beta1", "u", true).unwrap().is_allowed);
    }

    #[test]
    fn denials() {
        let check = |status: Value, code: u16, expected: &str| {
            let error = denial("a.b.c", serde_json::from_value(status).unwrap());
            assert_eq!((error.code(), error.message()), (code, expected));
        };
        check(Value::Null, 400, r#"admission webhook "a.b.c" denied the request without explanation"#);
        check(json!({"message": "no"}), 400, r#"admission webhook "a.b.c" denied the request: no"#);
        check(json!({"reason": "Forbidden", "code": 403}), 403, r#"admission webhook "a.b.c" denied the request: Forbidden"#);
        check(json!({"message": "no", "code": 200, "status": "Success"}), 400, r#"admission webhook "a.b.c" denied the request: no"#);
    }
}
