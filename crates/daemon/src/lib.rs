//! The node's daemon: its supervisor, the wiring of components, and background jobs. It logs, and never prints.

#![forbid(unsafe_code)]

pub mod access;
pub mod addons;
mod address_watch;
mod agent;
mod ca_follower;
mod certificate_renewal;
mod clock_watch;
mod cluster_dns;
mod datastore;
mod epoch;
mod etcd_endpoint;
pub mod failover;
mod ha;
mod joining;
mod manifests;
mod metrics;
pub mod notify;
mod obsolete_grants;
mod report_socket;
pub mod run;
mod scheduled_backups;
mod scrape_targets;
pub mod signals;
mod supervisor;
mod volume_trash;
