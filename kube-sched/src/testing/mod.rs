//! Fixtures for tests and benchmarks: minimal objects in which a test overrides what it needs, and the workloads of
//! upstream's scheduler_perf.

mod objects;
mod replay;
mod shape;

pub use objects::{merge, node, outcome, parse, pod};
pub use replay::{Replay, Replayed};
pub use shape::{HIGH_PRIORITY, SHAPES, Shape};
