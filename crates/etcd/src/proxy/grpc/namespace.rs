//! `--namespace`: adds a prefix to the keys of requests, and strips it from responses.

use bytes::Bytes;

use crate::pb::request_op::Request;
use crate::pb::response_op::Response;
use crate::pb::{self, v3electionpb as election, v3lockpb as lock};

pub struct Namespace(pub Bytes);

impl Namespace {
    /// An empty key stays empty, for the member to reject.
    fn add(&self, key: &mut Bytes) {
        if !key.is_empty() {
            self.prepend(key);
        }
    }

    fn prepend(&self, key: &mut Bytes) {
        if !self.0.is_empty() {
            *key = [&self.0[..], &key[..]].concat().into();
        }
    }

    /// A range without an upper bound ends with the namespace.
    fn add_to_end(&self, end: &mut Bytes) {
        if end.as_ref() == b"\0" && !self.0.is_empty() {
            *end = store::prefix_end(&self.0);
        } else {
            self.add(end);
        }
    }

    fn add_to_range(&self, key: &mut Bytes, end: &mut Bytes) {
        if end.is_empty() {
            self.add(key)
        } else {
            self.prepend(key)
        }
        self.add_to_end(end);
    }

    fn strip(&self, key: &mut Bytes) {
        if key.starts_with(&self.0) {
            *key = key.slice(self.0.len()..);
        }
    }

    fn strip_all<'a>(&self, pairs: impl IntoIterator<Item = &'a mut pb::KeyValue>) {
        pairs.into_iter().for_each(|pair| self.strip(&mut pair.key));
    }

    fn add_to_leader(&self, leader: Option<&mut election::LeaderKey>) {
        leader.into_iter().flat_map(|leader| [&mut leader.name, &mut leader.key]).for_each(|key| self.prepend(key));
    }
}

/// A message that the proxy decodes.
pub trait Keyed: prost::Message + Default + Clone + 'static {
    fn translate(&mut self, _namespace: &Namespace) {}
}

macro_rules! keyed {
    ($message:ident, $namespace:ident; $($type:ty => $body:expr,)*) => {$(
        impl Keyed for $type {
            fn translate(&mut self, $namespace: &Namespace) {
                let $message = self;
                $body;
            }
        }
    )*};
}

keyed! { request, namespace;
    pb::RangeRequest => namespace.add_to_range(&mut request.key, &mut request.range_end),
    pb::PutRequest => namespace.add(&mut request.key),
    pb::DeleteRangeRequest => namespace.add_to_range(&mut request.key, &mut request.range_end),
    pb::WatchCreateRequest => {
        // Members accept an empty key here.
        namespace.prepend(&mut request.key);
        namespace.add_to_end(&mut request.range_end);
    },
    pb::TxnRequest => {
        request.compare.iter_mut().for_each(|compare| namespace.add_to_range(&mut compare.key, &mut compare.range_end));
        for operation in request.success.iter_mut().chain(&mut request.failure).filter_map(|operation| operation.request.as_mut()) {
            match operation {
                Request::RequestRange(range) => range.translate(namespace),
                Request::RequestPut(put) => put.translate(namespace),
                Request::RequestDeleteRange(delete) => delete.translate(namespace),
                Request::RequestTxn(txn) => txn.translate(namespace),
            }
        }
    },
    lock::LockRequest => namespace.prepend(&mut request.name),
    lock::UnlockRequest => namespace.add(&mut request.key),
    election::CampaignRequest => namespace.prepend(&mut request.name),
    election::LeaderRequest => namespace.prepend(&mut request.name),
    election::ProclaimRequest => namespace.add_to_leader(request.leader.as_mut()),
    election::ResignRequest => namespace.add_to_leader(request.leader.as_mut()),
}

keyed! { response, namespace;
    pb::RangeResponse => namespace.strip_all(&mut response.kvs),
    pb::PutResponse => namespace.strip_all(&mut response.prev_kv),
    pb::DeleteRangeResponse => namespace.strip_all(&mut response.prev_kvs),
    pb::WatchResponse => namespace.strip_all(response.events.iter_mut().flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv))),
    pb::TxnResponse => for operation in response.responses.iter_mut().filter_map(|operation| operation.response.as_mut()) {
        match operation {
            Response::ResponseRange(range) => range.translate(namespace),
            Response::ResponsePut(put) => put.translate(namespace),
            Response::ResponseDeleteRange(delete) => delete.translate(namespace),
            Response::ResponseTxn(txn) => txn.translate(namespace),
        }
    },
    pb::LeaseTimeToLiveResponse => {
        response.keys.retain(|key| key.starts_with(&namespace.0));
        response.keys.iter_mut().for_each(|key| namespace.strip(key));
    },
    lock::LockResponse => namespace.strip(&mut response.key),
    election::LeaderResponse => namespace.strip_all(&mut response.kv),
    election::CampaignResponse => if let Some(leader) = &mut response.leader {
        namespace.strip(&mut leader.name);
        namespace.strip(&mut leader.key);
    },
}

impl Keyed for pb::LeaseTimeToLiveRequest {}
impl Keyed for lock::UnlockResponse {}
impl Keyed for election::ProclaimResponse {}
impl Keyed for election::ResignResponse {}
