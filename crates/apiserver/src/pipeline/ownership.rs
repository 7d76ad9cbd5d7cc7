//! Which manager set which fields: the one place that asks `kinds` to keep metadata.managedFields.

use std::sync::atomic::Ordering;

use api::StatusError;
use kinds::Object;
use kinds::apply::{FieldManager, Owners};

use super::call::Call;
use super::update::Current;
use super::write::{self, Ownership};

fn field_manager<'a>(call: &'a Call, manager: &'a str) -> Option<FieldManager<'a>> {
    Some(FieldManager {
        manager,
        subresource: call.subresource(),
        part: kinds::parts::of(call.info(), call.subresource()),
        api_version: &call.resource.api_version,
        schema: call.resource.row.schema()?,
        now: base::clock::now(),
    })
}

/// The list of owners after a write that makes `new`. The writer owns what differs from `old`. To be called before admission changes anything: what that
/// adds is nobody's. From here on the list travels beside the object, which is copied and compared many times. Kinds without a schema are not tracked.
pub fn after(call: &Call, old: Option<&Current>, new: &mut dyn Object, ownership: &Ownership) -> Option<Owners> {
    let live = old.and_then(|old| old.object.owners());
    let sent = kinds::apply::take_owners(new);
    let manager = match ownership {
        Ownership::Update(manager) => field_manager(call, manager),
        Ownership::Embedded => return sent,
        Ownership::Applied(owners) => return owners.lock().clone(),
        Ownership::Keep => None,
    };
    let Some(manager) = manager else { return sent.or_else(|| live.cloned()) };
    let by_values = || manager.changes(old.map(|old| old.json(call)), &write::finish(call, new));
    let is_only_metadata = old.is_some_and(|old| old.is_only_metadata.load(Ordering::Relaxed));
    let changes = manager.changes_of_parts(old.map(|old| old.object.object()), new, is_only_metadata).unwrap_or_else(by_values);
    manager.track(changes, live, sent.as_ref())
}

pub fn applier<'a>(call: &'a Call, manager: &'a str) -> Result<FieldManager<'a>, StatusError> {
    field_manager(call, manager).ok_or_else(|| StatusError::internal("the kind has no schema to apply by"))
}
