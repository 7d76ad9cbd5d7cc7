//! The rules of a definition, checked when it is written: they must compile, no object that the schema lets in may make them too expensive,
//! and the schema's defaults must keep them.

use api::features::Features;
use api::{FieldErrors, Path};
use cel::{Bounded, Program, Type};
use serde_json::Value;

use super::run::run_on_default;
use super::{OLD_SELF, RULES, Rules, env, has_any, own, part, path as field_path, text, types};
use crate::changes;
use crate::custom::structure::flag;
use crate::expressions::REQUEST_BUDGET;

/// The most that one rule may cost for all values of an object, and all rules of a version together (apis/apiextensions/validation/validation.go).
const RULE_LIMIT: u64 = 10_000_000;
const TOTAL_LIMIT: u64 = 100_000_000;
const REASONS: &[&str] = &["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

struct Check<'e, 's> {
    errors: &'e mut FieldErrors,
    features: &'e Features,
    total: u64,
    /// Rules with more than a hundredth of all that is allowed.
    dear: Vec<(u64, Path)>,
    /// Schemas with a default that rules are about.
    defaults: Vec<(Path, &'s Value, Bounded)>,
}

/// Where a schema stands among the others.
#[derive(Clone)]
struct SchemaPosition {
    path: Path,
    /// How many such values an object can have; `None`: no list or map around them says so.
    count: Option<u64>,
    /// The list whose items cannot be told apart, which therefore have no value before.
    lost_in: Option<Path>,
    /// Below `additionalProperties`, where upstream tries no default.
    is_in_map: bool,
}

/// `path` is that of the schema.
pub fn check(errors: &mut FieldErrors, path: &Path, schema: &Value, features: &Features) {
    if !has_any(schema) {
        return;
    }
    let before = errors.0.len();
    texts(errors, path, schema);
    // What compiles is only known of a schema that is right itself.
    let Some(declared) = types::of(schema, true).filter(|_| errors.0.len() == before) else { return };
    let mut check = Check { errors, features, total: 0, dear: Vec::new(), defaults: Vec::new() };
    check.schema(&SchemaPosition { path: path.clone(), count: Some(1), lost_in: None, is_in_map: false }, schema, &declared.value);
    if check.total > TOTAL_LIMIT {
        check.dear.sort_by(|(a, _), (b, _)| b.cmp(a));
        for (_, path) in check.dear.iter().take(4) {
            let detail = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
            check.errors.forbidden(path, detail);
        }
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        check.errors.forbidden(path, &too_dear(what, check.total, TOTAL_LIMIT));
    }
    if check.errors.0.len() == before {
        check.try_defaults();
    }
}

fn too_dear(what: &str, cost: u64, limit: u64) -> String {
    let factor = cost as f64 / limit as f64;
    let factor = match factor {
        factor if factor > 100.0 => "more than 100x".to_owned(),
        factor if factor < 1.5 => format!("{factor:.6}x"),
        factor => format!("{factor:.1}x"),
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, \
         maps, and strings are declared)"
    )
}

/// Each schema inside of this one that may have rules: its path, how many of it there are for each of this one, and the schema.
fn inner<'s>(path: &Path, schema: &'s Value) -> Vec<(Path, Option<&'s str>, &'s Value)> {
    let mut found = Vec::new();
    for name in ["items", "additionalProperties"] {
        found.extend(schema.get(name).filter(|inner| inner.is_object()).map(|inner| (path.child(name), None, inner)));
    }
    for (name, field) in schema.get("properties").and_then(Value::as_object).into_iter().flatten() {
        found.push((path.child("properties").key(name), Some(name.as_str()), field));
    }
    found
}

fn all_of<'s>(path: &Path, schema: &'s Value) -> Vec<(Path, &'s Value)> {
    let list = schema.get("allOf").and_then(Value::as_array).into_iter().flatten().enumerate();
    list.map(|(index, inner)| (path.child("allOf").index(index), inner)).collect()
}

/// What can be said without compiling.
fn texts(errors: &mut FieldErrors, path: &Path, schema: &Value) {
    for (index, rule) in own(schema).enumerate() {
        let path = path.child(RULES).index(index);
        let (source, message) = (text(rule, "rule").trim(), text(rule, "message"));
        let breaks = |text: &str| text.trim().contains(['\n', '\r']);
        if source.is_empty() {
            errors.required(&path.child("rule"), "rule is not specified");
        } else if !message.is_empty() && message.trim().is_empty() {
            errors.invalid(&path.child("message"), message, "must be non-empty if specified");
        } else if breaks(message) {
            errors.invalid(&path.child("message"), message, "must not contain line breaks");
        } else if breaks(source) && message.trim().is_empty() {
            errors.required(&path.child("message"), "message must be specified if rule contains line breaks");
        }
        let expression = text(rule, "messageExpression");
        if !expression.is_empty() && expression.trim().is_empty() {
            errors.required(&path.child("messageExpression"), "messageExpression must be non-empty if specified");
        }
        if let Some(reason) = rule.get("reason").and_then(Value::as_str).filter(|reason| !REASONS.contains(reason)) {
            errors.not_supported(&path.child("reason"), reason, REASONS);
        }
        let below = text(rule, "fieldPath");
        if let Err(cause) = field_path::parse(below).and_then(|steps| field_path::resolve(&steps, schema)) {
            errors.invalid(&path.child("fieldPath"), below, &format!("must be a valid path: {cause}"));
        }
    }
    for (path, _, schema) in inner(path, schema) {
        texts(errors, &path, schema);
    }
    for (path, schema) in all_of(path, schema) {
        texts(errors, &path, schema);
    }
}

impl<'s> Check<'_, 's> {
    /// All of them together have the budget of one object.
    fn try_defaults(&mut self) {
        let mut budget = REQUEST_BUDGET;
        for (path, schema, value) in &self.defaults {
            let Some(rules) = Rules::of(schema, value) else { continue };
            let Some(left) = run_on_default(&rules, path, &schema["default"], budget, self.errors) else { return };
            budget = left;
        }
    }

    fn schema(&mut self, place: &SchemaPosition, schema: &'s Value, value: &Bounded) {
        if !has_any(schema) {
            return;
        }
        if !place.is_in_map && schema.get("default").is_some() {
            self.defaults.push((place.path.child("default"), schema, value.clone()));
        }
        for (index, rule) in own(schema).enumerate() {
            self.rule(place, &place.path.child(RULES).index(index), schema, rule, value);
        }
        for (path, schema) in all_of(&place.path, schema) {
            self.schema(&SchemaPosition { path, ..place.clone() }, schema, value);
        }
        for (path, name, schema_inside) in inner(&place.path, schema) {
            let declared =
                || types::of(schema_inside, flag(schema_inside, "x-kubernetes-embedded-resource")).map(|declared| declared.value);
            let Some(value) = part(&value.ty, name).or_else(declared) else { continue };
            let limit = if schema.get("type").and_then(Value::as_str) == Some("array") { "maxItems" } else { "maxProperties" };
            let times = match name {
                Some(_) => Some(1),
                None => schema.get(limit).and_then(Value::as_u64),
            };
            let is_lost = limit == "maxItems" && schema.get("x-kubernetes-list-type").and_then(Value::as_str) != Some("map");
            let inside = SchemaPosition {
                count: place.count.zip(times).map(|(count, times)| count.saturating_mul(times)),
                lost_in: place.lost_in.clone().or_else(|| is_lost.then(|| place.path.clone())),
                is_in_map: place.is_in_map || (name.is_none() && limit == "maxProperties"),
                path,
            };
            self.schema(&inside, schema_inside, &value);
        }
    }

    fn rule(&mut self, place: &SchemaPosition, path: &Path, schema: &Value, rule: &Value, value: &Bounded) {
        let bounded = if self.features.includes(changes::CEL_NAME_LENGTH) { with_bounded_names(value) } else { None };
        let env = crate::expressions::for_new(env(bounded.as_ref().unwrap_or(value), rule), self.features);
        let count = place.count.unwrap_or_else(|| types::most(types::of(schema, false).map_or(1, |declared| declared.least)));
        match env.compile(text(rule, "rule")) {
            Err(error) => self.errors.invalid(&path.child("rule"), rule, &format!("compilation failed: {error}")),
            Ok(program) if !matches!(program.ty(), Type::Bool) => {
                self.errors.invalid(&path.child("rule"), rule, "cel expression must evaluate to a bool");
            }
            Ok(program) => {
                self.pay(&path.child("rule"), "estimated rule cost", &program, count);
                self.transition(place, path, rule, program.reads(OLD_SELF));
            }
        }
        let message = text(rule, "messageExpression");
        if message.is_empty() {
            return;
        }
        let path = path.child("messageExpression");
        match env.compile(message) {
            Err(error) => self.errors.invalid(&path, rule, &format!("messageExpression compilation failed: {error}")),
            Ok(program) if !matches!(program.ty(), Type::String) => {
                self.errors.invalid(&path, rule, "messageExpression must evaluate to a string");
            }
            Ok(program) => self.pay(&path, "estimated messageExpression cost", &program, 1),
        }
    }

    fn transition(&mut self, place: &SchemaPosition, path: &Path, rule: &Value, reads_old: bool) {
        if let Some(list) = place.lost_in.as_ref().filter(|_| reads_old) {
            let detail = format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {list}");
            self.errors.invalid(&path.child("rule"), text(rule, "rule"), &detail);
        }
        if let Some(Value::Bool(value)) = rule.get("optionalOldSelf").filter(|_| !reads_old) {
            self.errors.invalid(&path.child("optionalOldSelf"), *value, "may not be set if oldSelf is not used in rule");
        }
    }

    fn pay(&mut self, path: &Path, what: &str, program: &Program, count: u64) {
        let cost = program.estimate().saturating_mul(count);
        if cost > RULE_LIMIT {
            self.errors.forbidden(path, &too_dear(what, cost, RULE_LIMIT));
        }
        self.total = self.total.saturating_add(cost);
        if cost >= TOTAL_LIMIT / 100 {
            self.dear.push((cost, path.clone()));
        }
    }
}

/// The type of a resource whose name and generateName have at most 253 characters; `None` for other types.
fn with_bounded_names(value: &Bounded) -> Option<Bounded> {
    let fields_of = |ty: &Type| if let Type::Object(object) = ty { Some(object.fields.clone()) } else { None };
    let mut fields = fields_of(&value.ty).filter(|fields| fields.contains_key("apiVersion") && fields.contains_key("kind"))?;
    let metadata = &mut fields.get_mut("metadata")?.value.ty;
    let mut names = fields_of(metadata)?;
    for name in ["name", "generateName"] {
        let size = &mut names.get_mut(name)?.value.max;
        *size = (*size).min(253);
    }
    *metadata = Type::of_schema(names);
    Some(Bounded { ty: Type::of_schema(fields), max: value.max })
}
