//! What several controllers share about pods, owners and templates. Pure, except for `batch`, `children`, `doomed`, `history` and `status`.

pub mod batch;
pub mod built_in;
pub mod children;
pub mod discovery;
pub mod eviction_deadlines;
pub mod history;
pub mod nodes;
pub mod owners;
pub mod placement;
pub mod pods;
pub mod services;
pub mod status;
pub mod taints;
pub mod template;
