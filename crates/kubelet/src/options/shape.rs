//! How settings are written: on a command line in Go's notations (spf13/pflag), in the configuration file as JSON.

use serde_json::{Map, Value, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Switch,
    /// Between these two.
    Number(i64, i64),
    /// The same, where the file's 0 stands for the default.
    Count(i64, i64),
    Text,
    /// `1h30m`; the file's `0s` stands for the default.
    Time,
    /// `a,b`
    List,
    /// `a=1,b=2`, with this sign between name and value.
    Pairs(char),
    /// `A=true,B=false`
    Switches,
    /// `key=value:effect`
    Taints,
    /// `0:memory=1Gi,hugepages-2Mi=4Mi;1:memory=1Gi`
    Reservations,
    /// `name:value`, where a name may come again.
    Headers,
    /// Whatever the file has.
    Other,
}

/// What the shape's values are called in messages.
fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

impl Shape {
    /// As a command line has it.
    pub fn parse(self, text: &str) -> Result<Value, String> {
        let entries = || text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        match self {
            Self::Switch => {
                api::features::boolean(text).map(Value::Bool).ok_or_else(|| format!("strconv.ParseBool: parsing {text:?}: invalid syntax"))
            }
            Self::Number(..) | Self::Count(..) => {
                let number = text.trim().parse::<i64>().map_err(|_| format!("strconv.ParseInt: parsing {text:?}: invalid syntax"))?;
                self.take(json!(number))
            }
            Self::Text | Self::Other => Ok(text.into()),
            Self::Time => time(text).map(Value::String),
            Self::List => Ok(entries().collect()),
            Self::Pairs(sign) => {
                let pair = |entry: &str| {
                    let (name, value) = entry.split_once(sign).ok_or_else(|| format!("{entry:?} must have the form name{sign}value"))?;
                    Ok((name.trim().to_owned(), value.trim().into()))
                };
                entries().map(pair).collect::<Result<Map<_, _>, String>>().map(Value::Object)
            }
            Self::Switches => {
                let pair = |entry: &str| {
                    let (name, value) = entry.split_once('=').ok_or_else(|| format!("missing bool value for {entry}"))?;
                    Ok((name.trim().to_owned(), Self::Switch.parse(value.trim())?))
                };
                entries().map(pair).collect::<Result<Map<_, _>, String>>().map(Value::Object)
            }
            Self::Taints => entries().map(taint).collect(),
            Self::Reservations => text.split(';').filter(|entry| !entry.trim().is_empty()).map(reservation).collect(),
            Self::Headers => {
                let mut headers = Map::new();
                for entry in entries() {
                    let (name, value) = entry.split_once(':').ok_or_else(|| format!("malformed pair, expect string:string: {entry:?}"))?;
                    let values = headers.entry(name.trim()).or_insert_with(|| json!([]));
                    values.as_array_mut().into_iter().for_each(|values| values.push(value.trim().into()));
                }
                Ok(Value::Object(headers))
            }
        }
    }

    /// As the file has it, in the one form that it is compared and shown in.
    pub fn take(self, value: Value) -> Result<Value, String> {
        let wrong = |wanted: &str, value: &Value| Err(format!("cannot unmarshal {} into a field of type {wanted}", kind(value)));
        let is_text = |value: &Value| value.is_string();
        match (self, &value) {
            (_, Value::Null)
            | (Self::Other | Self::Taints | Self::Reservations, _)
            | (Self::Switch, Value::Bool(_))
            | (Self::Text, Value::String(_)) => Ok(value),
            (Self::Number(least, most) | Self::Count(least, most), Value::Number(number)) => match number.as_i64() {
                Some(number) if (least..=most).contains(&number) => Ok(value),
                _ => Err(format!("{number} must be a whole number between {least} and {most}")),
            },
            (Self::Time, Value::String(text)) => time(text).map(Value::String),
            (Self::List, Value::Array(list)) if list.iter().all(is_text) => Ok(value),
            (Self::Pairs(_), Value::Object(map)) if map.values().all(is_text) => Ok(value),
            (Self::Switches, Value::Object(map)) if map.values().all(Value::is_boolean) => Ok(value),
            (Self::Headers, Value::Object(map)) if map.values().all(|list| Self::List.take(list.clone()).is_ok()) => Ok(value),
            (Self::Switch, _) => wrong("bool", &value),
            (Self::Number(..) | Self::Count(..), _) => wrong("int", &value),
            (Self::Text, _) => wrong("string", &value),
            (Self::Time, _) => wrong("duration", &value),
            (Self::List, _) => wrong("[]string", &value),
            (Self::Pairs(_), _) => wrong("map[string]string", &value),
            (Self::Switches, _) => wrong("map[string]bool", &value),
            (Self::Headers, _) => wrong("map[string][]string", &value),
        }
    }

    /// What stands for a setting that has no value.
    pub fn nothing(self) -> Value {
        match self {
            Self::Text => "".into(),
            Self::List | Self::Taints | Self::Reservations => json!([]),
            Self::Pairs(_) | Self::Switches | Self::Headers => json!({}),
            Self::Switch | Self::Number(..) | Self::Count(..) | Self::Time | Self::Other => Value::Null,
        }
    }

    /// Whether the file leaves the decision to the default (pkg/kubelet/apis/config/v1beta1/defaults.go).
    pub fn is_unset(self, value: &Value) -> bool {
        match self {
            Self::Text | Self::Time => matches!(value.as_str(), None | Some("" | "0s")),
            Self::Count(..) => matches!(value.as_i64(), None | Some(0)),
            _ => value.is_null(),
        }
    }

    /// A flag that is given again adds to what was there, where there can be several.
    pub fn join(self, mut first: Value, next: Value) -> Value {
        match (&mut first, next) {
            (Value::Array(list), Value::Array(more)) => list.extend(more),
            (Value::Object(map), Value::Object(more)) if self == Self::Headers => {
                for (name, values) in more {
                    let joined = Self::List.join(map.remove(&name).unwrap_or_else(|| json!([])), values);
                    map.insert(name, joined);
                }
            }
            (Value::Object(map), Value::Object(more)) => map.extend(more),
            (_, next) => return next,
        }
        first
    }
}

/// Some settings take a negative time for "never".
fn time(text: &str) -> Result<String, String> {
    let (sign, length) = text.strip_prefix('-').map_or(("", text), |length| ("-", length));
    Ok(format!("{sign}{}", base::duration::format(base::duration::parse(length)?)))
}

fn reservation(text: &str) -> Result<Value, String> {
    let (node, limits) = text.split_once(':').ok_or_else(|| format!("{text:?} must have the form numaNodeID:type=quantity"))?;
    Ok(json!({"numaNode": Shape::Number(0, i32::MAX.into()).parse(node)?, "limits": Shape::Pairs('=').parse(limits)?}))
}

fn taint(text: &str) -> Result<Value, String> {
    let bad = || format!("invalid taint spec: {text:?}");
    let (pair, effect) = text.rsplit_once(':').ok_or_else(bad)?;
    if !matches!(effect, "NoSchedule" | "PreferNoSchedule" | "NoExecute") {
        return Err(bad());
    }
    Ok(match pair.split_once('=') {
        Some((key, value)) => json!({"key": key, "value": value, "effect": effect}),
        None => json!({"key": pair, "effect": effect}),
    })
}

/// Zeros and empty ones, however deep: what kubeadm writes for defaults.
pub fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_on) => !is_on,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => matches!(text.as_str(), "" | "0" | "0s"),
        Value::Array(list) => list.iter().all(is_zero),
        Value::Object(fields) => fields.values().all(is_zero),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines() {
        let check = |shape: Shape, text: &str, expected: Value| assert_eq!(shape.parse(text), Ok(expected), "{text}");
        check(Shape::Switch, "T", json!(true));
        check(Shape::Number(0, 9), "7", json!(7));
        check(Shape::Time, "90s", json!("1m30s"));
        check(Shape::Time, "-1s", json!("-1s"));
        check(Shape::List, "a, b,", json!(["a", "b"]));
        check(
            Shape::Pairs('<'),
            "memory.available<1Gi,nodefs.available<10%",
            json!({"memory.available": "1Gi", "nodefs.available": "10%"}),
        );
        check(
            Shape::Taints,
            "a=b:NoSchedule,c:NoExecute",
            json!([{"key": "a", "value": "b", "effect": "NoSchedule"}, {"key": "c", "effect": "NoExecute"}]),
        );
        check(Shape::Headers, "a:x,b:y:z,a:w", json!({"a": ["x", "w"], "b": ["y:z"]}));
        let refused = [
            (Shape::Switch, "yes"),
            (Shape::Number(0, 9), "10"),
            (Shape::Number(0, 9), "x"),
            (Shape::Time, "5"),
            (Shape::Pairs('='), "cpu"),
            (Shape::Taints, "a=b"),
            (Shape::Taints, "a=b:Never"),
        ];
        for (shape, text) in refused {
            assert!(shape.parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn files() {
        assert_eq!(Shape::Time.take(json!("60s")), Ok(json!("1m0s")));
        assert_eq!(Shape::Count(0, 9).take(json!("1")).unwrap_err(), "cannot unmarshal string into a field of type int");
        assert!(Shape::Pairs('=').take(json!({"cpu": 1})).is_err() && Shape::Number(0, 9).take(json!(1.5)).is_err());
        assert!(Shape::Time.is_unset(&json!("0s")) && Shape::Count(0, 9).is_unset(&json!(0)) && !Shape::Number(0, 9).is_unset(&json!(0)));
        assert!(is_zero(&json!({"options": {"text": {"infoBufferSize": "0"}}, "flushFrequency": 0})));
    }
}
