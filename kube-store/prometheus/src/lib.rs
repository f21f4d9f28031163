//! Encodes metrics in the Prometheus text format (version 0.0.4). It has no registry and serves no HTTP.
//!
//! The `prometheus-client` crate writes OpenMetrics, has no sample timestamps, and appends `_total` to every
//! counter's name. The kubelet's and etcd's metrics need timestamps and counters without that suffix.

mod encoder;
mod histogram;
mod process;

pub use encoder::{CONTENT_TYPE, MetricType, TextEncoder};
pub use histogram::{DEFAULT_BUCKETS, Histogram};
pub use process::{encode_process_metrics, open_fds};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
