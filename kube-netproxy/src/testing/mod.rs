//! An in-memory dataplane and the dataplane conformance suite.
//!
//! Requires the `testing` feature.

mod fake;
mod suite;

pub use fake::FakeDataplane;
pub use kube_shared_base::contract::Suite;
pub use suite::{dataplane_checks, dataplane_suite};
