//! Encodes metrics in the Prometheus text format (version 0.0.4) and, for native histograms, in its protobuf
//! format. It has no registry and serves no HTTP.
//!
//! The `prometheus-client` crate writes OpenMetrics, has no sample timestamps, and appends `_total` to every
//! counter's name. The kubelet's and etcd's metrics need timestamps and counters without that suffix.
//!
//! # Start here
//! [`TextEncoder`] builds a page, one family of a [`MetricType`] at a time. [`Histogram`] counts observations.
//!
//! # Map
//! The layers, lowest first. Each uses only earlier ones.
//!
//! | layer | what belongs there |
//! |---|---|
//! | `metric_type`, `native`, `histogram` | metric types, and histograms with classic and native buckets |
//! | `protobuf` | the protobuf format |
//! | `encoder` | the text format |
//! | `page`, `process` | content negotiation, and the `process_*` metrics |

mod encoder;
mod histogram;
mod metric_type;
mod native;
mod page;
mod process;
mod protobuf;

pub use encoder::{CONTENT_TYPE, TextEncoder};
pub use histogram::{DEFAULT_BUCKETS, Histogram, SharedHistogram};
pub use metric_type::MetricType;
pub use native::NativeBuckets;
pub use page::MetricsPage;
pub use process::{encode_process_metrics, open_fds};
