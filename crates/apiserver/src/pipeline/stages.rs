//! The stages that every write passes between decoding and the store, in their order. Must not read or store anything.

use std::collections::HashSet;

use api::apps::v1::{Deployment, ReplicaSet};
use api::features::Gate;
use api::meta::v1::{DeleteOptions, ObjectMeta};
use api::{FieldErrors, StatusError};
use codec::Codec;
use k8s_openapi::Metadata;
use kinds::Object;

use super::call::Call;
use super::sub;
use super::write::{self, Ownership};
use crate::admission::{AdmissionRequest, Charge, Draft, Operation, Rounds, WriteOptions};
use crate::effects::{Claims, Reservation};
use crate::key_pairs;

/// What is done to which object.
#[derive(Clone, Copy)]
pub struct Step<'s> {
    pub operation: Operation,
    /// Empty while a name has yet to be generated.
    pub name: &'s str,
    pub dry_run: bool,
    pub delete: Option<&'s DeleteOptions>,
    /// What entails this write was let in, and that is enough.
    pub is_admitted: bool,
}

impl<'s> Step<'s> {
    pub fn new(operation: Operation, name: &'s str, dry_run: bool) -> Self {
        Self { operation, name, dry_run, delete: None, is_admitted: false }
    }
}

/// What a write has taken elsewhere. Dropped without `commit`, it is given back.
#[must_use]
pub struct Passed {
    reserved: Option<Reservation>,
    charges: Vec<Charge>,
}

impl Passed {
    pub fn commit(self) {
        self.reserved.into_iter().for_each(Reservation::commit);
        self.charges.into_iter().for_each(Charge::keep);
    }

    /// What is written in the object's own transaction.
    pub fn claims(&self) -> Claims {
        self.reserved.as_ref().map(Reservation::claims).unwrap_or_default()
    }
}

fn request<'a>(call: &'a Call, step: Step<'a>, object: Option<&'a mut Draft>, old: Option<&'a Draft>) -> AdmissionRequest<'a> {
    AdmissionRequest {
        operation: step.operation,
        verb: call.verb,
        resource: &call.resource,
        info: call.info(),
        features: &call.core.features,
        namespace: call.namespace().unwrap_or_default(),
        name: step.name,
        subresource: call.subresource(),
        user: &call.user,
        dry_run: step.dry_run,
        options: WriteOptions { query: &call.query, delete: step.delete },
        object,
        old,
        record: &call.record,
        rounds: Rounds::default(),
        charges: Vec::new(),
        was_in_vain: false,
    }
}

/// All there is for what changes no object by itself: deletes, calls like evictions, streams, reviews.
pub async fn admit(call: &Call, step: Step<'_>, object: Option<&mut Draft>, old: Option<&Draft>) -> Result<(), StatusError> {
    if step.is_admitted {
        return Ok(());
    }
    let mut request = request(call, step, object, old);
    call.core.admission.mutate(&mut request).await?;
    call.core.admission.validate(&mut request).await
}

/// The same for a call whose body has a type of its own: Binding, Eviction, TokenRequest. Gives it back as admission made it.
pub async fn admit_body<T>(call: &Call, step: Step<'_>, mut body: T) -> Result<T, StatusError>
where
    T: Metadata<Ty = ObjectMeta> + Codec + Clone + Send + Sync + 'static,
{
    body.metadata_mut().namespace = call.namespace().map(str::to_owned);
    let mut draft = Draft::part(body);
    admit(call, step, Some(&mut draft), None).await?;
    draft.get::<T>().cloned().ok_or_else(|| StatusError::internal("admission changed the type of the request's body"))
}

/// Everything that may change what the caller wants: defaults, then admission. Who owns which fields is noted between them: what admission adds is nobody's.
pub async fn shape(
    call: &Call,
    step: Step<'_>,
    wanted: &mut Draft,
    old: Option<&super::update::Current>,
    ownership: &Ownership,
) -> Result<(), StatusError> {
    let row = &*call.resource.row;
    row.default_fields(wanted.object_mut(), &call.core.features);
    if call.verb != "patch" {
        drop_repeated_owners(call, wanted, "");
    }
    let owners = super::ownership::after(call, old, wanted.object_mut(), ownership);
    wanted.set_owners(owners);
    let old = old.map(|old| &old.object);
    if !step.is_admitted {
        call.core.admission.mutate(&mut request(call, step, Some(&mut *wanted), old)).await?;
    }
    row.default_fields(wanted.object_mut(), &call.core.features);
    drop_repeated_owners(call, wanted, " after mutating admission happens");
    Ok(())
}

/// References that are alike in everything count once (dedupOwnerReferences in endpoints/handlers/rest.go).
fn drop_repeated_owners(call: &Call, wanted: &mut Draft, when: &str) {
    let Some(all) = wanted.meta().owner_references.as_ref().filter(|all| all.len() > 1) else { return };
    let mut seen = HashSet::new();
    let (kept, repeated): (Vec<_>, Vec<_>) = all.iter().partition(|owner| seen.insert(owner.encode()));
    if repeated.is_empty() {
        return;
    }
    let uids = repeated.iter().map(|owner| owner.uid.as_str()).collect::<Vec<_>>().join(", ");
    call.record.warn([format!(
        ".metadata.ownerReferences contains duplicate entries{when}; API server dedups owner references in 1.20+, and may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {uids}"
    )]);
    wanted.meta_mut().owner_references = Some(kept.into_iter().cloned().collect());
}

/// From what is wanted to what may be stored: the kind's own rules, then those of admission.
pub async fn check(call: &Call, step: Step<'_>, wanted: &mut Draft, old: Option<&Draft>) -> Result<Passed, StatusError> {
    drop_disabled(call, wanted.object_mut(), old.map(Draft::object));
    prepare(call, wanted.object_mut(), old.map(Draft::object));
    if let Some(row) = call.resource.row.in_release() {
        // Hooks and admission plugins work on the newest types.
        row.drop_unknown(wanted.object_mut());
    }
    if call.subresource().is_empty() {
        kinds::stamps::taints(wanted.object_mut(), old.map(Draft::object), &write::now());
    }
    let reserved = match call.subresource() {
        "" => Some(call.core.effects.reserve(&call.core.objects, wanted.object_mut(), old.map(Draft::object), step.dry_run)?),
        _ => None,
    };
    if let Some(old) = old {
        count(call, wanted.object_mut(), old.object());
    }
    validate(call, step.name, wanted.object(), old.map(Draft::object))?;
    let mut request = request(call, step, Some(wanted), old);
    if !step.is_admitted {
        call.core.admission.validate(&mut request).await?;
    }
    Ok(Passed { reserved, charges: request.charges })
}

/// Removes the fields of disabled features, unless the stored object already uses the feature. As upstream, they stay in managedFields.
fn drop_disabled(call: &Call, wanted: &mut dyn Object, old: Option<&dyn Object>) {
    let Some(row) = call.resource.row.in_release() else { return };
    row.drop_disabled_unless(wanted, |new| {
        old.map(|old| row.disabled_in(old)).or_else(|| disabled_in_deployment(call, new)).unwrap_or_default()
    });
}

/// The disabled features that a new ReplicaSet inherits from its Deployment. Without them the templates would never be equal,
/// and the Deployment controller would create ReplicaSets without end. The pods do not inherit them.
fn disabled_in_deployment(call: &Call, wanted: &dyn Object) -> Option<Vec<Gate>> {
    let owner = wanted.get::<ReplicaSet>()?.metadata.owner_references.as_ref()?.iter().find(|owner| owner.controller == Some(true))?;
    let deployment = call.core.objects.get::<Deployment>(call.namespace(), &owner.name)?;
    let row = call.core.objects.table.find_stored("apps", "deployments")?.row.in_release()?;
    (deployment.metadata.uid.as_ref() == Some(&owner.uid)).then(|| row.disabled_in(&*deployment))
}

/// Takes from the stored object what this write may not change.
fn prepare(call: &Call, wanted: &mut dyn Object, old: Option<&dyn Object>) {
    let Some(old) = old else { return call.resource.row.prepare_create(wanted, &call.core.features) };
    sub::prepare(call, wanted, old);
    let part = call.subresource();
    kinds::parts::of(call.info(), part).kept.restore(wanted.meta_mut(), old.meta());
    if !part.is_empty() {
        kinds::stamps::set(wanted, old, &write::now());
    }
}

/// Neither a status nor a binding is a change of what is wanted: upstream's strategies count in PrepareForUpdate, which a binding does not pass.
fn count(call: &Call, wanted: &mut dyn Object, old: &dyn Object) {
    let counts = call.info().has_generation && !matches!(call.subresource(), "status" | "binding");
    if counts && call.resource.row.spec_changed(wanted, old) {
        wanted.meta_mut().generation = Some(old.meta().generation.unwrap_or(0) + 1);
    }
}

fn validate(call: &Call, name: &str, wanted: &dyn Object, old: Option<&dyn Object>) -> Result<(), StatusError> {
    let (row, features) = (&*call.resource.row, &call.core.features);
    let mut errors = FieldErrors::default();
    if !old.is_some_and(|old| kinds::validation::is_meta_as_valid_as(wanted.meta(), old.meta())) {
        kinds::validation::object_meta(call.info(), wanted.meta(), &mut errors);
    }
    match old {
        None => kinds::validation::created(row, wanted, &mut errors, features),
        Some(old) => {
            kinds::validation::object_meta_update(wanted.meta(), old.meta(), &mut errors);
            kinds::validation::changed(row, call.subresource(), wanted, old, &mut errors, features);
        }
    }
    if errors.is_empty() {
        super::certificates::validate(wanted, old, &mut errors);
    }
    write::invalid(call, name, &errors)?;
    if call.subresource().is_empty() {
        call.record.warn(kinds::warnings::of(row, wanted, old, features));
        call.record.warn(key_pairs::fault(wanted));
    } else if call.subresource() == "status" {
        call.record.warn(kinds::warnings::of_status(wanted, features));
    }
    Ok(())
}
