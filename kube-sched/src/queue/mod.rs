//! The scheduling queue: an ordered active queue, a backoff queue, and a pool of unschedulable pods that events
//! requeue. Time is passed as an argument, so the queue is as testable as a map.

mod arrivals;
mod config;
mod hints;
mod pool;
mod rejections;
mod waiting;

#[cfg(test)]
mod tests;

pub use arrivals::Arrival;
pub use config::QueueConfig;
pub use pool::{QueueSizes, SchedulingQueue};
pub use rejections::Rejection;
pub use waiting::QueuedPod;
