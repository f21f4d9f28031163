//! An in-memory dataplane, and the conformance suites for dataplanes.
//!
//! The suites send no traffic. They judge by the [`SyncStats`](crate::SyncStats) and errors that a dataplane returns, so
//! they find a rule that is ignored or left behind, but not one that is programmed wrongly.
//!
//! Requires the `testing` feature.

mod fake;
mod policy_suite;
mod suite;

pub use fake::FakeDataplane;
pub use kube_shared_base::contract::Suite;
pub use policy_suite::{policy_dataplane_checks, policy_dataplane_suite};
pub use suite::{dataplane_checks, dataplane_suite};
