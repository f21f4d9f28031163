//! The settings of the live scheduler's queue, and the pods in it as a QueueSort plugin compares them.
//!
//! The queue has an ordered active part, a backoff part, and a pool of unschedulable pods that events requeue.

mod active_entry;
mod active_queue;
pub(crate) mod arrivals;
mod config;
mod event_index;
pub(crate) mod hints;
mod in_flight;
pub(crate) mod rejections;
pub(crate) mod scheduling_queue;
mod timed_queue;

#[cfg(test)]
mod tests;

pub use crate::framework::queued_pod::QueuedPod;
pub use config::QueueConfig;
