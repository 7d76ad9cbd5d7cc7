//! A cluster of real nodes. Each runs the ordinary `oxikube up` or `join`, in namespaces and a root directory of its own.

mod form;
pub mod init;
mod mounts;
mod network;
mod node;
mod nodes;
mod plan;
mod start;

pub use self::form::stored_settings;
pub use self::node::{cgroup_prefix, command, data_directory, exec, save};
pub use self::nodes::Nodes;
pub use self::plan::{check_host, inside, search_path};
pub use self::start::start;
