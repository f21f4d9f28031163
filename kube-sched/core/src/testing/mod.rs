//! Fixtures for tests: minimal objects in which a test overrides what it needs.
//!
//! Requires the `testing` feature.

pub(crate) mod bench_workload;
mod objects;
pub(crate) mod replay;

pub use objects::{merge, node, outcome, parse, pod};
