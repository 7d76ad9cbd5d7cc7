//! PUT, and the stages that patches share with it: from the stored object and a wanted one to a stored one.

use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;

use api::meta::v1::ObjectMeta;
use api::{FieldErrors, Path, StatusError};
use bytes::Bytes;
use http::Response;
use kinds::Object;
use kinds::written::Narrow;
use serde_json::Value;

use super::call::Call;
use super::stages::{self, Step};
use super::write::{self, Ownership, Put};
use super::{body, convert, create, get, limits};
use crate::admission::{Draft, Operation};
use crate::cache::{Entry, store_error};
use crate::effects::Effects;
use crate::transport::body::Body;

/// Upstream gives patches five tries (maxRetryWhenPatchConflicts); unconditional updates try for longer.
const ATTEMPTS: usize = 25;
pub const MODIFIED: &str = "the object has been modified; please apply your changes to the latest version and try again";

/// The object as it is stored now.
pub struct Current {
    pub entry: Entry,
    pub object: Draft,
    /// Made when it is first asked for.
    json: OnceLock<Value>,
    /// It is stored in a version that is not the one to store any more.
    is_stale: bool,
    /// The object has no more of its spec than this.
    narrow: Option<Narrow>,
    /// What is wanted is known to differ in its metadata alone.
    pub is_only_metadata: AtomicBool,
}

impl Current {
    async fn of(call: &Call, stored: Entry) -> Result<Self, StatusError> {
        let (row, mut json, mut narrow) = (&call.resource.row, OnceLock::new(), None);
        let bytes = stored.value();
        let is_stale = convert::is_stale(&call.resource, &bytes);
        let (entry, mut object, owners) = if !call.resource.is_converted() && kinds::written::is_as_go(&bytes) {
            let cut;
            (narrow, cut) = Narrow::of(call.subresource()).and_then(|narrow| Some((narrow, narrow.cut(&bytes)?))).unzip();
            let mut object = row.decode_unowned(cut.as_deref().unwrap_or(&bytes)).map_err(StatusError::internal)?;
            // Earlier versions kept more zeros, and quantities as they came. The most frequent writes are spared: they take over the spec as it is.
            if call.info().kind != "Pod" || !matches!(call.subresource(), "status" | "binding") {
                kinds::written::settle(object.as_mut(), row.schema());
            }
            let owners = stored.owners();
            (stored, object, owners)
        } else {
            let entry = convert::ready_one(&call.core.callouts, &call.resource, stored).await?;
            let value = serde_json::from_slice(&entry.value()).map_err(StatusError::internal)?;
            let mut value = convert::from_stored(&call.resource, value);
            // What an older version of us stored is compared in the form of today, or an update of something else seems to change it.
            kinds::omit::empties(&mut value, row.schema());
            let owners = kinds::apply::take_listed(&mut value);
            let object = row.from_value(&value).map_err(StatusError::internal)?;
            json = value.into();
            (entry, object, owners)
        };
        object.meta_mut().resource_version = Some(entry.revision.to_string());
        let mut object = Draft::new(row.clone(), call.subresource(), object);
        object.set_owners(owners);
        Ok(Self { object, entry, json, is_stale, narrow, is_only_metadata: AtomicBool::new(false) })
    }

    /// Its JSON in the resource's version, as upstream would write it, but for the list of owners: that is beside the object.
    pub fn json(&self, call: &Call) -> &Value {
        self.json.get_or_init(|| write::finish(call, self.object.object()))
    }

    /// What is stored of an object that was made from this one.
    fn whole(&self, encoded: Bytes) -> Result<Bytes, StatusError> {
        let Some(narrow) = self.narrow else { return Ok(encoded) };
        narrow.restore(&encoded, &self.entry.value()).map(Bytes::from).ok_or_else(|| StatusError::internal("the object has lost its spec"))
    }

    /// Whether the same would be stored of the other one.
    fn is_same(&self, call: &Call, other: &Draft) -> bool {
        let by_parts = kinds::written::are_same(self.object.object(), other.object(), call.resource.row.schema());
        by_parts.unwrap_or_else(|| *self.json(call) == write::finish(call, other.object()))
            && kinds::apply::are_same(self.object.owners(), other.owners())
    }
}

/// What became of an update.
pub enum Updated {
    Stored(Entry),
    /// Its last finalizer went while it was being deleted.
    Removed(Entry),
}

impl Updated {
    pub fn entry(&self) -> &Entry {
        let (Self::Stored(entry) | Self::Removed(entry)) = self;
        entry
    }
}

pub async fn update(call: &mut Call, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
    let mut wanted = body::object(call, bytes)?;
    // An empty list of owners asks for none, as one with an empty entry does, which is not lost on the way.
    if let Some(owners) = wanted.meta_mut().managed_fields.as_mut().filter(|owners| owners.is_empty()) {
        owners.push(Default::default());
    }
    let mut wanted = body::normal(call, wanted)?;
    let name = call.name().to_owned();
    check_place(call, wanted.meta_mut())?;
    let may_create = call.info().create_on_update && call.subresource().is_empty();
    // The store is only asked whether it is there when the cache does not know it, or was wrong.
    if !may_create || get::guessed(call, &name)?.is_some() || get::stored(call, &name).await?.is_some() {
        // Checked once the object is found: a missing one is a 404, with or without a resourceVersion.
        let mut make = |call: &mut Call, _: &Current| check_unconditional(call, wanted.as_ref()).map(|()| wanted.clone_object());
        let updated = update_with(call, &mut make, Ownership::Update(call.field_manager())).await;
        if !may_create || updated.is_ok() || get::stored(call, &name).await?.is_some() {
            return get::reply(call, 200, updated?.entry()).await;
        }
    }
    // Who has seen an object that is gone does not bring it back.
    check_uid(call, wanted.meta().uid.as_deref(), None)?;
    call.authorize_also("create").await?;
    let entry = create::create_object(call, wanted, Ownership::Update(call.field_manager())).await?;
    get::reply(call, 201, &entry).await
}

/// What is sent is the object of the URL, whether it says so or not.
pub fn check_place(call: &Call, meta: &mut ObjectMeta) -> Result<(), StatusError> {
    let (given, name) = (meta.name.as_deref().unwrap_or_default(), call.name());
    if given.is_empty() {
        meta.name = Some(name.to_owned());
    } else if given != name {
        return Err(StatusError::bad_request(format!("the name of the object ({given}) does not match the name on the URL ({name})")));
    }
    create::check_namespace(call, &mut meta.namespace)
}

fn check_unconditional(call: &Call, wanted: &dyn Object) -> Result<(), StatusError> {
    let version = wanted.meta().resource_version.as_deref().unwrap_or_default();
    if !version.is_empty() || call.info().unconditional_update {
        return Ok(());
    }
    let mut errors = FieldErrors::default();
    errors.invalid(&Path::new("metadata").child("resourceVersion"), 0, "must be specified for an update");
    Err(StatusError::invalid(call.info().group, call.info().resource, call.name(), &errors))
}

/// Makes the wanted object from the stored one.
pub type Make<'m> = dyn FnMut(&mut Call, &Current) -> Result<Box<dyn Object>, StatusError> + Send + 'm;

/// Reads, makes, runs every stage, swaps; again from the start when somebody else was quicker.
pub async fn update_with(call: &mut Call, make: &mut Make<'_>, ownership: Ownership) -> Result<Updated, StatusError> {
    let name = call.name().to_owned();
    // What was said of the body holds for every attempt.
    let said = call.record.mark();
    // As upstream, the first attempt does not ask the store: a swap that succeeds proves that the cache was right.
    let mut guessed = get::guessed(call, &name)?;
    for _ in 0..ATTEMPTS {
        let guess = guessed.as_ref().map(|entry| entry.revision);
        let entry = match guessed.take() {
            Some(entry) => entry,
            None => get::stored(call, &name).await?.ok_or_else(|| call.not_found(&name))?,
        };
        if let Some(done) = attempt(call, entry, make, &ownership).await.transpose() {
            let Some(guess) = guess else { return done };
            let is_written = done.as_ref().is_ok_and(|done| done.entry().revision > guess);
            // A write that may have happened all the same is not done again.
            let is_in_doubt = done.as_ref().is_err_and(|error| error.code() >= 500);
            if is_written || is_in_doubt || get::stored(call, &name).await?.is_some_and(|stored| stored.revision == guess) {
                return done;
            }
        }
        call.record.rewind(said);
    }
    Err(conflict(call, &name, MODIFIED))
}

async fn attempt(call: &mut Call, stored: Entry, make: &mut Make<'_>, ownership: &Ownership) -> Result<Option<Updated>, StatusError> {
    let current = Current::of(call, stored).await?;
    let wanted = make(call, &current)?;
    swap(call, current, wanted, ownership).await
}

pub fn conflict(call: &Call, name: &str, cause: &str) -> StatusError {
    StatusError::conflict(call.info().group, call.info().resource, name, cause)
}

/// All stages on one attempt; `None`: the stored object changed meanwhile.
async fn swap(call: &Call, current: Current, mut wanted: Box<dyn Object>, ownership: &Ownership) -> Result<Option<Updated>, StatusError> {
    let old = &current.object;
    let name = current.entry.name().to_owned();
    check_identity(call, &current.entry, old.object(), wanted.as_ref())?;
    write::keep_owned(wanted.meta_mut(), old.meta());
    let is_admitted = matches!(ownership, Ownership::Keep);
    let step = Step { is_admitted, ..Step::new(Operation::Update, &name, call.is_dry_run()?) };
    if let Some(row) = call.resource.row.in_release() {
        wanted = row.adopt(wanted);
    }
    let mut wanted = Draft::new(call.resource.row.clone(), call.subresource(), wanted);
    stages::shape(call, step, &mut wanted, Some(&current), ownership).await?;
    let passed = stages::check(call, step, &mut wanted, Some(old)).await?;
    let goes = wanted.meta().deletion_timestamp.is_some()
        && wanted.meta().deletion_grace_period_seconds.unwrap_or(0) == 0
        && write::is_held(old.object())
        && !write::is_held(wanted.object());
    let is_same = current.is_same(call, &wanted);
    let mut changes_nothing = is_same && !goes && !current.is_stale;
    if changes_nothing && !step.dry_run {
        changes_nothing = !call.source()?.storage.is_stale(&call.key(&name)).await.map_err(|error| store_error(&error))?;
    }
    let bytes = if is_same && !current.is_stale {
        current.entry.value()
    } else {
        current.whole(write::encode(call, wanted.object(), if is_same { old.owners() } else { wanted.owners() }).await?)?
    };
    limits::check_readable(&bytes, || current.entry.value())?;
    if changes_nothing || step.dry_run {
        return Ok(Some(Updated::Stored(write::unwritten(call, &name, bytes, current.entry.revision)?)));
    }
    if goes {
        let claims = Effects::claims_of(old.object());
        let Some(revision) = write::remove(call, &name, current.entry.revision, &claims).await? else { return Ok(None) };
        call.core.effects.released(old.object());
        return Ok(Some(Updated::Removed(write::unwritten(call, &name, bytes, revision)?)));
    }
    // Before the wait for the disk, while their memory is in the processor's cache: the next request uses it again.
    let revision = current.entry.revision;
    drop((current, wanted));
    match write::put(call, &name, bytes, revision, &passed.claims()).await? {
        Put::Stored(entry) => {
            passed.commit();
            return Ok(Some(Updated::Stored(entry)));
        }
        Put::Claimed => {
            drop(passed);
            write::learn(call).await?;
        }
        Put::Changed => {}
    }
    Ok(None)
}

/// The object must be the one that the caller has seen.
pub fn check_identity(call: &Call, entry: &Entry, old: &dyn Object, wanted: &dyn Object) -> Result<(), StatusError> {
    let version = wanted.meta().resource_version.as_deref().unwrap_or_default();
    if !version.is_empty() && version != "0" && version != entry.revision.to_string() {
        if version.parse::<u64>().is_err() {
            let mut errors = FieldErrors::default();
            errors.invalid(&Path::new("metadata").child("resourceVersion"), version, "resource version is not a number");
            return write::invalid(call, entry.name(), &errors);
        }
        return Err(conflict(call, entry.name(), MODIFIED));
    }
    check_uid(call, wanted.meta().uid.as_deref(), old.meta().uid.as_deref())
}

/// `seen` is the uid that the caller names, if any; `is` that of the stored object.
pub fn check_uid(call: &Call, seen: Option<&str>, is: Option<&str>) -> Result<(), StatusError> {
    let (seen, is) = (seen.unwrap_or_default(), is.unwrap_or_default());
    if seen.is_empty() || seen == is {
        return Ok(());
    }
    // Upstream refuses the patch of a status so, too; our kubelets and schedulers know a pod's successor by the conflict.
    if call.verb == "patch" && call.subresource().is_empty() {
        let mut errors = FieldErrors::default();
        errors.invalid(&Path::new("metadata").child("uid"), seen, "field is immutable");
        return write::invalid(call, call.name(), &errors);
    }
    Err(conflict(call, call.name(), &format!("Precondition failed: UID in precondition: {seen}, UID in object meta: {is}")))
}
