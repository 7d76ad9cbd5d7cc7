//! Translates kind's `v1alpha4` file to a [`Spec`](crate::Spec), without I/O. Every field takes effect, warns, or is refused by name.

mod config;
mod containerd;
mod findings;
mod kubeadm;
mod networking;
mod patches;
#[cfg(test)]
mod tests;
mod translate;
mod version;

pub use self::config::is_config;
pub use self::findings::Refusal;
pub use self::translate::{DEFAULT_NAME, Request, Translation, context, translate};
pub use self::version::ANY_VERSION_VARIABLE;
