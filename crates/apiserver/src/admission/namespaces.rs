//! NamespaceExists and NamespaceAutoProvision: what is written to a namespace that does not exist is refused, or makes it
//! (plugin/pkg/admission/namespace).

use std::sync::{Arc, OnceLock};

use api::StatusError;
use api::core::v1::Namespace;
use api::meta::v1::ObjectMeta;
use base::Boxed;
use kube::api::{Api, PostParams};

use super::{AdmissionRequest, Operation, Plugin};
use crate::Objects;

/// Asks the store where the cache does not know it yet.
pub async fn find(objects: &Objects, name: &str) -> Result<Arc<Namespace>, StatusError> {
    if let Some(namespace) = objects.get::<Namespace>(None, name) {
        return Ok(namespace);
    }
    let stored = objects.read::<Namespace>(None, name).await?;
    stored.map(Arc::new).ok_or_else(|| StatusError::not_found("", "namespaces", name))
}

fn is_within(request: &AdmissionRequest<'_>) -> bool {
    let is_namespace = request.info.group.is_empty() && request.info.resource == "namespaces";
    !request.namespace.is_empty() && !is_namespace
}

pub struct NamespaceExists {
    objects: Objects,
}

impl NamespaceExists {
    pub fn new(objects: Objects) -> Self {
        Self { objects }
    }
}

impl Plugin for NamespaceExists {
    fn name(&self) -> &'static str {
        "NamespaceExists"
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if request.operation != Operation::Connect && is_within(request) {
                find(&self.objects, request.namespace).await?;
            }
            Ok(())
        })
    }
}

pub struct NamespaceAutoProvision {
    objects: Objects,
    client: OnceLock<kube::Client>,
}

impl NamespaceAutoProvision {
    pub fn new(objects: Objects) -> Self {
        Self { objects, client: OnceLock::new() }
    }
}

impl Plugin for NamespaceAutoProvision {
    fn name(&self) -> &'static str {
        "NamespaceAutoProvision"
    }

    fn connect(&self, client: &kube::Client, _tasks: &base::Tasks) {
        // A second start in one process keeps the first client: both reach the same server.
        _ = self.client.set(client.clone());
    }

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if request.operation != Operation::Create || request.dry_run || !is_within(request) {
                return Ok(());
            }
            let Some(client) = self.client.get().filter(|_| self.objects.get::<Namespace>(None, request.namespace).is_none()) else {
                return Ok(());
            };
            let metadata = ObjectMeta { name: Some(request.namespace.to_owned()), ..ObjectMeta::default() };
            let made = Api::all(client.clone()).create(&PostParams::default(), &Namespace { metadata, ..Namespace::default() }).await;
            match made {
                Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
                Err(error) => Err(StatusError::internal(error)),
                Ok(_) => Ok(()),
            }
        })
    }
}
