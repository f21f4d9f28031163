//! The settings of the live scheduler's queue, and the pods in it as a QueueSort plugin compares them.
//!
//! The queue has an ordered active part, a backoff part, and a pool of unschedulable pods that events requeue.

mod active_entry;
mod active_queue;
pub(crate) mod arrivals;
mod config;
#[expect(missing_docs, reason = "internal")]
pub(crate) mod hints;
pub(crate) mod rejections;
pub(crate) mod scheduling_queue;

#[cfg(test)]
mod tests;

pub use crate::framework::queued_pod::QueuedPod;
pub use config::QueueConfig;
