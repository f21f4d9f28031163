//! Internal crate: use `kube-api` instead.
//! Wall-clock time that follows tokio's clock, so that a test that pauses time controls every timestamp in a
//! cluster.
//!
//! `kube-api`, `kube-ctrl-informer` and `kube-node` re-export [`Clock`].

mod clock;
mod pacer;
mod paused;
mod poll;

pub use clock::Clock;
#[doc(hidden)]
pub use pacer::Pacer;
#[doc(hidden)]
pub use poll::next_poll;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
