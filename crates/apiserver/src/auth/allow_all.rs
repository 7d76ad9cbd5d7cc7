//! The authenticator and authorizer of tests. Must not be reachable by flags.

use super::*;

pub(super) struct AllowAll;

impl Authenticator for AllowAll {
    fn authenticate<'a>(&'a self, _parts: &'a mut Parts) -> base::Boxed<'a, Result<Arc<UserInfo>, StatusError>> {
        Box::pin(async move {
            let groups = vec!["system:masters".to_owned(), "system:authenticated".to_owned()];
            Ok(Arc::new(UserInfo { name: "system:admin".into(), groups, ..UserInfo::default() }))
        })
    }

    fn impersonate<'a>(&'a self, _parts: &'a Parts, _asked: &'a Attributes<'_>) -> base::Boxed<'a, Result<Option<Other>, StatusError>> {
        Box::pin(async move { Ok(None) })
    }
}

impl Authorizer for AllowAll {
    fn authorize<'a>(&'a self, _attributes: &'a Attributes<'_>) -> base::Boxed<'a, Decision> {
        Box::pin(async move { Decision::ALLOW })
    }
}

impl Reviews for AllowAll {
    fn review<'a>(
        &'a self,
        _user: &'a UserInfo,
        _namespace: &'a str,
        _object: &'a mut dyn Object,
    ) -> base::Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move { Err(StatusError::internal("reviews are not configured")) })
    }
}

impl Tokens for AllowAll {
    fn issue<'a>(&'a self, _account: &'a ServiceAccount, _request: &'a mut TokenRequest) -> base::Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move { Err(StatusError::internal("no service account signing key is configured")) })
    }

    fn openid_configuration(&self) -> Option<Bytes> {
        None
    }

    fn jwks(&self) -> Option<Bytes> {
        None
    }
}
