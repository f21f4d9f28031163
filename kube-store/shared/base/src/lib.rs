//! Internal crate, without a stable API: what every component needs of time, errors, memory and files.
//!
//! It knows nothing of Kubernetes, opens no socket and installs no subscriber.
//!
//! # Start here
//! | item | purpose |
//! |---|---|
//! | [`Clock`] | wall-clock time that follows tokio's clock, so that a test that pauses time controls every timestamp |
//! | [`Pacer`], [`next_poll`] | the pace of repeated work |
//! | [`error_chain()`], [`plain_message`] | an error and its causes on one line, without type names and debug dumps |
//! | [`Outage`] | one warning when retries keep failing, and one line when they succeed again |
//! | [`memory_limit()`], [`cgroup_memory_limit`] | the bytes from which caches, queues and the store's quota take their shares |
//! | [`bounded`], [`text`], [`file`](mod@file) | reads up to a limit, strict decoding of text, and atomic replacement |
//! | `contract` | the runner of contract suites (feature `testing`) |

pub mod bounded;
mod clock;
#[cfg(feature = "testing")]
pub mod contract;
mod error_chain;
pub mod file;
mod memory_limit;
mod outage;
mod pacer;
mod paused;
mod poll;
pub mod text;

pub use clock::Clock;
pub use error_chain::{error_chain, plain_message};
pub use memory_limit::{cgroup_memory_limit, memory_limit};
pub use outage::Outage;
pub use pacer::Pacer;
pub use poll::next_poll;
