//! A node's heartbeat, stored in an annotation of its Lease. Every write is a compare-and-swap.

use api::coordination::v1::Lease;
use client::{Api, Client, ResourceExt};
use serde::{Deserialize, Serialize};

use super::{Millis, NEIGHBORS};

const ANNOTATION: &str = "oxikube.io/fencing";

pub fn leases(client: &Client) -> Api<Lease> {
    Api::namespaced(client.clone(), "kube-node-lease")
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Promise {
    /// The only nodes whose vouches renew the lease.
    pub neighbors: Vec<String>,
    pub watchdog_ms: Millis,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    /// One more than in the record that this one replaced.
    pub sequence: u64,
    pub promise: Option<Promise>,
    /// Why there is no promise.
    pub reason: String,
    /// The nodes that this one has recently vouched for. `None` after a restart, when it does not know.
    pub vouched: Option<Vec<String>>,
    /// Set by a control plane, and cleared by the next heartbeat.
    pub fenced: bool,
    /// In Unix milliseconds of the node's clock. A kubelet that renews the Lease later runs without fencing, as after a rollback.
    pub void_after: i64,
}

pub fn renew_time(lease: &Lease) -> i64 {
    lease.spec.as_ref().and_then(|spec| spec.renew_time.as_ref()).map_or(0, |time| time.0.as_millisecond())
}

impl Record {
    pub fn read(lease: &Lease) -> Option<Self> {
        let record: Self = serde_json::from_str(lease.annotations().get(ANNOTATION)?).ok()?;
        let is_bounded = record.promise.as_ref().is_none_or(|promise| promise.neighbors.len() <= NEIGHBORS);
        (is_bounded && renew_time(lease) <= record.void_after).then_some(record)
    }

    pub fn write(&self, lease: &mut Lease) {
        lease.metadata.managed_fields = None;
        lease.annotations_mut().insert(ANNOTATION.into(), serde_json::json!(self).to_string());
    }
}

pub fn is_fenced(lease: &Lease) -> bool {
    Record::read(lease).is_some_and(|record| record.fenced)
}

#[cfg(test)]
mod tests {
    use codec::Codec;

    use super::*;

    #[test]
    fn a_kubelet_that_runs_without_fencing_voids_the_record() {
        let mut lease = Lease::decode_value(&serde_json::json!({"spec": {"renewTime": "1970-01-01T00:00:05.000000Z"}})).unwrap();
        for (void_after, expected) in [(5000, true), (4999, false)] {
            Record { fenced: true, void_after, ..Record::default() }.write(&mut lease);
            assert_eq!(is_fenced(&lease), expected);
        }
    }
}
