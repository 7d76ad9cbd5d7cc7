//! The simple JSON paths of CustomResourceDefinitions: `.spec.replicas`, `.status.conditions[?(@.type=="Ready")].status`.

use std::cmp::Ordering;

use serde_json::Value;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Field(String),
    /// Counted from the end where it is negative.
    Index(i64),
    /// `[-1:]`, `[0:2]`: from the first up to the last, which does not count.
    Slice(Option<i64>, Option<i64>),
    /// `[*]`, `.*`
    All,
    /// `..`: the value and all that is inside of it.
    Below,
    /// The items whose value at the steps stands to this one in one of these ways.
    Where(Vec<Step>, &'static [Ordering], Value),
    /// The items that have such a value.
    Having(Vec<Step>),
}

/// A path that was understood.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonPath(Vec<Step>);

impl JsonPath {
    /// `None` for what is no simple path.
    pub fn parse(text: &str) -> Option<Self> {
        steps(text.strip_prefix('$').unwrap_or(text).trim_end()).filter(|steps| !steps.is_empty()).map(Self)
    }

    /// The first value that the path leads to.
    pub fn find<'v>(&self, value: &'v Value) -> Option<&'v Value> {
        find(&self.0, value)
    }

    /// `/spec/replicas`; `None` where the path goes through lists.
    pub fn pointer(&self) -> Option<String> {
        let names = self.0.iter().map(|step| match step {
            Step::Field(name) => Some(format!("/{}", name.replace('~', "~0").replace('/', "~1"))),
            _ => None,
        });
        names.collect()
    }
}

fn steps(mut rest: &str) -> Option<Vec<Step>> {
    let mut steps = Vec::new();
    while !rest.is_empty() {
        if let Some(inner) = rest.strip_prefix('[') {
            let end = closing(inner)?;
            steps.push(bracket(&inner[..end])?);
            rest = &inner[end + 1..];
        } else if rest.starts_with("..") && !steps.contains(&Step::Below) {
            // Once only: each one more would search the object again for every value in it.
            steps.push(Step::Below);
            rest = &rest[1..];
        } else {
            let (name, after) = field(rest.strip_prefix('.').unwrap_or(rest));
            if name.is_empty() {
                return None;
            }
            steps.push(if name == "*" { Step::All } else { Step::Field(name) });
            rest = after;
        }
    }
    Some(steps)
}

/// A field's name up to the next step; `\.` is a dot of the name.
fn field(text: &str) -> (String, &str) {
    let mut name = String::new();
    let mut letters = text.char_indices();
    while let Some((at, letter)) = letters.next() {
        match letter {
            '.' | '[' => return (name, &text[at..]),
            '\\' => name.extend(letters.next().map(|(_, escaped)| escaped)),
            _ => name.push(letter),
        }
    }
    (name, "")
}

/// Where the bracket closes that is open at the start; brackets in quotes do not count.
fn closing(text: &str) -> Option<usize> {
    let (mut quote, mut depth) = (None, 0);
    text.char_indices().find_map(|(at, letter)| {
        match (quote, letter) {
            (None, ']') if depth == 0 => return Some(at),
            (None, ']') => depth -= 1,
            (None, '[') => depth += 1,
            (None, '"' | '\'') => quote = Some(letter),
            (Some(open), _) if open == letter => quote = None,
            _ => {}
        }
        None
    })
}

const SIGNS: &[(&str, &[Ordering])] = &[
    ("==", &[Ordering::Equal]),
    ("!=", &[Ordering::Less, Ordering::Greater]),
    ("<=", &[Ordering::Less, Ordering::Equal]),
    (">=", &[Ordering::Greater, Ordering::Equal]),
    ("<", &[Ordering::Less]),
    (">", &[Ordering::Greater]),
];

fn bracket(inner: &str) -> Option<Step> {
    if matches!(inner, "*" | "") {
        return Some(Step::All);
    }
    if let Some(name) = quoted(inner) {
        return Some(Step::Field(name.replace("\\.", ".")));
    }
    let Some(filter) = inner.strip_prefix("?(").and_then(|rest| rest.strip_suffix(')')) else { return place(inner) };
    // Filters in filters would have no end.
    let within = |path: &str| steps(path.trim().strip_prefix('@').filter(|path| !path.contains("?("))?);
    let Some(at) = filter.find(['=', '!', '<', '>']) else { return within(filter).map(Step::Having) };
    let (sign, orders) = SIGNS.iter().find(|(sign, _)| filter[at..].starts_with(sign))?;
    let wanted = filter[at + sign.len()..].trim();
    let wanted = quoted(wanted).map_or_else(|| serde_json::from_str(wanted).unwrap_or_else(|_| wanted.into()), Value::from);
    Some(Step::Where(within(&filter[..at])?, orders, wanted))
}

fn place(inner: &str) -> Option<Step> {
    // Of `[0,1]` only the first is shown.
    let inner = inner.split(',').next()?;
    let Some((from, to)) = inner.split_once(':') else { return inner.trim().parse().ok().map(Step::Index) };
    let bound = |text: &str| if text.trim().is_empty() { Some(None) } else { text.trim().parse().ok().map(Some) };
    Some(Step::Slice(bound(from)?, bound(to)?))
}

/// Where a number counts from the end that is negative.
fn index(number: i64, length: usize) -> usize {
    let from_end = || length.saturating_sub(usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX));
    usize::try_from(number).unwrap_or_else(|_| from_end())
}

fn quoted(text: &str) -> Option<&str> {
    ['"', '\''].iter().find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote))
}

fn find<'v>(steps: &[Step], value: &'v Value) -> Option<&'v Value> {
    let Some((step, rest)) = steps.split_first() else { return Some(value) };
    match step {
        Step::Field(name) => find(rest, value.get(name)?),
        Step::Index(number) => {
            let items = value.as_array().filter(|items| *number >= 0 || number.unsigned_abs() <= items.len() as u64)?;
            find(rest, items.get(index(*number, items.len()))?)
        }
        Step::Slice(from, to) => {
            let items = value.as_array()?;
            let at = |bound: Option<i64>, usual: usize| bound.map_or(usual, |number| index(number, items.len())).min(items.len());
            items.get(at(*from, 0)..at(*to, items.len()))?.iter().find_map(|item| find(rest, item))
        }
        Step::Having(at) => value.as_array()?.iter().filter(|item| find(at, item).is_some()).find_map(|item| find(rest, item)),
        Step::All => first_inside(rest, value),
        Step::Below => find(rest, value).or_else(|| first_inside(steps, value)),
        Step::Where(at, orders, wanted) => {
            let fits = |item: &&Value| find(at, item).and_then(|found| order(found, wanted)).is_some_and(|order| orders.contains(&order));
            value.as_array()?.iter().filter(fits).find_map(|item| find(rest, item))
        }
    }
}

fn first_inside<'v>(steps: &[Step], value: &'v Value) -> Option<&'v Value> {
    match value {
        Value::Object(fields) => fields.values().find_map(|inner| find(steps, inner)),
        other => other.as_array()?.iter().find_map(|inner| find(steps, inner)),
    }
}

fn order(a: &Value, b: &Value) -> Option<Ordering> {
    match (a, b) {
        (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
        (Value::Bool(a), Value::Bool(b)) => Some(a.cmp(b)),
        _ => a.as_f64()?.partial_cmp(&b.as_f64()?),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn paths() {
        let object = json!({
            "metadata": {"labels": {"a.b/c": "x"}},
            "status": {"conditions": [{"type": "Synced", "status": "False"}, {"type": "Ready", "status": "True"}], "n": 3, "l": [1, 5]},
        });
        let check = |path: &str, expected: Value| {
            let found = JsonPath::parse(path).and_then(|path| path.find(&object).cloned()).unwrap_or(Value::Null);
            assert_eq!(found, expected, "{path}");
        };
        check(".status.n", json!(3));
        check("status.n", json!(3));
        check(r#".status.conditions[?(@.type=="Ready")].status"#, json!("True"));
        check(".status.conditions[?(@.type == 'Ready')].status", json!("True"));
        check(".status.conditions[?(@.type=='No')].status", Value::Null);
        check(".status.conditions[0].type", json!("Synced"));
        check(".status.conditions[*].type", json!("Synced"));
        check(".status.conditions[-1:].type", json!("Ready"));
        check(".status.conditions[-1].type", json!("Ready"));
        check(".status.conditions[-3].type", Value::Null);
        check(".status.conditions[1:2].type", json!("Ready"));
        check(".status.conditions[2:].type", Value::Null);
        check(".status.conditions[?(@.type!='Synced')].type", json!("Ready"));
        check(".status.conditions[?(@.reason)].type", Value::Null);
        check(r".metadata.labels.a\.b/c", json!("x"));
        check(".metadata.labels['a.b/c']", json!("x"));
        check(r".metadata.labels['a\.b/c']", json!("x"));
        check(".metadata.labels.*", json!("x"));
        check(".status..type", json!("Synced"));
        check(".status.conditions[].type", json!("Synced"));
        check(".status.l[?(@>1)]", json!(5));
        check(".status.l[1,0]", json!(5));
        check(".spec.none", Value::Null);
        check(".status[", Value::Null);
        check("..", Value::Null);
        check("", Value::Null);
        assert_eq!(JsonPath::parse(".spec.a/b").and_then(|path| path.pointer()).as_deref(), Some("/spec/a~1b"));
    }
}
