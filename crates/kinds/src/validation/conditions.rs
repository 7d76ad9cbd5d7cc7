//! Rules on conditions in the form that kinds share (apimachinery/pkg/apis/meta/v1/validation).

use api::meta::v1::Condition;
use api::{FieldErrors, Path, names};

use super::{each, one_of_present};

const MAX_REASON: usize = 1024;
const MAX_MESSAGE: usize = 32 * 1024;

pub fn conditions(errors: &mut FieldErrors, path: &Path, conditions: &[Condition]) {
    for (index, condition) in conditions.iter().enumerate() {
        let path = path.index(index);
        if conditions[..index].iter().any(|other| other.type_ == condition.type_) {
            errors.duplicate(&path.child("type"), &condition.type_);
        }
        each(errors, &path.child("type"), &condition.type_, names::qualified_name(&condition.type_));
        one_of_present(errors, &path.child("status"), Some(&condition.status), &["False", "True", "Unknown"]);
        if let Some(generation) = condition.observed_generation.filter(|generation| *generation < 0) {
            errors.invalid(&path.child("observedGeneration"), generation, "must be greater than or equal to zero");
        }
        if condition.last_transition_time.0 == codec::go_zero() {
            errors.required(&path.child("lastTransitionTime"), "");
        }
        reason(errors, &path.child("reason"), &condition.reason);
        if condition.message.len() > MAX_MESSAGE {
            errors.too_long(&path.child("message"), MAX_MESSAGE);
        }
    }
}

fn reason(errors: &mut FieldErrors, path: &Path, reason: &str) {
    if reason.is_empty() {
        return errors.required(path, "");
    }
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let bytes = reason.as_bytes();
    let is_right = bytes.first().is_some_and(u8::is_ascii_alphabetic)
        && bytes.last().is_some_and(|last| fits(*last))
        && bytes.iter().all(|byte| fits(*byte) || matches!(byte, b',' | b':'));
    if !is_right {
        let rule = "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric \
                    characters or '_,:', and must end with an alphanumeric character or '_'";
        let examples = ["my_name", "MY_NAME", "MyName", "ReasonA,ReasonB", "ReasonA:ReasonB"];
        errors.invalid(path, reason, &names::regex_error(rule, "[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?", &examples));
    }
    if reason.len() > MAX_REASON {
        errors.too_long(path, MAX_REASON);
    }
}
