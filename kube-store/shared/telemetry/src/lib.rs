//! Internal crate, without a stable API: what every component reports about itself. It serves no HTTP.
//!
//! # Start here
//! | module | purpose |
//! |---|---|
//! | `prometheus` | metrics in the Prometheus formats (feature `prometheus`) |
//! | `trace` | distributed tracing (feature `trace`) |
//! | [`zpages`] | the pages `/statusz` and `/flagz` |

#[cfg(feature = "prometheus")]
pub mod prometheus;
#[cfg(feature = "trace")]
pub mod trace;
pub mod zpages;
