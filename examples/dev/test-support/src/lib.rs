//! Helpers for skipping tests and for polling deadlines in this repository's tests. This crate is an
//! unpublished dev-dependency.
//!
//! ```
//! # async fn test(is_ready: impl Fn() -> bool) {
//! use std::time::Duration;
//!
//! use test_support::{Deadline, require_programs};
//!
//! if !require_programs(&["etcdctl"]) {
//!     return;
//! }
//! let deadline = Deadline::start();
//! while !is_ready() {
//!     deadline.sleep(Duration::from_millis(5)).await;
//! }
//! # }
//! ```
//!
//! - [`skip`] and the `require` functions report a test that cannot run on this machine, and fail it under `CI=true`.
//! - [`sweep_size`] limits a slow test to a sample of its cases.
//! - [`Deadline`] ends a polling loop whose condition never holds.
//! - [`reserve_port`] finds a port for a server in a child process.
//! - [`retry_on_interrupt`] wraps a blocking read from a socket that has a timeout.
//! - [`affected_objects`] runs the changelog's list of what an upgrade closes.

mod changelog;
mod deadline;
mod interrupt;
mod port;
mod skip;
mod sweep;

pub use changelog::{affected_objects, annotation_words};
pub use deadline::Deadline;
pub use interrupt::retry_on_interrupt;
pub use port::reserve_port;
pub use skip::{require, require_programs, require_root, skip};
pub use sweep::sweep_size;
