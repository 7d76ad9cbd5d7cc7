//! Runs the rules on an object. What an update does not change may stay wrong: rules may have come later than the object.

use api::field::{FieldError, FieldErrorKind, FieldErrors, Path};
use cel::{Error, Value as Cel};
use serde_json::Value;

use super::{OLD_SELF, Rule, Rules, SELF, path};
use crate::expressions::{CALL_LIMIT, REQUEST_BUDGET};

const SPENT: &str = "validation failed due to running out of cost budget, no further validation rules will be run";
/// The longest message that an expression may make.
const LONGEST_MESSAGE: usize = 5 * 1024;

/// Which value before belongs to a value now.
#[derive(Clone, Copy)]
struct Before<'v> {
    /// Its own; `None` when nothing tells which it was.
    old: Option<&'v Value>,
    /// The nearest one around it that has one, now and before.
    around: Option<(&'v Value, &'v Value)>,
}

impl<'v> Before<'v> {
    /// What an inner value has, given its own value before.
    fn inner(self, now: &'v Value, old: Option<&'v Value>) -> Self {
        Self { old, around: self.old.map(|old| (now, old)).or(self.around) }
    }

    /// Whether an update has left it as it was.
    fn is_unchanged(self, now: &Value) -> bool {
        self.old.map_or_else(|| self.around.is_some_and(|(now, old)| now == old), |old| now == old)
    }
}

/// The end: no more rules are run.
struct Stop;

struct Run<'e> {
    errors: &'e mut FieldErrors,
    budget: u64,
    /// Whether what is unchanged may stay wrong.
    ratchets: bool,
}

/// Adds what the rules say of an object. `old`: what it replaces.
pub fn run(rules: &Rules, object: &Value, old: Option<&Value>, errors: &mut FieldErrors) {
    let mut run = Run { errors, budget: REQUEST_BUDGET, ratchets: true };
    // What it stopped for is among the errors.
    let _: Result<(), Stop> = run.value(rules, &Path::default(), object, Before { old, around: None });
}

/// Adds what the rules say of a default: as a value that stays, then as one that is new. Gives what is left of the budget after the dearer of
/// the two, `None` where no more rules are to be run.
pub fn run_on_default(rules: &Rules, path: &Path, default: &Value, budget: u64, errors: &mut FieldErrors) -> Option<u64> {
    let (before, mut left) = (errors.0.len(), budget);
    for old in [Some(default), None] {
        let mut run = Run { errors: &mut *errors, budget, ratchets: false };
        run.value(rules, path, default, Before { old, around: None }).ok()?;
        left = left.min(run.budget);
        if errors.0.len() > before {
            break;
        }
    }
    Some(left)
}

impl Run<'_> {
    fn value<'v>(&mut self, rules: &Rules, path: &Path, value: &'v Value, before: Before<'v>) -> Result<(), Stop> {
        // A rule is on values that are there: whoever allows null asks for it around.
        if value.is_null() {
            return Ok(());
        }
        let old = before.old.filter(|old| !old.is_null());
        for rule in &rules.own {
            self.rule(rules, rule, path, value, Before { old, ..before })?;
        }
        for all in &rules.all_of {
            self.value(all, path, value, before)?;
        }
        match value {
            Value::Object(fields) => {
                for (name, inner) in &rules.fields {
                    let Some(value_now) = fields.get(name) else { continue };
                    let old = old.and_then(|old| old.get(name));
                    self.value(inner, &path.child(name), value_now, before.inner(value, old))?;
                }
                for (name, value_now) in fields.iter().filter(|_| rules.inner.is_some()) {
                    let Some(inner) = &rules.inner else { continue };
                    let old = old.and_then(|old| old.get(name));
                    self.value(inner, &path.key(name), value_now, before.inner(value, old))?;
                }
            }
            Value::Array(items) => {
                let Some(inner) = &rules.inner else { return Ok(()) };
                let had = old.and_then(Value::as_array).filter(|_| !rules.keys.is_empty());
                for (index, item) in items.iter().enumerate() {
                    let is_same = |other: &&Value| rules.keys.iter().all(|key| other.get(key) == item.get(key));
                    let old = had.and_then(|had| had.iter().find(is_same));
                    self.value(inner, &path.index(index), item, before.inner(value, old))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn rule(&mut self, rules: &Rules, rule: &Rule, path: &Path, value: &Value, before: Before<'_>) -> Result<(), Stop> {
        let (shown, name) = (rules.shown.as_str(), &rule.name);
        if self.budget == 0 {
            self.errors.invalid(path, shown, SPENT);
            return Err(Stop);
        }
        let is_transition = rule.program.reads(OLD_SELF);
        if is_transition && before.old.is_none() && !rule.optional_old {
            return Ok(());
        }
        let old = before.old.map(|old| Cel::of(old, &rules.ty));
        let old = if rule.optional_old { old.map_or(Cel::Optional(None), Cel::some) } else { old.unwrap_or(Cel::Null) };
        let mut variables = [Cel::Null, Cel::Null];
        variables[SELF] = Cel::of(value, &rules.ty);
        variables[OLD_SELF] = old;
        let outcome = rule.program.run(&variables, CALL_LIMIT);
        if outcome.cost > self.budget {
            self.errors.invalid(path, shown, SPENT);
            return Err(Stop);
        }
        self.budget -= outcome.cost;
        let refused = match outcome.value {
            Ok(Cel::Bool(true)) => return Ok(()),
            Ok(_) => true,
            Err(Error::OverBudget) => {
                let detail = format!(
                    "'{}': no further validation rules will be run due to call cost exceeds limit for rule: {name}",
                    Error::OverBudget
                );
                self.errors.invalid(path, shown, &detail);
                return Err(Stop);
            }
            Err(error) => {
                let error = error.to_string();
                let detail = match error.starts_with("no such overload") {
                    true => format!(
                        "'{error}': call arguments did not match a supported operator, function or macro signature for rule: {name}"
                    ),
                    false => format!("{error} evaluating rule: {name}"),
                };
                self.errors.invalid(path, shown, &detail);
                false
            }
        };
        if refused && (is_transition || !self.ratchets || !before.is_unchanged(value)) {
            let detail = self.message(rule, &variables).unwrap_or_else(|| rule.text.clone());
            let path = rule.path.as_ref().map_or_else(|| path.clone(), |steps| path::below(path, steps));
            let is_shown = !matches!(shown, "object" | "array");
            match rule.reason.as_deref() {
                Some("FieldValueForbidden") => self.errors.forbidden(&path, &detail),
                Some("FieldValueRequired") => self.errors.required(&path, &detail),
                Some("FieldValueDuplicate") if is_shown => self.errors.duplicate(&path, value),
                Some("FieldValueDuplicate") => self.bare(FieldErrorKind::Duplicate, path, "Duplicate value".to_owned()),
                _ if is_shown => self.errors.invalid(&path, value, &detail),
                _ => self.bare(FieldErrorKind::Invalid, path, format!("Invalid value: {detail}")),
            }
        }
        Ok(())
    }

    /// An error that does not show its value.
    fn bare(&mut self, kind: FieldErrorKind, path: Path, message: String) {
        self.errors.0.push(FieldError { kind, path, message });
    }

    /// What the message's expression gives, if that can be used: one line that says something.
    fn message<'v>(&mut self, rule: &'v Rule, variables: &[Cel<'v>; 2]) -> Option<String> {
        let outcome = rule.message.as_ref()?.run(variables, CALL_LIMIT.min(self.budget));
        self.budget = self.budget.saturating_sub(outcome.cost);
        let value = outcome.value.ok()?;
        let text = value.as_str()?.trim();
        (!text.is_empty() && text.len() <= LONGEST_MESSAGE && !text.contains('\n')).then(|| text.to_owned())
    }
}
