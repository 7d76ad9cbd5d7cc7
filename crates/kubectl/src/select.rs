//! What the arguments of a command point to: `pods`, `pod a b`, `pod/a svc/b`, `deploy,svc`; and which objects of a kind selectors leave.

use anyhow::{Result, anyhow};

use crate::failure::Refused;
use crate::flags::{Flag, Given};
use crate::resources::{Resource, encoded};
use crate::session::Session;

pub const SELECTOR: Flag =
    Flag::text("selector", "Only objects with these labels: key=value, key!=value, key in (a,b), key, !key").short('l');
pub const FIELD_SELECTOR: Flag =
    Flag::text("field-selector", "Only objects with these fields, of those that the server can select by: key=value");
pub const ALL_NAMESPACES: Flag = Flag::switch("all-namespaces", "The objects of all namespaces").short('A');

/// A kind, and the object of it that is named, if one is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub resource: Resource,
    pub name: Option<String>,
}

/// In a path these would mean all objects of the kind, or what they are in.
pub fn checked(name: &str) -> Result<&str> {
    match name {
        "" => Err(anyhow!("resource name may not be empty")),
        "." | ".." => Err(anyhow!("invalid resource name {name:?}: [may not be '{name}']")),
        _ => Ok(name),
    }
}

/// Reads arguments of the forms above.
pub async fn targets(session: &Session, arguments: &[String]) -> Result<Vec<Target>> {
    let resources = session.resources().await?;
    let mut targets = Vec::new();
    if arguments.iter().any(|word| word.contains('/')) {
        for word in arguments {
            let Some((kind, name)) = word.split_once('/') else {
                return Err(anyhow!(
                    "there is no need to specify a resource type as a separate argument when passing arguments in resource/name form (e.g. 'kubectl get \
                     resource/<resource_name>' instead of 'kubectl get resource resource/<resource_name>'"
                ));
            };
            if name.contains('/') {
                return Err(anyhow!("arguments in resource/name form may not have more than one slash"));
            }
            if kind.is_empty() || name.is_empty() {
                return Err(anyhow!("arguments in resource/name form must have a single resource and name"));
            }
            targets.push(Target { resource: resources.find(kind)?.clone(), name: Some(checked(name)?.to_owned()) });
        }
        return Ok(targets);
    }
    let Some((kinds, names)) = arguments.split_first() else { return Ok(targets) };
    names.iter().try_for_each(|name| checked(name).map(drop))?;
    for kind in kinds.split(',') {
        let category = resources.category(kind);
        let found = if category.is_empty() { vec![resources.find(kind)?] } else { category };
        for resource in found {
            if targets.iter().any(|known| known.resource == *resource) {
                continue;
            }
            if names.is_empty() {
                targets.push(Target { resource: resource.clone(), name: None });
            }
            targets.extend(names.iter().map(|name| Target { resource: resource.clone(), name: Some(name.clone()) }));
        }
    }
    Ok(targets)
}

/// Which objects of a kind are meant.
#[derive(Clone, Copy, Debug, Default)]
pub struct Selectors<'a> {
    pub labels: &'a str,
    pub fields: &'a str,
}

impl<'a> Selectors<'a> {
    /// As `-l` and `--field-selector` say.
    pub fn of(given: &'a Given) -> Self {
        Self { labels: given.text("selector"), fields: given.text("field-selector") }
    }

    pub fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.fields.is_empty()
    }

    /// For the query of a list or watch.
    pub fn parameters(&self) -> Vec<String> {
        let both = [("labelSelector", self.labels), ("fieldSelector", self.fields)];
        both.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| format!("{name}={}", encoded(value))).collect()
    }

    /// Upstream adds what was asked for to the refusal of a list.
    pub fn explained(&self, error: anyhow::Error, resource: &Resource) -> anyhow::Error {
        match error.downcast::<Refused>() {
            Ok(Refused(mut status)) => {
                if !self.is_empty() && matches!(status.reason.as_str(), "BadRequest" | "NotFound") {
                    let version = if resource.group.is_empty() { format!("/{}", resource.version) } else { resource.api_version() };
                    status.message = format!(
                        "Unable to find \"{version}, Resource={}\" that match label selector {:?}, field selector {:?}: {}",
                        resource.plural, self.labels, self.fields, status.message
                    );
                }
                Refused(status).into()
            }
            Err(error) => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use client::script::Script;

    use super::*;
    use crate::resources::tests::discovery;

    #[tokio::test]
    async fn no_name_means_more_than_one_object() {
        let session = Session::scripted(&Script::new(discovery()));
        let words = async |name: &str| targets(&session, &["pod".to_owned(), name.to_owned()]).await.unwrap_err().to_string();
        assert_eq!(words("").await, "resource name may not be empty");
        assert_eq!(words("..").await, "invalid resource name \"..\": [may not be '..']");
    }
}
