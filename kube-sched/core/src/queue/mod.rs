//! The scheduling queue: an ordered active queue, a backoff queue, and a pool of unschedulable pods that events
//! requeue. Time is passed as an argument, so the queue is as testable as a map.

mod active_entry;
mod active_queue;
mod arrivals;
mod config;
mod hints;
mod rejections;
mod scheduling_queue;

#[cfg(test)]
mod tests;

pub use crate::framework::queued_pod::QueuedPod;
pub use arrivals::QueueArrival;
pub use config::QueueConfig;
#[doc(hidden)]
pub use hints::HintMetrics;
pub use rejections::Rejection;
pub use scheduling_queue::{QueueSizes, SchedulingQueue};
