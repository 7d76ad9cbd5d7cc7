//! Admission webhooks: the plugins MutatingAdmissionWebhook and ValidatingAdmissionWebhook (apiserver/pkg/admission/plugin/webhook).

mod call;
mod configured;
mod mutating;
pub mod review;
mod validating;

pub use call::Versioned;
pub use mutating::Mutating;
pub use validating::Validating;
