//! Scheduler extenders: HTTP webhooks that use the messages of `k8s.io/kube-scheduler/extender/v1`.
//!
//! An extender is called after the plugins to filter and score the feasible nodes and to narrow down
//! preemption candidates; it may also bind pods. The scheduling loop blocks on its responses, so unlike a
//! plugin it slows down every pod that it is interested in.

mod client;
mod config;
mod wire;

#[cfg(test)]
mod tests;

pub use client::Extender;
pub use config::{ExtenderConfig, ExtenderTls};
pub(crate) use wire::{ExtenderNode, ExtenderVictim, FilteredNodes, NodePreemptionVictims};
