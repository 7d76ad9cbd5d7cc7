//! Kinds that are answered and never stored: reviews of tokens and access, what nodes and pods use, and `bindings` as a resource of its own.

use api::StatusError;
use bytes::Bytes;
use http::Response;

use super::call::Call;
use super::select::Selection;
use super::stages::{self, Step};
use super::{body, components, create, sub};
use crate::admission::{Draft, Operation};
use crate::resource_metrics;
use crate::transport::body::Body;
use crate::transport::response::method_not_allowed;

pub async fn serve(call: &mut Call, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
    match (call.info().group, call.info().resource, call.verb) {
        ("", "componentstatuses", "list") => components::list(call).await,
        ("", "componentstatuses", "get") => components::one(call).await,
        ("", "bindings", "create") => sub::binding::create_alone(call, bytes).await,
        (resource_metrics::GROUP, _, "get" | "list") => {
            let selection = Selection::of(call)?;
            let found = resource_metrics::answer(call, |entry| selection.matches(entry)).await?;
            sub::reply(call, 200, &found)
        }
        (_, _, "create") => {
            let object = body::object(call, bytes)?;
            let mut object = body::normal(call, object)?;
            create::check_namespace(call, &mut object.meta_mut().namespace)?;
            create::wipe_meta(object.meta_mut());
            let row = call.resource.row.clone();
            row.default_fields(object.as_mut(), &call.core.features);
            // The review of a token has words of its own for one that is missing.
            if call.info().resource != "tokenreviews" {
                let mut errors = api::FieldErrors::default();
                row.validate(object.as_ref(), &mut errors, &call.core.features);
                super::write::invalid(call, "", &errors)?;
            }
            let name = object.meta().name.clone().unwrap_or_default();
            let mut object = Draft::new(row, "", object);
            stages::admit(call, Step::new(Operation::Create, &name, call.is_dry_run()?), Some(&mut object), None).await?;
            let namespace = call.namespace().unwrap_or_default().to_owned();
            call.core.auth.reviews.review(&call.user, &namespace, object.object_mut()).await?;
            sub::reply(call, 201, &object.to_value())
        }
        _ => Err(method_not_allowed()),
    }
}
