//! The objects that a command works on: those in its files, those that it names, and those that its selectors match.

use anyhow::{Result, anyhow};
use serde_json::Value;

use crate::chosen::{self, Chosen, Found};
use crate::command::Call;
use crate::failure::{Refused, is_not_found};
use crate::files::{self, Document, Strictness};
use crate::flags::Flag;
use crate::patches::go_version;
use crate::resources::{Resource, encoded};
use crate::select;
pub use crate::select::{ALL_NAMESPACES, FIELD_SELECTOR, SELECTOR};
use crate::session::Session;

/// What a command says that needs objects and is told of none.
pub const NOTHING: &str = "You must provide one or more resources by argument or filename.\nExample resource specifications include:\n   '-f rsrc.yaml'\n   \
                       '--filename=rsrc.json'\n   '<resource> <name>'\n   '<resource>'";

pub const ALL: Flag = Flag::switch("all", "All objects of the kinds, in the namespace");

/// An object, and where it is.
#[derive(Clone, Debug)]
pub struct Item {
    pub resource: Resource,
    /// Empty for what has none.
    pub namespace: String,
    pub name: String,
    /// As the file has it, or the server; null where nobody has looked.
    pub object: Value,
    pub source: Option<String>,
}

impl Item {
    /// How upstream's longer errors describe it.
    pub fn described(&self) -> String {
        let version = go_version(&self.resource);
        format!(
            "Resource: \"{version}, Resource={}\", GroupVersionKind: \"{version}, Kind={}\"\nName: {:?}, Namespace: {:?}",
            self.resource.plural, self.resource.kind, self.name, self.namespace
        )
    }

    /// `configmaps "one"`.
    pub fn quoted(&self) -> String {
        format!("{} {:?}", self.resource.full_name(), self.name)
    }

    /// `configmaps/one`.
    pub fn plural_name(&self) -> String {
        format!("{}/{}", self.resource.plural, self.name)
    }

    /// Puts the server's state in place of what is known.
    pub async fn refresh(&mut self, session: &Session) -> Result<()> {
        if self.name.is_empty() {
            return Err(anyhow!("resource name may not be empty"));
        }
        match session.get(&self.resource.object_path(&self.namespace, &self.name)).await {
            Ok(object) => self.object = object,
            Err(error) if is_not_found(&error) && !matches!(self.namespace.as_str(), "" | "default") => {
                // That the namespace is missing says more.
                let namespace = session.get(&format!("/api/v1/namespaces/{}", encoded(&self.namespace))).await;
                return Err(namespace.err().filter(is_not_found).unwrap_or(error));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// What was found, and why the rest was not.
#[derive(Debug, Default)]
pub struct Picked {
    pub items: Vec<Item>,
    pub errors: Vec<anyhow::Error>,
}

/// What arguments and flags say of the objects that are meant.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wanted<'a> {
    pub arguments: &'a [String],
    pub selector: &'a str,
    pub fields: &'a str,
    /// A kind alone means all its objects.
    pub all: bool,
    pub all_namespaces: bool,
    /// The server's state is wanted, whatever a file says.
    pub latest: bool,
    /// The server is not asked at all.
    pub local: bool,
}

/// Finds all that is meant, by files, by name or by selector.
pub async fn pick(call: &Call, wanted: Wanted<'_>) -> Result<Picked> {
    let is_selected = wanted.all || !wanted.selector.is_empty() || !wanted.fields.is_empty();
    if files::are_given(&call.given) {
        if !wanted.arguments.is_empty() {
            return Err(anyhow!("when paths, URLs, or stdin is provided as input, you may not specify resource arguments as well"));
        }
        let mut picked = from_files(call, Strictness::Plain, wanted.local).await?;
        if !wanted.selector.is_empty() {
            filter(&mut picked.items, wanted.selector)?;
        }
        if wanted.latest && !wanted.local {
            picked.refresh(call.session().await?).await;
        }
        return Ok(picked);
    }
    if wanted.local {
        return Err(anyhow!("can only use local files by -f pod.yaml or --filename=pod.json when --local=true is set"));
    }
    let session = call.session().await?;
    if wanted.arguments.is_empty() {
        return Err(if is_selected { anyhow!("at least one resource must be specified to use a selector") } else { anyhow!(NOTHING) });
    }
    let targets = select::targets(session, wanted.arguments).await?;
    let is_named = targets.iter().any(|target| target.name.is_some());
    if is_selected && is_named {
        let in_pairs = wanted.arguments.iter().any(|word| word.contains('/'));
        return Err(anyhow!(if in_pairs {
            "selectors and the all flag cannot be used when passing resource/name arguments"
        } else {
            "name cannot be provided when a selector is specified"
        }));
    }
    if is_named && wanted.all_namespaces && targets.iter().any(|target| target.resource.is_namespaced) {
        return Err(anyhow!("a resource cannot be retrieved by name across all namespaces"));
    }
    let mut picked = Picked::default();
    for target in targets {
        match target.name {
            None if !is_selected => return Err(anyhow!("resource(s) were provided, but no name was specified")),
            None => match matching(session, &target.resource, &wanted).await {
                Ok(items) => picked.items.extend(items),
                Err(error) => picked.errors.push(error),
            },
            Some(name) => {
                let namespace = if target.resource.is_namespaced { session.namespace.clone() } else { String::new() };
                picked.items.push(Item { resource: target.resource, namespace, name, object: Value::Null, source: None });
            }
        }
    }
    if wanted.latest && is_named {
        picked.refresh(session).await;
    }
    Ok(picked)
}

/// The same for commands that only need kinds and objects.
pub async fn found(call: &Call, wanted: Wanted<'_>) -> Result<Chosen> {
    if !files::are_given(&call.given) {
        return chosen::objects(call.session().await?, wanted.arguments, wanted.selector, wanted.all).await;
    }
    let Picked { items, errors } = pick(call, wanted).await?;
    Ok(Chosen { found: items.into_iter().map(|item| Found { resource: item.resource, object: item.object }).collect(), errors })
}

impl Picked {
    async fn refresh(&mut self, session: &Session) {
        let mut items = Vec::with_capacity(self.items.len());
        for mut item in std::mem::take(&mut self.items) {
            match item.refresh(session).await {
                Ok(()) => items.push(item),
                Err(error) => self.errors.push(error),
            }
        }
        self.items = items;
    }
}

/// The objects of a kind that the selectors match.
async fn matching(session: &Session, resource: &Resource, wanted: &Wanted<'_>) -> Result<Vec<Item>> {
    let namespace = if wanted.all_namespaces { "" } else { &session.namespace };
    let selectors = [("labelSelector", wanted.selector), ("fieldSelector", wanted.fields)];
    let mut query: Vec<String> =
        selectors.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| format!("{name}={}", encoded(value))).collect();
    query.push("limit=500".to_owned());
    let mut items = Vec::new();
    let mut next = String::new();
    loop {
        let more = if next.is_empty() { String::new() } else { format!("&continue={}", encoded(&next)) };
        let path = format!("{}?{}{more}", resource.path(namespace), query.join("&"));
        let mut list = session.get(&path).await.map_err(|error| explained(error, resource, wanted))?;
        for mut object in list["items"].as_array_mut().map(std::mem::take).unwrap_or_default() {
            // Objects in lists do not say what they are.
            object["apiVersion"] = resource.api_version().into();
            object["kind"] = resource.kind.clone().into();
            let text = |name: &str| object["metadata"][name].as_str().unwrap_or_default().to_owned();
            items.push(Item { resource: resource.clone(), namespace: text("namespace"), name: text("name"), object, source: None });
        }
        next = list["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
        if next.is_empty() {
            return Ok(items);
        }
    }
}

/// Upstream adds what was asked for to a refusal.
fn explained(error: anyhow::Error, resource: &Resource, wanted: &Wanted<'_>) -> anyhow::Error {
    match error.downcast::<Refused>() {
        Ok(Refused(mut status)) => {
            if status.reason == "BadRequest" || status.reason == "NotFound" {
                status.message = format!(
                    "Unable to find \"{}, Resource={}\" that match label selector {:?}, field selector {:?}: {}",
                    go_version(resource),
                    resource.plural,
                    wanted.selector,
                    wanted.fields,
                    status.message
                );
            }
            Refused(status).into()
        }
        Err(error) => error,
    }
}

fn filter(items: &mut Vec<Item>, selector: &str) -> Result<()> {
    let selector = api::selector::Selector::parse(selector).map_err(|error| anyhow!("{error}"))?;
    items.retain(|item| {
        let labels = item.object["metadata"]["labels"].as_object().into_iter().flatten();
        selector.matches(&labels.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect())
    });
    Ok(())
}

/// The objects of `-f` and `-k` as the files have them, in the namespaces where they belong.
pub async fn from_files(call: &Call, strictness: Strictness, is_local: bool) -> Result<Picked> {
    let found = files::read_all(&call.given, strictness).await?;
    let mut picked = Picked { items: Vec::new(), errors: found.errors };
    for document in found.documents {
        match if is_local { Ok(unmapped(document)) } else { mapped(call.session().await?, document).await } {
            Ok(item) => picked.items.push(item),
            Err(error) => picked.errors.push(error),
        }
    }
    // Upstream tells of unknown kinds in the end.
    picked.errors.sort_by_key(|error| error.to_string().starts_with("resource mapping not found"));
    Ok(picked)
}

/// The same, of those that a selector matches, for commands that send what files say.
pub async fn selected_from_files(call: &Call, strictness: Strictness, selector: &str) -> Result<Picked> {
    let mut picked = from_files(call, strictness, false).await?;
    if !selector.is_empty() {
        filter(&mut picked.items, selector)?;
    }
    Ok(picked)
}

fn text(object: &Value, name: &str) -> String {
    object["metadata"][name].as_str().unwrap_or_default().to_owned()
}

fn unmapped(Document { object, source }: Document) -> Item {
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let kind = object["kind"].as_str().unwrap_or_default().to_owned();
    let resource = Resource { group: group.into(), version: version.into(), kind, ..Resource::default() };
    Item { resource, namespace: text(&object, "namespace"), name: text(&object, "name"), object, source: Some(source) }
}

/// Finds the object's kind on the server, and its namespace.
pub async fn mapped(session: &Session, Document { mut object, source }: Document) -> Result<Item> {
    let (api_version, kind) = (object["apiVersion"].as_str().unwrap_or_default(), object["kind"].as_str().unwrap_or_default());
    let (name, mut namespace) = (text(&object, "name"), text(&object, "namespace"));
    let resource = session
        .resources()
        .await?
        .of_kind(api_version, kind)
        .map_err(|error| anyhow!("resource mapping not found for name: {name:?} namespace: {namespace:?} from {source:?}: {error}"))?;
    if !object["metadata"].is_object() {
        object["metadata"] = serde_json::json!({});
    }
    if !resource.is_namespaced {
        namespace.clear();
        object["metadata"].as_object_mut().map(|meta| meta.remove("namespace"));
    } else if namespace.is_empty() {
        namespace.clone_from(&session.namespace);
        object["metadata"]["namespace"] = namespace.clone().into();
    } else if session.namespace_is_given && namespace != session.namespace {
        return Err(anyhow!(
            "the namespace from the provided object {namespace:?} does not match the namespace {:?}. You must pass '--namespace={namespace}' to \
             perform this operation.",
            session.namespace
        ));
    }
    Ok(Item { resource: resource.clone(), namespace, name, object, source: Some(source) })
}
