//! Properties that this repository's parsers must have for every input. This crate is not published.
//!
//! `cargo test -p fuzz` checks them on seeded mutations of valid inputs, and `run.sh` under libFuzzer.
//!
//! Each file in `targets` has one [`Target`]. A parser that is private to its crate is included by path: that
//! needs no public item, and keeps the Kubernetes types and gRPC out of the fuzzer's build.

mod chunked;
mod target;
pub mod targets;

pub use target::{Target, within_memory};
