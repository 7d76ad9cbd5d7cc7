//! Turns the versions that a scan found into a range response: filters, order, limit, as in etcd (server/etcdserver/txn/range.go).

use bytes::Bytes;

use crate::index::{Found, Item, Keep};
use crate::kv::{KeyValue, KvError, LeaseId, RangeRequest, RangeResponse, Revision, SortOrder, SortTarget};
use crate::shelf::Shelf;

/// What a scan has to keep for this request; one more than the limit tells whether there is more.
pub(crate) fn keep(request: &RangeRequest) -> Keep {
    let items = if request.count_only {
        0
    } else if request.limit == 0 || request.sort_order != SortOrder::None || has_filter(request) {
        usize::MAX
    } else {
        request.limit.saturating_add(1)
    };
    Keep { items, values: !request.keys_only || by_value(request) }
}

fn by_value(request: &RangeRequest) -> bool {
    request.sort_target == SortTarget::Value
}

fn has_filter(request: &RangeRequest) -> bool {
    request.min_mod_revision != 0 || request.max_mod_revision != 0 || request.min_create_revision != 0 || request.max_create_revision != 0
}

/// The answer to a range, its rows where they are in memory: for who writes them into a buffer of his own.
#[derive(Debug)]
pub struct Rows {
    /// The store's when the request was served.
    pub revision: Revision,
    pub more: bool,
    /// Live keys in the range, whether they are among the rows or not.
    pub count: i64,
    items: Vec<Item>,
    keys_only: bool,
}

/// A key as it was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub create_revision: Revision,
    pub mod_revision: Revision,
    pub version: i64,
    pub lease: LeaseId,
}

impl Rows {
    pub fn iter(&self) -> impl Iterator<Item = Row<'_>> {
        self.items.iter().map(|Item { version, value }| Row {
            key: &version.key,
            value: value.as_deref().filter(|_| !self.keys_only).unwrap_or_default(),
            create_revision: version.create_revision,
            mod_revision: version.mod_revision,
            version: version.version,
            lease: version.lease,
        })
    }

    pub fn into_response(self) -> RangeResponse {
        let Self { revision, more, count, items, keys_only } = self;
        let kvs = items.into_iter().map(|item| if keys_only { KeyValue { value: Bytes::new(), ..item.into_kv() } } else { item.into_kv() });
        RangeResponse { revision, kvs: kvs.collect(), more, count }
    }
}

/// `revision` is the store's when the request was served. Blocks on the disk where values are not in memory.
pub(crate) fn rows(request: &RangeRequest, revision: Revision, found: Found, shelf: &Shelf) -> Result<Rows, KvError> {
    let Found { mut items, count } = found;
    if has_filter(request) {
        items.retain(|Item { version, .. }| {
            within(version.mod_revision, request.min_mod_revision, request.max_mod_revision)
                && within(version.create_revision, request.min_create_revision, request.max_create_revision)
        });
    }
    if by_value(request) {
        shelf.fill(&mut items)?;
    }
    sort(request, &mut items);
    let more = request.limit > 0 && items.len() > request.limit;
    if more {
        items.truncate(request.limit);
    }
    shelf.fill(&mut items)?;
    Ok(Rows { revision, more, count, items, keys_only: request.keys_only })
}

fn within(revision: Revision, min: Revision, max: Revision) -> bool {
    (min == 0 || revision >= min) && (max == 0 || revision <= max)
}

fn sort(request: &RangeRequest, items: &mut [Item]) {
    let order = match (request.sort_target, request.sort_order) {
        // A scan already gives the order of keys; any other target without an order means ascending.
        (SortTarget::Key, SortOrder::None | SortOrder::Ascend) => return,
        (_, SortOrder::None) => SortOrder::Ascend,
        (_, order) => order,
    };
    // Equal ones keep the order of keys both ways, as Go's sort of a short list does.
    items.sort_by(|left, right| {
        let (a, b) = (&left.version, &right.version);
        let ascending = match request.sort_target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::CreateRevision => a.create_revision.cmp(&b.create_revision),
            SortTarget::ModRevision => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => left.value.cmp(&right.value),
        };
        if order == SortOrder::Descend { ascending.reverse() } else { ascending }
    });
}
