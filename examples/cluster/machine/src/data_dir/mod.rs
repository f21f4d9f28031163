//! Ties a machine to its data directory: to the recorded runtime and store, and to its own part of the host.

mod neighbors;
pub(crate) mod runtime;
pub(crate) mod store;

pub use neighbors::refuse_copy_of_running;
pub(crate) use neighbors::{Neighbors, refuse_copy};
