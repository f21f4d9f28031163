//! The kubelet: a node's pods from the API server, each to its worker.

mod allocations;
mod dispatch;
mod eviction;
mod images;
mod logs;
mod machine_end;
mod manifest;
mod mirrors;
mod run;
mod sockets;
#[cfg(test)]
pub(crate) mod tests;
mod view;

pub use machine_end::{ShutdownGrace, ShutdownSwitch};
pub use run::Agent;
pub(crate) use view::PodTable;
