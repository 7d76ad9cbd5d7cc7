//! OwnerReferencesPermissionEnforcement: only who may delete an object makes it depend on others, and only who may change an owner's
//! finalizers blocks that owner's deletion (plugin/pkg/admission/gc).

use std::sync::Arc;

use api::StatusError;
use api::meta::v1::OwnerReference;
use base::Boxed;

use super::{AdmissionRequest, Operation, Plugin, forbid};
use crate::Objects;
use crate::auth::{Attributes, Authorizer};

pub struct OwnerReferences {
    authorizer: Arc<dyn Authorizer>,
    objects: Objects,
}

impl OwnerReferences {
    pub fn new(authorizer: Arc<dyn Authorizer>, objects: Objects) -> Self {
        Self { authorizer, objects }
    }

    async fn may(&self, asked: Attributes<'_>) -> bool {
        self.authorizer.authorize(&asked).await.is_allowed()
    }
}

fn blocking(owners: Option<&Vec<OwnerReference>>) -> Vec<&OwnerReference> {
    owners.into_iter().flatten().filter(|owner| owner.block_owner_deletion == Some(true)).collect()
}

impl Plugin for OwnerReferences {
    fn name(&self) -> &'static str {
        "OwnerReferencesPermissionEnforcement"
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            // Status and other subresources cannot change owners; pods come with theirs from the controller that makes them.
            let writes = matches!(request.operation, Operation::Create | Operation::Update);
            if !writes || !request.subresource.is_empty() {
                return Ok(());
            }
            let new = request.new_object().and_then(|object| object.meta().owner_references.as_ref());
            let old = request.old_object().and_then(|object| object.meta().owner_references.as_ref());
            if old.filter(|list| !list.is_empty()) == new.filter(|list| !list.is_empty()) {
                return Ok(());
            }
            let base = Attributes {
                user: request.user,
                verb: "delete",
                is_resource: true,
                group: request.info.group,
                version: request.info.version,
                resource: request.info.resource,
                subresource: "",
                namespace: request.namespace,
                name: request.name,
                path: "",
                field_selector: "",
                label_selector: "",
            };
            if request.operation == Operation::Update && !self.may(base).await {
                return Err(forbid(request, "cannot set an ownerRef on a resource you can't delete: "));
            }
            let known = blocking(old);
            for owner in blocking(new).into_iter().filter(|owner| !known.contains(owner)) {
                let (group, version) = owner.api_version.split_once('/').unwrap_or(("", &owner.api_version));
                let Some(info) = self.objects.info_of(group, version, &owner.kind) else {
                    let cause = format!(
                        "cannot set blockOwnerDeletion in this case because cannot find RESTMapping for APIVersion {} Kind {}",
                        owner.api_version, owner.kind
                    );
                    return Err(forbid(request, cause));
                };
                let namespace = if info.is_namespaced() { request.namespace } else { "" };
                let (resource, subresource) = (info.resource, "finalizers");
                if !self
                    .may(Attributes { verb: "update", group, version, resource, subresource, namespace, name: &owner.name, ..base })
                    .await
                {
                    let cause = "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on: ";
                    return Err(forbid(request, cause));
                }
            }
            Ok(())
        })
    }
}
