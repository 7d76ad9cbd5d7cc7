//! CertificateApproval, CertificateSigning, ClusterTrustBundleAttest, CertificateSubjectRestriction, and who asks for a certificate
//! (plugin/pkg/admission/certificates, pkg/registry/certificates/certificates/strategy.go).

use std::sync::Arc;

use api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestCondition};
use api::certificates::v1beta1::PodCertificateRequest;
use api::meta::v1::Time;
use api::{FieldErrors, Path, StatusError};
use base::Boxed;

use super::{AdmissionRequest, Operation, Plugin, forbid};
use crate::auth::{Attributes, Authorizer};

const GROUP: &str = "certificates.k8s.io";

/// Common name and organizations of a PEM request.
pub fn subject(request: &[u8]) -> Result<(String, Vec<String>), String> {
    let request = pki::Request::from_pem(request).map_err(|e| e.to_string())?;
    Ok((request.common_name, request.organizations))
}

/// Whether the user may do `verb` with a signer, by its name or by `DOMAIN/*`.
async fn may(authorizer: &dyn Authorizer, request: &AdmissionRequest<'_>, verb: &str, signer: &str) -> bool {
    let wildcard = format!("{}/*", signer.split_once('/').map_or(signer, |(domain, _)| domain));
    for name in [signer, &wildcard] {
        let asked = Attributes {
            user: request.user,
            verb,
            is_resource: true,
            group: GROUP,
            version: "*",
            resource: "signers",
            subresource: "",
            namespace: "",
            name,
            path: "",
            field_selector: "",
            label_selector: "",
        };
        if authorizer.authorize(&asked).await.is_allowed() {
            return true;
        }
    }
    false
}

macro_rules! with_authorizer {
    ($($name:ident),*) => { $(
        pub struct $name {
            authorizer: Arc<dyn Authorizer>,
        }

        impl $name {
            pub fn new(authorizer: Arc<dyn Authorizer>) -> Self {
                Self { authorizer }
            }
        }
    )* };
}
with_authorizer!(CertificateApproval, CertificateSigning, ClusterTrustBundleAttest, PodCertificateSigning);

fn is_request(request: &AdmissionRequest<'_>, operation: Operation, subresource: &str) -> bool {
    request.operation == operation
        && request.info.group == GROUP
        && request.info.resource == "certificatesigningrequests"
        && request.subresource == subresource
}

impl Plugin for CertificateApproval {
    fn name(&self) -> &'static str {
        "CertificateApproval"
    }

    fn group(&self) -> Option<&'static str> {
        Some(GROUP)
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if !is_request(request, Operation::Update, "approval") {
                return Ok(());
            }
            let Some(csr) = request.old::<CertificateSigningRequest>() else { return Ok(()) };
            let signer = &csr.spec.signer_name;
            if may(self.authorizer.as_ref(), request, "approve", signer).await {
                return Ok(());
            }
            Err(forbid(request, format!("user not permitted to approve requests with signerName {signer:?}")))
        })
    }
}

impl Plugin for CertificateSigning {
    fn name(&self) -> &'static str {
        "CertificateSigning"
    }

    fn group(&self) -> Option<&'static str> {
        Some(GROUP)
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if !is_request(request, Operation::Update, "status") {
                return Ok(());
            }
            let (Some(old), Some(new)) = (request.old::<CertificateSigningRequest>(), request.get::<CertificateSigningRequest>()) else {
                return Ok(());
            };
            let of = |csr: &CertificateSigningRequest| {
                let status = csr.status.clone().unwrap_or_default();
                (status.certificate, status.conditions.unwrap_or_default())
            };
            let signer = &old.spec.signer_name;
            if of(old) == of(new) || may(self.authorizer.as_ref(), request, "sign", signer).await {
                return Ok(());
            }
            Err(forbid(request, format!("user not permitted to sign requests with signerName {signer:?}")))
        })
    }
}

impl Plugin for ClusterTrustBundleAttest {
    fn name(&self) -> &'static str {
        "ClusterTrustBundleAttest"
    }

    fn group(&self) -> Option<&'static str> {
        Some(GROUP)
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let writes = matches!(request.operation, Operation::Create | Operation::Update);
            if !writes || !request.is(GROUP, "clustertrustbundles") {
                return Ok(());
            }
            let value = |object: Option<&dyn kinds::Object>| object.map(kinds::Object::to_value).unwrap_or_default();
            let (new, old) = (value(request.new_object()), value(request.old_object()));
            let signer = new["spec"]["signerName"].as_str().unwrap_or_default();
            // Labels decide which pods trust the bundle.
            let is_unchanged =
                ["/spec", "/metadata/labels", "/metadata/annotations"].iter().all(|part| new.pointer(part) == old.pointer(part));
            if signer.is_empty() || is_unchanged || may(self.authorizer.as_ref(), request, "attest", signer).await {
                return Ok(());
            }
            Err(forbid(request, format!("user not permitted to attest for signerName {signer:?}")))
        })
    }
}

/// Only a signer may issue or deny its pod certificates. Always on: upstream checks this in its storage layer.
impl Plugin for PodCertificateSigning {
    fn name(&self) -> &'static str {
        "PodCertificateSigning"
    }

    fn group(&self) -> Option<&'static str> {
        Some(GROUP)
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let (Some(old), Some(new)) = (request.old::<PodCertificateRequest>(), request.get::<PodCertificateRequest>()) else {
                return Ok(());
            };
            let is_unchanged = old.status.clone().unwrap_or_default() == new.status.clone().unwrap_or_default();
            let (user, signer) = (&request.user.name, &old.spec.signer_name);
            if is_unchanged || may(self.authorizer.as_ref(), request, "sign", signer).await {
                return Ok(());
            }
            let mut errors = FieldErrors::default();
            errors.forbidden(
                &Path::new("spec").child("signerName"),
                &format!("User {user:?} is not permitted to \"sign\" for signer {signer:?}"),
            );
            Err(StatusError::invalid(GROUP, request.info.kind, request.name, &errors))
        })
    }
}

pub struct CertificateSubjectRestriction;

impl Plugin for CertificateSubjectRestriction {
    fn name(&self) -> &'static str {
        "CertificateSubjectRestriction"
    }

    fn group(&self) -> Option<&'static str> {
        Some(GROUP)
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if !is_request(request, Operation::Create, "") {
                return Ok(());
            }
            let Some(csr) = request.get::<CertificateSigningRequest>() else { return Ok(()) };
            if csr.spec.signer_name != "kubernetes.io/kube-apiserver-client" {
                return Ok(());
            }
            match subject(&csr.spec.request.0) {
                Err(cause) => Err(forbid(request, format!("failed to parse CSR: {cause}"))),
                Ok((_, groups)) if groups.iter().any(|g| g == "system:masters") => {
                    Err(forbid(request, "use of kubernetes.io/kube-apiserver-client signer with system:masters group is not allowed"))
                }
                Ok(_) => Ok(()),
            }
        })
    }
}

/// Writes who asks into a new CertificateSigningRequest, and when it was decided. Always on: approvers and the cleaner rely on it.
pub struct Requester;

impl Plugin for Requester {
    fn name(&self) -> &'static str {
        "CertificateSigningRequestRequester"
    }

    fn group(&self) -> Option<&'static str> {
        Some(GROUP)
    }

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if is_request(request, Operation::Update, "approval") || is_request(request, Operation::Update, "status") {
                let old = request
                    .old::<CertificateSigningRequest>()
                    .and_then(|csr| csr.status.clone())
                    .and_then(|status| status.conditions)
                    .unwrap_or_default();
                if let Some(new) = request.get_mut::<CertificateSigningRequest>().and_then(|csr| csr.status.as_mut()?.conditions.as_mut()) {
                    date(new, &old, base::clock::now());
                }
                return Ok(());
            }
            if !is_request(request, Operation::Create, "") {
                return Ok(());
            }
            let user = request.user;
            let Some(csr) = request.get_mut::<CertificateSigningRequest>() else { return Ok(()) };
            csr.spec.username = Some(user.name.clone());
            csr.spec.uid = Some(user.uid.clone()).filter(|uid| !uid.is_empty());
            csr.spec.groups = Some(user.groups.clone());
            csr.spec.extra = Some(user.extra.clone()).filter(|extra| !extra.is_empty());
            Ok(())
        })
    }
    /// Nobody can sign what cannot be read, or what somebody without the key asks for.
    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if !is_request(request, Operation::Create, "") {
                return Ok(());
            }
            let Some(csr) = request.get::<CertificateSigningRequest>() else { return Ok(()) };
            let pem = &csr.spec.request;
            let Err(cause) = pki::Request::from_pem(&pem.0).and_then(|request| request.check_signature()) else { return Ok(()) };
            let mut errors = FieldErrors::default();
            errors.invalid(&Path::new("spec").child("request"), &kinds::validation::shown(pem), &cause.to_string());
            let name = csr.metadata.name.as_deref().unwrap_or_default();
            Err(StatusError::invalid(GROUP, "CertificateSigningRequest", name, &errors))
        })
    }
}

/// Conditions without times get them (`populateConditionTimestamps` in the strategy).
fn date(conditions: &mut [CertificateSigningRequestCondition], old: &[CertificateSigningRequestCondition], now: jiff::Timestamp) {
    for condition in conditions {
        condition.last_update_time.get_or_insert(Time(now));
        if condition.last_transition_time.is_none() {
            let same = old.iter().find(|other| other.type_ == condition.type_ && other.status == condition.status);
            condition.last_transition_time = same.and_then(|other| other.last_transition_time.clone()).or(Some(Time(now)));
        }
    }
}
