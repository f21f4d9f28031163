//! Starts traces and decides which are recorded.

use std::fmt::Display;
use std::sync::Arc;

use http::header::USER_AGENT;
use http::request::Parts;
use kube_shared_base::Clock;
use kube_shared_transport::Dialer;
use parking_lot::Mutex;

use crate::trace::context::SpanContext;
use crate::trace::exporter::{EXPORT_TIMEOUT, Exporter};
use crate::trace::otlp::{KeyValue, Resource, SpanKind};
use crate::trace::tracer_state::TracerState;
use crate::trace::{ConfigError, Span, TracingConfig};

/// Starts traces and exports their spans. Cheap to clone. The default tracer is disabled.
///
/// Finished spans are sent within 5 s, by a task on the tokio runtime in which the tracer was created, or else on the
/// one in which they end. At most 2,048 wait; later ones are dropped, as are those that the collector does not take.
#[derive(Debug, Clone, Default)]
pub struct Tracer(Option<Arc<TracerState>>);

/// The process that a [`Tracer`] reports for.
#[derive(Debug)]
#[non_exhaustive]
pub struct Process {
    /// The attributes of all spans, such as `service.name`.
    pub attributes: Vec<(&'static str, String)>,
    /// The source of timestamps.
    pub clock: Clock,
    /// The seed of trace and span IDs. Default: a random one.
    pub seed: u64,
    /// Opens TCP connections to the collector. Default: direct.
    pub dialer: Dialer,
}

impl Process {
    /// Describes a process with this `service.name`.
    pub fn new(service: &str, clock: Clock) -> Self {
        let attributes = vec![("service.name", service.to_owned())];
        Self { attributes, clock, seed: fastrand::u64(..), dialer: Dialer::default() }
    }
}

/// How far a server trusts the trace context of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Caller {
    /// The caller's trace is continued, and its sampling decision holds.
    Trusted,
    /// A new trace is started, with a link to the caller's.
    Untrusted,
}

impl Tracer {
    /// Creates a tracer. It connects to the collector when it has spans to send.
    ///
    /// # Errors
    /// Fails if `config` is invalid.
    pub fn new(config: &TracingConfig, process: Process) -> Result<Self, ConfigError> {
        let attributes = process.attributes.iter().map(|(key, value)| KeyValue::text(key, value)).collect();
        Ok(Self(Some(Arc::new(TracerState {
            sampling_rate: config.sampling_rate()?,
            rng: Mutex::new(fastrand::Rng::with_seed(process.seed)),
            clock: process.clock,
            exporter: Exporter::new(config.address()?, process.dialer, Resource { attributes }),
        }))))
    }

    /// Whether this tracer has a configuration.
    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Starts a new trace.
    pub fn start(&self, name: impl Display) -> Span {
        let Some(state) = &self.0 else { return Span::default() };
        Span::new(state, &name, SpanKind::Internal, None)
    }

    /// Starts the span of a received HTTP request.
    pub fn start_server(&self, name: impl Display, request: &Parts, caller: Caller) -> Span {
        let Some(state) = &self.0 else { return Span::default() };
        let span = match (SpanContext::extract(&request.headers), caller) {
            (Some(parent), Caller::Trusted) => Span::new(state, &name, SpanKind::Server, Some(parent)),
            (Some(parent), Caller::Untrusted) => {
                Span::new(state, &name, SpanKind::Server, None).linked_to(&parent)
            }
            (None, _) => Span::new(state, &name, SpanKind::Server, None),
        };
        if !span.is_recording() {
            return span;
        }

        // A query with a token is left out, because a collector is no place for credentials.
        let path = request.uri.path();
        let target = match request.uri.path_and_query() {
            Some(target) if !target.as_str().contains("token=") => target.as_str(),
            _ => path,
        };
        let version = format!("{:?}", request.version);
        let user_agent = request.headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok());

        span.with("http.request.method", &request.method)
            .with("http.target", target)
            .with("url.path", path)
            .with("network.protocol.version", version.trim_start_matches("HTTP/"))
            .with("user_agent.original", user_agent.unwrap_or_default())
    }

    /// Sends the finished spans now, as before a process exits. Gives up after 10 s.
    pub async fn flush(&self) {
        if let Some(state) = &self.0 {
            // This timeout includes the wait for an export that is in progress. Spans that miss it are lost.
            let _ = tokio::time::timeout(EXPORT_TIMEOUT, Box::pin(state.exporter.export())).await;
        }
    }
}
