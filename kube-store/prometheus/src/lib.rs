//! Encodes metrics in the Prometheus text format (version 0.0.4) and, for native histograms, in its protobuf
//! format. It has no registry and serves no HTTP.
//!
//! The `prometheus-client` crate writes OpenMetrics, has no sample timestamps, and appends `_total` to every
//! counter's name. The kubelet's and etcd's metrics need timestamps and counters without that suffix.

mod encoder;
mod histogram;
mod native;
mod open_metrics;
mod page;
mod process;
mod protobuf;

pub use encoder::{CONTENT_TYPE, MetricType, TextEncoder};
pub use histogram::{DEFAULT_BUCKETS, Histogram};
pub use process::{encode_process_metrics, open_fds};
#[doc(hidden)]
pub use {histogram::SharedHistogram, native::NativeBuckets, page::MetricsPage};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
