//! Asks the API server what the objects of a namespace use. Nothing is kept: a page of whole objects at a time for those whose fields count, a number
//! for all others.

use std::collections::HashMap;
use std::fmt::Debug;

use api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuotaSpec, Service};
use api::quantity::{Amount, Format};
use api::quota::{self, Scoped, Usage, devices};
use api::resource::v1::{DeviceClass, ResourceClaim};
use client::{Api, Client, Object};
use kube::api::ListParams;
use kube::core::NamespaceResourceScope;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use super::plan::Counted;
use crate::common::discovery::{self, Metadata, Resource};
use crate::frame::Result;

/// Whole pods are big.
const PAGE: u32 = 100;

pub struct Counter {
    client: Client,
    /// What discovery said last.
    resources: Mutex<HashMap<Counted, Resource>>,
}

impl Counter {
    pub fn new(client: Client) -> Self {
        Self { client, resources: Mutex::default() }
    }

    /// What the objects of a resource use of a quota; nothing if the resource is unknown.
    pub async fn usage(&self, namespace: &str, quota: &ResourceQuotaSpec, counted: &Counted) -> Result<Option<Usage>> {
        let (group, resource) = (counted.0.as_str(), counted.1.as_str());
        if quota::has_scopes(quota) && !matches!((group, resource), ("", "pods" | "persistentvolumeclaims")) {
            return Ok(Some(Usage::new()));
        }
        let now = base::clock::now();
        Ok(Some(match (group, resource) {
            ("", "pods") => {
                self.sum(namespace, |pod: &Pod| if quota::chooses(quota, Scoped::Pod(pod)) { quota::pod(pod, now) } else { Usage::new() })
                    .await?
            }
            ("", "services") => self.sum::<Service>(namespace, quota::service).await?,
            ("", "persistentvolumeclaims") => {
                let is_chosen = |claim: &PersistentVolumeClaim| quota::chooses(quota, Scoped::Claim(claim));
                self.sum(namespace, |claim: &PersistentVolumeClaim| if is_chosen(claim) { quota::claim(claim) } else { Usage::new() })
                    .await?
            }
            // The group may be switched off.
            ("resource.k8s.io", "resourceclaims") if self.resource(counted).await?.is_some() => self.claims(namespace).await?,
            _ => {
                let Some(known) = self.resource(counted).await? else { return Ok(None) };
                match number(&known.in_namespace(&self.client, namespace)).await {
                    Ok(number) => {
                        let number = Amount::from_int(number, Format::DecimalSi);
                        quota::count(group, resource).into_keys().map(|name| (name, number)).collect()
                    }
                    Err(error) => {
                        // Its version may have gone.
                        self.resources.lock().remove(counted);
                        return Err(error.into());
                    }
                }
            }
        }))
    }

    /// A namespaced resource, as it is called in the API now.
    pub async fn resource(&self, counted: &Counted) -> Result<Option<Resource>> {
        if let Some(known) = self.resources.lock().get(counted) {
            return Ok(Some(known.clone()));
        }
        let found = discovery::resources(&self.client).await?;
        let found = found.into_iter().filter(|resource| resource.namespaced && resource.can("list") && resource.can("watch"));
        let mut resources = self.resources.lock();
        *resources = found.map(|resource| ((resource.api.group.clone(), resource.api.plural.clone()), resource)).collect();
        Ok(resources.get(counted).cloned())
    }

    async fn claims(&self, namespace: &str) -> Result<Usage> {
        let claims = Api::<ResourceClaim>::namespaced(self.client.clone(), namespace).list(&ListParams::default()).await?.items;
        let mut sum = Usage::new();
        if claims.is_empty() {
            return Ok(sum);
        }
        let classes = Api::<DeviceClass>::all(self.client.clone()).list(&ListParams::default()).await?.items;
        let pods = Api::<Pod>::namespaced(self.client.clone(), namespace);
        for claim in &claims {
            let owners = match devices::owner(claim).filter(|owner| api::names::dns_subdomain(&owner.name).is_empty()) {
                // This controller may list pods, but not get them.
                Some(owner) => pods.list(&ListParams::default().fields(&format!("metadata.name={}", owner.name))).await?.items,
                None => Vec::new(),
            };
            let pod = owners.iter().find(|pod| devices::is_covered(claim, pod, &claims));
            let charged = pod.map(|pod| quota::pod(pod, base::clock::now())).unwrap_or_default();
            quota::add_all(&mut sum, devices::usage(claim, &classes, &charged));
        }
        Ok(sum)
    }

    async fn sum<K>(&self, namespace: &str, usage: impl Fn(&K) -> Usage) -> Result<Usage>
    where
        K: Object<DynamicType = ()> + kube::Resource<Scope = NamespaceResourceScope> + DeserializeOwned + Debug,
    {
        let objects = Api::<K>::namespaced(self.client.clone(), namespace);
        let (mut sum, mut params) = (Usage::new(), ListParams::default().limit(PAGE));
        loop {
            let page = objects.list(&params).await?;
            page.items.iter().for_each(|object| quota::add_all(&mut sum, usage(object)));
            match page.metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => params.continue_token = Some(token),
                None => return Ok(sum),
            }
        }
    }
}

/// How many objects there are: the server says how many come after the first.
async fn number(objects: &Api<Metadata>) -> Result<i64, kube::Error> {
    let (mut number, mut params) = (0, ListParams::default().limit(1));
    loop {
        let page = objects.list(&params).await?;
        number += i64::try_from(page.items.len()).unwrap_or(i64::MAX);
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            None => return Ok(number),
            Some(token) => match page.metadata.remaining_item_count {
                Some(remaining) => return Ok(number + remaining),
                None => params = ListParams::default().limit(500).continue_token(&token),
            },
        }
    }
}
