//! The kubelet's main loop, which watches the node's pods in the API server and dispatches each to its pod worker.

mod allocations;
mod dispatch;
mod eviction;
mod graceful_shutdown;
mod images;
mod logs;
mod manifest;
mod mirrors;
mod pod_table;
mod run;
mod sockets;
#[cfg(test)]
pub(crate) mod tests;

pub use graceful_shutdown::{ShutdownGrace, ShutdownSwitch};
pub(crate) use pod_table::PodTable;
pub use run::Kubelet;
