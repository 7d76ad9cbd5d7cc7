//! How objects are stored: `migrator` has them written anew, `collector` forgets what API servers said that are gone.

mod collector;
mod definition;
mod migrator;

pub use collector::StorageVersionCollector;
pub use migrator::Migrator;
