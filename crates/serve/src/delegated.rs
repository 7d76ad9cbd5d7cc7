//! Authentication and authorization by the API server. A check returns the response's status: 200 if the request is allowed.

use api::authentication::v1::{TokenReview, TokenReviewSpec, UserInfo};
use api::authorization::v1::{NonResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use client::{Api, Client};
use http::{HeaderMap, StatusCode, header};
use kube::api::PostParams;

pub fn bearer_token(headers: &HeaderMap) -> Option<String> {
    headers.get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ").map(str::to_owned)
}

pub async fn check_token(client: &Client, token: String, path: &str) -> StatusCode {
    let review = TokenReview { spec: TokenReviewSpec { token, ..TokenReviewSpec::default() }, ..TokenReview::default() };
    let review = Api::<TokenReview>::all(client.clone()).create(&PostParams::default(), &review).await;
    match review.map(|review| review.status.filter(|status| status.authenticated == Some(true))?.user) {
        Ok(Some(user)) => check_user(client, user, path).await,
        Ok(None) => StatusCode::UNAUTHORIZED,
        Err(error) => failed(&error),
    }
}

pub async fn check_user(client: &Client, user: UserInfo, path: &str) -> StatusCode {
    let attributes = NonResourceAttributes { path: Some(path.to_owned()), verb: Some("get".into()) };
    let spec = SubjectAccessReviewSpec {
        user: user.username,
        groups: user.groups,
        uid: user.uid,
        extra: user.extra,
        non_resource_attributes: Some(attributes),
        ..SubjectAccessReviewSpec::default()
    };
    let access = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
    match Api::<SubjectAccessReview>::all(client.clone()).create(&PostParams::default(), &access).await {
        Ok(access) if access.status.as_ref().is_some_and(|status| status.allowed) => StatusCode::OK,
        Ok(_) => StatusCode::FORBIDDEN,
        Err(error) => failed(&error),
    }
}

fn failed(error: &kube::Error) -> StatusCode {
    tracing::warn!(%error, "cannot authorize a metrics request");
    StatusCode::INTERNAL_SERVER_ERROR
}
