//! From the claims of a token to a user, and whether that user may come in (apiserver/plugin/pkg/authenticator/token/oidc). Pure.

use std::borrow::Cow;
use std::sync::LazyLock;

use cel::{Field, Type};
use serde_json::{Value, json};

use crate::auth::UserInfo;
use crate::auth::expression::Expression;
use crate::auth::identity::CREDENTIAL_ID;

pub static CLAIMS: LazyLock<Type> = LazyLock::new(|| Type::map(Type::String, Type::Dyn));

pub static USER: LazyLock<Type> = LazyLock::new(|| {
    let field = |name: &str, ty: Type| (name.to_owned(), Field { json: name.to_owned(), value: ty.into() });
    let extra = Type::map(Type::String, Type::list(Type::String));
    let fields =
        [field("username", Type::String), field("uid", Type::String), field("groups", Type::list(Type::String)), field("extra", extra)];
    Type::object("kubernetes.UserInfo", fields)
});

/// Where a property of the user comes from.
pub enum Source {
    /// Its value stands behind the prefix.
    Claim {
        claim: String,
        prefix: String,
    },
    Expression(Expression),
}

pub enum Rule {
    Claim { claim: String, value: String },
    Expression { expression: Expression, message: String },
}

pub struct Mapping {
    pub username: Source,
    pub groups: Option<Source>,
    pub uid: Option<Source>,
    pub extra: Vec<(String, Expression)>,
    pub claim_rules: Vec<Rule>,
    pub user_rules: Vec<(Expression, String)>,
}

impl Mapping {
    /// The claim that groups come from.
    pub fn groups_claim(&self) -> Option<&str> {
        match &self.groups {
            Some(Source::Claim { claim, .. }) => Some(claim),
            _ => None,
        }
    }

    /// An error says why nobody is let in by these claims; it is for the log.
    pub fn user(&self, claims: &Value) -> Result<UserInfo, String> {
        self.claim_rules.iter().try_for_each(|rule| rule.check(claims))?;
        let mut user = UserInfo { name: self.name(claims)?, ..UserInfo::default() };
        if let Some(source) = &self.groups {
            user.groups = source.texts(claims).map_err(|error| format!("groups: {error}"))?;
        }
        if let Some(source) = &self.uid {
            user.uid = source.texts(claims).and_then(|texts| only(&texts)).map_err(|error| format!("uid: {error}"))?;
        }
        if let Some(id) = claims["jti"].as_str().filter(|id| !id.is_empty()) {
            user.extra.insert(CREDENTIAL_ID.into(), vec![format!("JTI={id}")]);
        }
        for (key, expression) in &self.extra {
            let values =
                texts(&expression.value(&with_escapes(expression, claims), &CLAIMS)?).map_err(|error| format!("extra {key:?}: {error}"))?;
            if !values.is_empty() {
                user.extra.insert(key.clone(), values);
            }
        }
        let shown = json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
        for (expression, message) in &self.user_rules {
            if !expression.holds(&with_escapes(expression, &shown), &USER)? {
                return Err(refusal(expression, message));
            }
        }
        Ok(user)
    }

    fn name(&self, claims: &Value) -> Result<String, String> {
        if matches!(&self.username, Source::Claim { claim, .. } if claim == "email")
            && claims.get("email_verified").is_some_and(|verified| *verified != true)
        {
            return Err("the email is not verified".into());
        }
        let found = self.username.texts(claims).and_then(|texts| only(&texts)).map_err(|error| format!("username: {error}"))?;
        if found.is_empty() { Err("username: it is empty".into()) } else { Ok(found) }
    }
}

/// An expression may name the key `a.b` as `a__dot__b`. This adds the aliases that it uses.
fn with_escapes<'a>(expression: &Expression, value: &'a Value) -> Cow<'a, Value> {
    let mut value = Cow::Borrowed(value);
    if expression.source.contains("__") {
        add_aliases(&expression.source, value.to_mut());
    }
    value
}

fn add_aliases(source: &str, value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| add_aliases(source, item)),
        Value::Object(fields) => {
            let alias = |key: &String| kinds::custom::rules::escaped(key).filter(|alias| alias != key && source.contains(alias));
            // The original gets no nested aliases, or the copies would double at each level.
            let copy = |(key, field): (&String, &mut Value)| {
                let Some(alias) = alias(key) else {
                    add_aliases(source, field);
                    return None;
                };
                let mut field = field.clone();
                add_aliases(source, &mut field);
                Some((alias, field))
            };
            let aliases: Vec<_> = fields.iter_mut().filter_map(copy).collect();
            fields.extend(aliases);
        }
        _ => {}
    }
}

/// Of none or one.
fn only(texts: &[String]) -> Result<String, String> {
    match texts {
        [] => Ok(String::new()),
        [one] => Ok(one.clone()),
        _ => Err("it is a list".into()),
    }
}

/// A text or a list of texts; nothing for null and what is empty.
fn texts(value: &Value) -> Result<Vec<String>, String> {
    let text = |value: &Value| value.as_str().map(str::to_owned).ok_or_else(|| format!("{value} is not text"));
    match value {
        Value::Null => Ok(Vec::new()),
        Value::Array(list) => list.iter().map(text).filter(|text| text.as_ref().map_or(true, |text| !text.is_empty())).collect(),
        one => Ok(Some(text(one)?).filter(|text| !text.is_empty()).into_iter().collect()),
    }
}

impl Source {
    fn texts(&self, claims: &Value) -> Result<Vec<String>, String> {
        match self {
            Self::Claim { claim, prefix } => {
                let found = texts(claims.get(claim).unwrap_or(&Value::Null)).map_err(|error| format!("claim {claim:?}: {error}"))?;
                Ok(found.into_iter().map(|text| format!("{prefix}{text}")).collect())
            }
            Self::Expression(expression) => texts(&expression.value(&with_escapes(expression, claims), &CLAIMS)?),
        }
    }
}

impl Rule {
    fn check(&self, claims: &Value) -> Result<(), String> {
        match self {
            Self::Claim { claim, value } => match claims.get(claim) {
                None => Err(format!("required claim {claim} not present in ID token")),
                Some(found) if found.as_str() == Some(value) => Ok(()),
                Some(found) => Err(format!("required claim {claim} value does not match. Got = {found}, want = {value}")),
            },
            Self::Expression { expression, message } => {
                if expression.holds(&with_escapes(expression, claims), &CLAIMS)? {
                    Ok(())
                } else {
                    Err(refusal(expression, message))
                }
            }
        }
    }
}

fn refusal(expression: &Expression, message: &str) -> String {
    if message.is_empty() { format!("validation expression '{}' failed", expression.source) } else { message.to_owned() }
}
