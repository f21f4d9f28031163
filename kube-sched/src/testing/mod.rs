//! Fixtures for tests and benchmarks: minimal objects in which a test overrides what it needs, and the workloads of
//! upstream's scheduler_perf.

mod bench_workload;
mod objects;
mod replay;

#[doc(hidden)]
#[deprecated(note = "renamed to `BenchWorkload`")]
pub use self::BenchWorkload as Shape;
#[doc(hidden)]
#[deprecated(note = "renamed to `ReplayStats`")]
pub use self::ReplayStats as Replayed;
pub use bench_workload::{BenchWorkload, HIGH_PRIORITY, SHAPES};
pub use objects::{merge, node, outcome, parse, pod};
pub use replay::{Replay, ReplayStats};
