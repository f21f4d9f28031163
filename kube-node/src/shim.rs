//! The entry point of the embedded runtime's pod supervisors. Requires the `embedded` feature.
//!
//! Creating a container needs `fork`, which is unsafe in a process with threads. The runtime therefore executes the
//! program again, and [`maybe_run`] takes over before any thread exists.
//!
//! ```
//! // The first line of `main`:
//! kube_node::shim::maybe_run();
//! ```

pub use kube_node_runtime::shim::maybe_run;
