//! A write as expressions see it: its objects in the version that a policy asks for, the request, the namespace. And how a policy says no.

use std::sync::Arc;

use api::StatusError;
use api::core::v1::Namespace;
use api::meta::v1::StatusCause;
use cel::{Program, Question};
use codec::Codec;
use kinds::expressions::{NAMESPACE, REQUEST};
use serde_json::Value;

use super::Subject;
use crate::Objects;
use crate::admission::{AdmissionRequest, forbid};
use crate::callouts::Callouts;
use crate::table::Resource;
use crate::webhooks::Versioned;

/// What a policy's expressions read of all that takes time to make: `request`, `namespaceObject`.
#[derive(Clone, Copy)]
pub struct Reads {
    pub request: bool,
    pub namespace: bool,
}

impl Reads {
    pub fn add(&mut self, program: &Program) {
        self.request |= program.reads(REQUEST);
        self.namespace |= program.reads(NAMESPACE);
    }
}

pub struct Shown {
    pub versioned: Versioned,
    request: Value,
    namespace: Value,
}

impl Shown {
    pub async fn new(
        objects: &Objects,
        callouts: &Callouts,
        request: &AdmissionRequest<'_>,
        resource: Arc<Resource>,
        reads: Reads,
    ) -> Result<Self, StatusError> {
        let versioned = Versioned::new(callouts, request, resource).await?;
        let is_namespace = request.info.group.is_empty() && request.info.resource == "namespaces";
        let namespace = match request.namespace {
            name if !reads.namespace || name.is_empty() || is_namespace => Value::Null,
            name => match objects.get::<Namespace>(None, name) {
                Some(found) => found.encode_value(),
                // It may be too new for the cache.
                None => {
                    let found = objects.read::<Namespace>(None, name).await?;
                    found.ok_or_else(|| StatusError::not_found("", "namespaces", name))?.encode_value()
                }
            },
        };
        let some = if versioned.object.is_null() { &versioned.old } else { &versioned.object };
        let described = if reads.request { request.described(&versioned.resource, some).into() } else { Value::Null };
        Ok(Self { request: described, versioned, namespace })
    }

    pub fn subject<'a>(&'a self, params: &'a Value) -> Subject<'a> {
        let Versioned { object, old, .. } = &self.versioned;
        Subject { object, old, request: &self.request, namespace: &self.namespace, params }
    }
}

/// `authorizer.requestResource`.
pub fn own_resource(request: &AdmissionRequest<'_>) -> Question {
    Question {
        group: request.info.group.into(),
        resource: request.info.resource.into(),
        subresource: request.subresource.into(),
        namespace: request.namespace.into(),
        name: request.name.into(),
        ..Question::default()
    }
}

/// The end of a write that a policy does not want.
pub fn refusal(request: &AdmissionRequest<'_>, message: String, reason: String) -> StatusError {
    let mut error = forbid(request, &message);
    let code = match reason.as_str() {
        "Unauthorized" => 401,
        "Forbidden" => 403,
        "RequestEntityTooLarge" => 413,
        _ => 422,
    };
    let status = &mut error.0;
    (status.code, status.reason) = (Some(code), Some(reason));
    let causes = &mut status.details.get_or_insert_default().causes;
    causes.get_or_insert_default().push(StatusCause { message: Some(message), ..StatusCause::default() });
    error
}
