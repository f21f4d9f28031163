//! Distributed tracing as in kube-apiserver and the kubelet: W3C trace context, parent-based sampling, and export to an
//! OpenTelemetry collector over OTLP/gRPC.
//!
//! It is no OpenTelemetry SDK: it has no metrics, logs or span events, reads no `OTEL_*` variables, and reaches the
//! collector without TLS, as upstream does. It is unrelated to the `tracing` crate, through which components log.
//!
//! ```
//! use kube_shared_telemetry::trace::{Span, Tracer};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! // The default tracer is disabled, and its spans allocate nothing.
//! let request = Tracer::default().start("request");
//! request.instrument(async { assert!(!Span::child("step").is_recording()) }).await;
//! # }
//! ```
//!
//! # Start here
//! | item | purpose |
//! |---|---|
//! | [`TracingConfig`] | the collector's address and the sampling rate |
//! | [`Tracer`] | starts traces, or continues a caller's, and exports their spans |
//! | [`Span`] | one timed operation; the current one belongs to the task |
//! | `testing` | a collector for tests |
//!
//! # Map
//! The layers, lowest first. Each uses only earlier ones.
//!
//! | layer | what belongs there |
//! |---|---|
//! | `config`, `context`, `otlp` | the settings, the W3C headers, and the OTLP messages |
//! | `exporter` | batching, and the connection to the collector |
//! | `tracer_state` | sampling, IDs and timestamps |
//! | `span`, `tracer` | spans with their attributes, and the start of traces |

mod config;
mod context;
mod exporter;
mod otlp;
mod span;
#[cfg(feature = "testing")]
pub mod testing;
#[cfg(test)]
mod tests;
mod tracer;
mod tracer_state;

pub use config::{ConfigError, TracingConfig};
pub use span::Span;
pub use tracer::{Caller, Process, Tracer};
