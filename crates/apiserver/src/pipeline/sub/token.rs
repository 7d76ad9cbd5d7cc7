//! `serviceaccounts/NAME/token`: asks `auth` for a signed token.

use api::StatusError;
use api::authentication::v1::TokenRequest;
use api::core::v1::ServiceAccount;
use api::features::Gate;
use bytes::Bytes;
use http::Response;

use super::super::call::Call;
use super::super::stages::{self, Step};
use super::super::{body, convert, get, options, write};
use crate::admission::Operation;
use crate::auth::TOKEN_SECONDS;
use crate::transport::body::Body;

pub async fn create(call: &mut Call, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
    let mut request: TokenRequest = body::typed(call, bytes, "authentication.k8s.io/v1", "TokenRequest")?;
    let name = call.name().to_owned();
    let entry = get::read(call, &name).await?.ok_or_else(|| call.not_found(&name))?;
    let object = convert::decode(&call.resource, &entry)?;
    let account = object.get::<ServiceAccount>().ok_or_else(|| StatusError::internal("tokens are for service accounts"))?;
    if let Some(other) = request.metadata.name.as_deref().filter(|other| !other.is_empty() && *other != name) {
        let mut errors = api::FieldErrors::default();
        errors.invalid(&api::Path::new("metadata").child("name"), other, "must match the service account name if specified");
        options::tolerate(call, &errors);
    }
    check_uid(call, account, &request)?;
    request.metadata.uid.clone_from(&account.metadata.uid);
    request.metadata.name = Some(name.clone());
    request.spec.get_or_insert_default().expiration_seconds.get_or_insert(TOKEN_SECONDS);
    let mut request = stages::admit_body(call, Step::new(Operation::Create, &name, call.is_dry_run()?), request).await?;
    call.core.auth.tokens.issue(account, &mut request).await?;
    request.metadata.creation_timestamp = Some(write::now());
    super::reply(call, 201, &request)
}

/// A caller that names a UID must not get a token for a recreated account of the same name.
fn check_uid(call: &Call, account: &ServiceAccount, request: &TokenRequest) -> Result<(), StatusError> {
    let [wanted, actual] = [&request.metadata, &account.metadata].map(|metadata| metadata.uid.as_deref().unwrap_or_default());
    if wanted.is_empty() || wanted == actual {
        return Ok(());
    }
    let cause = format!("the UID in the token request ({wanted}) does not match the UID of the service account ({actual})");
    if call.core.features.has(Gate::TokenRequestServiceAccountUIDValidation) {
        return Err(StatusError::conflict("authentication.k8s.io", "TokenRequest", call.name(), &cause));
    }
    call.record.warn([cause]);
    Ok(())
}
