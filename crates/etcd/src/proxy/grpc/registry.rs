//! `--resolver-prefix`: proxies register under a lease, and appear as the members of the cluster. The format is that of etcd's gRPC naming API.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::uri::PathAndQuery;
use serde_json::{Value, json};
use tonic::Status;

use super::GrpcProxy;
use super::backend::{Caller, PUT};
use crate::pb;

const RETRY: Duration = Duration::from_secs(1);

impl GrpcProxy {
    pub(super) async fn stay_registered(self: Arc<Self>) {
        loop {
            match self.register().await {
                Ok(()) => tracing::warn!("the proxy's registration expired; registering again"),
                Err(status) => tracing::warn!(error = status.message(), "cannot register the proxy; retrying"),
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Returns when the lease is lost.
    async fn register(&self) -> Result<(), Status> {
        let (address, ttl) = (&self.options.advertise_client_url, self.options.resolver_ttl);
        let mut leases = pb::lease_client::LeaseClient::new(self.backend.transport());
        let id = leases.lease_grant(pb::LeaseGrantRequest { ttl: ttl.into(), id: 0 }).await?.into_inner().id;
        let key = format!("{}/{address}", self.options.resolver_prefix).into();
        let value = json!({"Op": 0, "Addr": address, "Metadata": json!({"name": hostname()}).to_string()}).to_string().into();
        let put = pb::PutRequest { key, value, lease: id, ..Default::default() };
        let _: pb::PutResponse = self.backend.call(PathAndQuery::from_static(PUT), &Caller::default(), put).await?;
        tracing::info!(address, ttl, "registered the proxy");
        // One call per renewal, so that renewals end with this task.
        loop {
            tokio::time::sleep(Duration::from_secs(ttl.into()) / 3).await;
            let request = futures::stream::iter([pb::LeaseKeepAliveRequest { id }]);
            if leases.lease_keep_alive(request).await?.into_inner().message().await?.is_none_or(|renewal| renewal.ttl <= 0) {
                return Ok(());
            }
        }
    }

    /// Clients that sync their endpoints from the member list keep using the proxies.
    pub(super) async fn member_list(&self, caller: &Caller) -> Result<pb::MemberListResponse, Status> {
        let mut members = Vec::new();
        if !self.options.resolver_prefix.is_empty() {
            let key = Bytes::from(format!("{}/", self.options.resolver_prefix));
            let request = pb::RangeRequest { range_end: store::prefix_end(&key), key, serializable: true, ..Default::default() };
            members.extend(self.backend.range(caller, request).await?.kvs.iter().filter_map(|pair| registered(&pair.value)));
        }
        if members.is_empty() {
            members.push(member(&hostname(), &self.options.advertise_client_url));
        }
        Ok(pb::MemberListResponse { header: Some(pb::ResponseHeader::default()), members })
    }
}

fn registered(value: &[u8]) -> Option<pb::Member> {
    let entry: Value = serde_json::from_slice(value).ok()?;
    let metadata: Value = serde_json::from_str(entry["Metadata"].as_str()?).ok()?;
    Some(member(metadata["name"].as_str()?, entry["Addr"].as_str()?))
}

fn member(name: &str, address: &str) -> pb::Member {
    pb::Member { name: name.into(), client_ur_ls: vec![address.into()], ..Default::default() }
}

fn hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
