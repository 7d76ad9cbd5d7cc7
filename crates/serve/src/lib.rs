//! The health and metrics endpoints of components that serve nothing else: in the clear (`plain`), or over TLS with the API server asked who may read
//! metrics (`secure`).

#![forbid(unsafe_code)]

mod delegated;
pub mod flags;
pub mod plain;
pub mod relay;
pub mod secure;

use base::scrape::{Family, Kind};
pub use secure::Secure;

/// A component's metrics, from OpenMetrics, with those of the process.
fn page(encoded: &str) -> String {
    let tasks = tokio::runtime::Handle::try_current().map_or(0, |runtime| runtime.metrics().num_alive_tasks());
    // The usual dashboards plot this to reveal leaks, and tasks leak in the same way.
    let tasks = Family::single("go_goroutines", Kind::GAUGE, "Live async tasks", &[], tasks as f64);
    base::scrape::plain(encoded) + &client::metrics::text() + &base::process::text() + &tasks
}
