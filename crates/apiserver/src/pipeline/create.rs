//! POST: a new object.

use api::StatusError;
use api::meta::v1::ObjectMeta;
use bytes::Bytes;
use http::Response;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kinds::Object;
use rand::Rng;

use super::call::Call;
use super::stages::{self, Step};
use super::write::{self, Ownership, Put};
use super::{body, get, limits};
use crate::admission::{Draft, Operation};
use crate::cache::Entry;
use crate::effects::{Claims, Effects};
use crate::transport::body::Body;

/// Upstream: maxNameLength, randomLength and the alphabet in apiserver/pkg/storage/names and apimachinery/pkg/util/rand.
const MAX_GENERATED_PREFIX: usize = 58;
const SUFFIX_LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const GENERATE_ATTEMPTS: usize = 8;
const CLAIM_ATTEMPTS: usize = 8;
pub const ENDING: &str = "create not allowed while custom resource definition is terminating";

/// The resource's definition is being deleted.
pub fn is_ending(call: &Call) -> bool {
    matches!(call.resource.row, kinds::RowRef::Defined(_)) && !call.info().verbs.contains(&"create")
}

/// A generated name that is taken is generated anew. That is too rare to keep a copy of each object for it: all begins again.
pub async fn create(call: &mut Call, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
    let (said, mut tries) = (call.record.mark(), 0);
    loop {
        let mut object = body::object(call, bytes)?;
        // `field: ""` is not to count as set. Pods are many, and spared the walk.
        if call.info().kind != "Pod" {
            kinds::written::settle(object.as_mut(), call.resource.row.schema());
        }
        let wanted = shaped(call, object, &Ownership::Update(call.field_manager())).await?;
        let is_generated = is_empty(&wanted.meta().name);
        tries += 1;
        match attempt(call, named(wanted), call.is_dry_run()?).await {
            Err(error) if is_generated && tries < GENERATE_ATTEMPTS && error.is(api::Reason::AlreadyExists) => call.record.rewind(said),
            done => return get::reply(call, 201, &done?).await,
        }
    }
}

/// Runs every stage of a create, for a request that names the object.
pub async fn create_object(call: &Call, object: Box<dyn Object>, ownership: Ownership) -> Result<Entry, StatusError> {
    attempt(call, named(shaped(call, object, &ownership).await?), call.is_dry_run()?).await
}

/// The object as defaults and admission make it.
pub async fn shaped(call: &Call, mut object: Box<dyn Object>, ownership: &Ownership) -> Result<Draft, StatusError> {
    // An apply comes here, too, and what it makes would keep the definition from ever going.
    if is_ending(call) {
        return Err(StatusError::forbidden(call.info().group, call.info().resource, call.name(), ENDING));
    }
    place(call, object.as_mut())?;
    wipe_meta(object.meta_mut());
    let name = object.meta().name.clone().unwrap_or_default();
    let mut wanted = Draft::new(call.resource.row.clone(), call.subresource(), object);
    let step = Step::new(Operation::Create, &name, call.is_dry_run()?);
    stages::shape(call, step, &mut wanted, None, ownership).await?;
    // Admission may have put another object in its place.
    check_namespace(call, &mut wanted.meta_mut().namespace)?;
    Ok(wanted)
}

fn named(mut wanted: Draft) -> Draft {
    let meta = wanted.meta();
    if let Some(name) = meta.generate_name.as_deref().filter(|prefix| !prefix.is_empty() && is_empty(&meta.name)).map(generated_name) {
        wanted.meta_mut().name = Some(name);
    }
    wanted
}

/// Stores the object under the name that it has now. Where another server has just given out what it would hold, it gets something else.
async fn attempt(call: &Call, object: Draft, dry_run: bool) -> Result<Entry, StatusError> {
    if !Effects::concern(call.info()) {
        return store(call, object, dry_run).await?.ok_or_else(|| StatusError::internal("a claim was lost that nobody made"));
    }
    let said = call.record.mark();
    for _ in 0..CLAIM_ATTEMPTS {
        if let Some(entry) = store(call, object.clone(), dry_run).await? {
            return Ok(entry);
        }
        call.record.rewind(said);
    }
    Err(StatusError::internal("other API servers allocated every address or port that was tried"))
}

/// `None`: what the object would hold was given out meanwhile.
async fn store(call: &Call, mut object: Draft, dry_run: bool) -> Result<Option<Entry>, StatusError> {
    let name = object.meta().name.clone().unwrap_or_default();
    init_meta(object.meta_mut(), call.info().has_generation);
    let passed = stages::check(call, Step::new(Operation::Create, &name, dry_run), &mut object, None).await?;
    // Upstream checks this in its storage layer: after validation and admission, and not for a dry run, an update or an apply.
    let version = object.meta_mut().resource_version.take().and_then(|version| version.parse::<u64>().ok());
    if version.is_some_and(|version| version > 0) && call.verb == "create" && !dry_run {
        return Err(StatusError::bad_request("resourceVersion should not be set on objects to be created"));
    }
    let value = write::encode(call, object.object(), object.owners()).await?;
    limits::check_readable(&value, Bytes::new)?;
    let has_prefix = !is_empty(&object.meta().generate_name);
    // Before the wait for the disk, while its memory is in the processor's cache: the next request uses it again.
    drop(object);
    if dry_run {
        return match get::stored(call, &name).await? {
            Some(_) => Err(taken(call, &name, has_prefix).await),
            None => write::unwritten(call, &name, value, 0).map(Some),
        };
    }
    let put = match call.resource.row {
        kinds::RowRef::Defined(_) => put_while_defined(call, &name, value).await?,
        kinds::RowRef::BuiltIn(_) => write::put(call, &name, value, 0, &passed.claims()).await?,
    };
    match put {
        Put::Stored(entry) => {
            passed.commit();
            Ok(Some(entry))
        }
        Put::Changed => Err(taken(call, &name, has_prefix).await),
        Put::Claimed => {
            drop(passed);
            write::learn(call).await?;
            Ok(None)
        }
    }
}

/// Stores a custom resource only if its CRD is not being deleted at that revision. Otherwise a slow create could land after the CRD's
/// cleanup, stay in the datastore unseen, and reappear with the next CRD of that name.
async fn put_while_defined(call: &Call, name: &str, value: Bytes) -> Result<Put, StatusError> {
    let definitions = call.core.objects.collection::<CustomResourceDefinition>();
    let definitions = definitions.ok_or_else(|| StatusError::internal("CustomResourceDefinitions are not served"))?;
    let (group, plural) = (call.info().group, call.info().resource);
    let crd_name = format!("{plural}.{group}");
    for _ in 0..CLAIM_ATTEMPTS {
        let crd = definitions.get(&crd_name).filter(|crd| !crd.is_being_deleted());
        let crd = crd.ok_or_else(|| StatusError::forbidden(group, plural, name, ENDING))?;
        let condition = Claims::while_unchanged(format!("{}{crd_name}", definitions.prefix).into(), crd.revision);
        match write::put(call, name, value.clone(), 0, &condition).await? {
            Put::Claimed => call.source()?.reach_newest().await?,
            put => return Ok(put),
        }
    }
    Err(StatusError::new(api::Reason::TooManyRequests, format!("CustomResourceDefinition {crd_name} keeps changing")).with_retry_after(1))
}

/// Clients tell these cases apart by their words (upstream: rest.CheckGeneratedNameError and Store.create).
async fn taken(call: &Call, name: &str, has_prefix: bool) -> StatusError {
    let mut error = StatusError::already_exists(call.info().group, call.info().resource, name);
    let there = get::stored(call, name).await.ok().flatten();
    let before = if there.is_some_and(|entry| entry.is_being_deleted()) { "object is being deleted: " } else { "" };
    let after = if has_prefix { ", the server was not able to generate a unique name for the object" } else { "" };
    error.0.message = Some([before, error.message(), after].concat());
    if has_prefix { error.with_retry_after(1) } else { error }
}

/// Puts the object into the request's namespace and checks that it says nothing else.
fn place(call: &Call, object: &mut dyn Object) -> Result<(), StatusError> {
    let meta = object.meta_mut();
    check_namespace(call, &mut meta.namespace)?;
    if let Some(name) = &call.path.name {
        // Only apply and updates that create come here with a name.
        meta.name.get_or_insert_with(|| name.clone());
    }
    Ok(())
}

/// The namespace of an object is the request's, whether it says so or not.
pub fn check_namespace(call: &Call, namespace: &mut Option<String>) -> Result<(), StatusError> {
    let given = namespace.as_deref().unwrap_or_default();
    match call.namespace() {
        Some(wanted) if given.is_empty() => *namespace = Some(wanted.to_owned()),
        Some(wanted) if given != wanted => {
            return Err(StatusError::bad_request("the namespace of the provided object does not match the namespace sent on the request"));
        }
        Some(_) => {}
        // A namespace on a cluster-scoped object is dropped without a word (rest.EnsureObjectNamespaceMatchesRequestNamespace).
        None => *namespace = None,
    }
    Ok(())
}

/// What nobody but the server says of a new object (upstream: rest.WipeObjectMetaSystemFields).
pub fn wipe_meta(meta: &mut ObjectMeta) {
    meta.uid = None;
    meta.creation_timestamp = None;
    meta.deletion_timestamp = None;
    meta.deletion_grace_period_seconds = None;
    meta.self_link = None;
}

/// What a new object gets from the server (upstream: rest.BeforeCreate and FillObjectMetaSystemFields).
fn init_meta(meta: &mut ObjectMeta, has_generation: bool) {
    wipe_meta(meta);
    meta.uid = Some(uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string());
    meta.creation_timestamp = Some(write::now());
    meta.generation = has_generation.then_some(1).or(meta.generation);
}

fn is_empty(text: &Option<String>) -> bool {
    text.as_deref().is_none_or(str::is_empty)
}

pub fn generated_name(prefix: &str) -> String {
    let mut end = prefix.len().min(MAX_GENERATED_PREFIX);
    while !prefix.is_char_boundary(end) {
        end -= 1;
    }
    let mut name = prefix[..end].to_owned();
    let mut random = rand::rng();
    name.extend((0..5).map(|_| char::from(SUFFIX_LETTERS[random.random_range(0..SUFFIX_LETTERS.len())])));
    name
}
