//! The kubelet's main loop, which watches the node's pods in the API server and dispatches each to its pod worker.

mod allocations;
mod dispatch;
mod eviction;
mod graceful_shutdown;
mod images;
mod kubelet;
mod logs;
mod manifest;
mod mirrors;
mod namespaced_name;
mod offline_stop;
mod sockets;
#[cfg(test)]
pub(crate) mod tests;

pub use graceful_shutdown::ShutdownSwitch;
pub use kubelet::Kubelet;
pub use offline_stop::stop_pods;
