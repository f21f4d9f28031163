//! Fixtures for tests and benchmarks: minimal objects in which a test overrides what it needs, and the workloads of
//! upstream's scheduler_perf.
//!
//! Requires the `testing` feature.

mod bench_workload;
mod objects;
mod replay;

pub use bench_workload::{BenchWorkload, HIGH_PRIORITY, SHAPES};
pub use objects::{merge, node, outcome, parse, pod};
pub use replay::{Replay, ReplayStats};
