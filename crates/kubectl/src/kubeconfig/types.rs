//! What the fields of a kubeconfig can hold. Go's client refuses a file that has something else in them, and so whoever changes a file that was read can rely
//! on them.

use serde_json::Value;

use super::Section;
use crate::parse;

pub enum Type {
    Text,
    /// In base64.
    Bytes,
    Switch,
    /// Go's name of it, and its fields by name.
    Struct(&'static str, Fields),
    List(&'static Type),
    /// Under names of people's own choice.
    Map(&'static Type),
}

pub type Fields = &'static [(&'static str, Type)];

use Type::{Bytes, List, Map, Struct, Switch, Text};

const TEXTS: Type = List(&Text);

static CONFIG: Type = Struct(
    "Config",
    &[
        ("clusters", List(&Struct("NamedCluster", &[("cluster", Struct("Cluster", CLUSTER)), ("name", Text)]))),
        ("contexts", List(&Struct("NamedContext", &[("context", Struct("Context", CONTEXT)), ("name", Text)]))),
        ("current-context", Text),
        ("preferences", Struct("Preferences", &[("colors", Switch)])),
        ("users", List(&Struct("NamedAuthInfo", &[("name", Text), ("user", Struct("AuthInfo", USER))]))),
    ],
);

const CLUSTER: Fields = &[
    ("certificate-authority", Text),
    ("certificate-authority-data", Bytes),
    ("disable-compression", Switch),
    ("insecure-skip-tls-verify", Switch),
    ("proxy-url", Text),
    ("server", Text),
    ("tls-server-name", Text),
];

const CONTEXT: Fields = &[("cluster", Text), ("namespace", Text), ("user", Text)];

const USER: Fields = &[
    ("as", Text),
    ("as-groups", TEXTS),
    ("as-uid", Text),
    ("as-user-extra", Map(&TEXTS)),
    ("auth-provider", Struct("AuthProviderConfig", &[("config", Map(&Text)), ("name", Text)])),
    ("client-certificate", Text),
    ("client-certificate-data", Bytes),
    ("client-key", Text),
    ("client-key-data", Bytes),
    ("exec", EXEC),
    ("password", Text),
    ("token", Text),
    ("tokenFile", Text),
    ("username", Text),
];

const EXEC: Type = Struct(
    "ExecConfig",
    &[
        ("apiVersion", Text),
        ("args", TEXTS),
        ("command", Text),
        ("env", List(&Struct("ExecEnvVar", &[("name", Text), ("value", Text)]))),
        ("installHint", Text),
        ("interactiveMode", Text),
        ("provideClusterInfo", Switch),
    ],
);

/// What the entries of a section may have.
pub fn fields(section: Section) -> Fields {
    match section {
        Section::Clusters => CLUSTER,
        Section::Contexts => CONTEXT,
        Section::Users => USER,
    }
}

impl Type {
    fn in_go(&self) -> String {
        match self {
            Text => "string".into(),
            Bytes => "[]uint8".into(),
            Switch => "bool".into(),
            Struct(name, _) => format!("v1.{name}"),
            List(item) => format!("[]{}", item.in_go()),
            Map(item) => format!("map[string]{}", item.in_go()),
        }
    }

    /// `owner` is the struct that the value stands in, `path` leads to it from the top.
    fn check(&self, value: &Value, owner: &str, path: &str) -> Result<(), String> {
        match (self, value) {
            (_, Value::Null) | (Text | Bytes, Value::String(_)) | (Switch, Value::Bool(_)) => Ok(()),
            (Struct(name, known), Value::Object(fields)) => known.iter().try_for_each(|(field, wanted)| {
                let path = if path.is_empty() { (*field).to_owned() } else { format!("{path}.{field}") };
                fields.get(*field).map_or(Ok(()), |value| wanted.check(value, name, &path))
            }),
            (List(item), Value::Array(items)) => items.iter().try_for_each(|value| item.check(value, owner, path)),
            (Map(item), Value::Object(fields)) => fields.values().try_for_each(|value| item.check(value, owner, path)),
            _ => {
                let (found, wanted) = (parse::kind(value), self.in_go());
                Err(format!("json: cannot unmarshal {found} into Go struct field {owner}.{path} of type {wanted}"))
            }
        }
    }
}

/// In Go's words, what is wrong with the first value that has another type than its field.
pub fn check(config: &Value) -> Result<(), String> {
    if config.is_object() || config.is_null() {
        return CONFIG.check(config, "", "");
    }
    Err(format!(
        "couldn't get version/kind; json parse error: json: cannot unmarshal {} into Go value of type struct {{ APIVersion string \
         \"json:\\\"apiVersion,omitempty\\\"\"; Kind string \"json:\\\"kind,omitempty\\\"\" }}",
        parse::kind(config)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::one;

    #[test]
    fn values_of_other_types_are_refused_in_gos_words() {
        let words = |text: &str| check(&one(text.as_bytes()).unwrap()).err().unwrap_or_default();
        for (text, wanted) in [
            ("", ""),
            ("{clusters: null, extensions: 5, users: [{name: u, user: {as-user-extra: {a: [b]}, exec: {env: [{name: a}]}}}]}", ""),
            ("{clusters: {a: b}}", "object into Go struct field Config.clusters of type []v1.NamedCluster"),
            ("{contexts: [x]}", "string into Go struct field Config.contexts of type v1.NamedContext"),
            ("{users: [{name: 7}]}", "number into Go struct field NamedAuthInfo.users.name of type string"),
            ("{users: [{user: {as-groups: x}}]}", "string into Go struct field AuthInfo.users.user.as-groups of type []string"),
            (
                "{users: [{user: {auth-provider: {config: x}}}]}",
                "string into Go struct field AuthProviderConfig.users.user.auth-provider.config of type map[string]string",
            ),
            (
                "{clusters: [{cluster: {insecure-skip-tls-verify: 'yes'}}]}",
                "string into Go struct field Cluster.clusters.cluster.insecure-skip-tls-verify of type bool",
            ),
        ] {
            assert_eq!(words(text).trim_start_matches("json: cannot unmarshal "), wanted, "{text}");
        }
        assert!(
            words("x")
                .starts_with("couldn't get version/kind; json parse error: json: cannot unmarshal string into Go value of type struct {")
        );
    }
}
