//! Real nodes without root. The supervisor becomes root of a user namespace, with a delegated cgroup as the root of its cgroup namespace, and
//! from there on works as it does for root. It stays in the host's network namespace, so it relays with the user's own privileges.

mod cgroups;
mod entry;
mod ids;

pub use self::cgroups::Owned as Cgroups;
pub use self::entry::{CONTAINERD_CONFIG, check_host, enter, is_in_user_namespace, is_needed, launcher, purge, purge_in_child};
