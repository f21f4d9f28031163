//! Spans, and the current span of a task.

use std::fmt::Display;
use std::sync::Arc;

use futures::future::Either;
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::trace::context::SpanContext;
use crate::trace::otlp::{self, KeyValue, Link, STATUS_ERROR, SpanKind, Status, truncated};
use crate::trace::tracer_state::TracerState;

tokio::task_local! {
    static CURRENT: Span;
}

/// A timed operation in a trace. It ends when its last clone is dropped.
///
/// The default span belongs to no trace, and neither do its children. A span of a trace that is not sampled only passes
/// that decision on. Neither formats its name or attributes.
#[derive(Debug, Clone, Default)]
#[must_use = "a span ends when it is dropped"]
pub struct Span(Option<Arc<ActiveSpan>>);

#[derive(Debug)]
struct ActiveSpan {
    tracer: Arc<TracerState>,
    context: SpanContext,
    /// `None` if the trace is not sampled.
    record: Option<Box<Mutex<otlp::Span>>>,
}

impl Span {
    /// Returns the span that [instruments](Self::instrument) the running future. A spawned task does not inherit it.
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    /// Starts a child of the current span.
    pub fn child(name: impl Display) -> Self {
        Self::child_of_kind(&name, SpanKind::Internal)
    }

    /// Starts a child of the current span for a request to another process.
    pub fn client(name: impl Display) -> Self {
        Self::child_of_kind(&name, SpanKind::Client)
    }

    /// Starts a child of the current span for a gRPC call.
    pub fn grpc_client(service: &str, method: &str) -> Self {
        let span = Self::client(format_args!("{service}/{method}"));
        span.with("rpc.system", "grpc").with("rpc.service", service).with("rpc.method", method)
    }

    /// Whether this span belongs to a trace, sampled or not.
    pub fn has_context(&self) -> bool {
        self.0.is_some()
    }

    /// Whether this span will be exported.
    pub fn is_recording(&self) -> bool {
        self.0.as_ref().is_some_and(|span| span.record.is_some())
    }

    /// Adds a text attribute, of which the first 1,024 bytes are kept.
    pub fn with(self, key: &str, value: impl Display) -> Self {
        self.add_text(key, &value);
        self
    }

    /// Adds an integer attribute.
    pub fn with_number(self, key: &str, value: i64) -> Self {
        self.update(|record, _| record.attributes.push(KeyValue::number(key, value)));
        self
    }

    /// Moves the start to an earlier time.
    pub fn started_at(self, start: Instant) -> Self {
        self.update(|record, tracer| record.start_time_unix_nano = tracer.unix_nanos(start));
        self
    }

    /// Marks the operation as failed.
    pub fn record_error(&self, error: &dyn Display) {
        self.update(|record, _| record.status = Status { message: truncated(error), code: STATUS_ERROR });
    }

    /// Records the status of an HTTP response. A 4xx is a failure only for the client.
    pub fn record_http_status(&self, status: StatusCode) {
        self.update(|record, _| {
            record.attributes.push(KeyValue::number("http.response.status_code", status.as_u16().into()));
            if status.is_server_error()
                || (status.is_client_error() && record.kind == SpanKind::Client as i32)
            {
                record.status.code = STATUS_ERROR;
            }
        });
    }

    /// Records the status code and message of a gRPC call.
    pub fn record_grpc_status(&self, code: i32, message: &str) {
        self.update(|record, _| {
            record.attributes.push(KeyValue::number("rpc.grpc.status_code", code.into()))
        });
        if code != tonic::Code::Ok as i32 {
            self.record_error(&message);
        }
    }

    /// Makes this span the parent of an outgoing request. Does nothing outside a trace.
    pub fn inject(&self, headers: &mut HeaderMap) {
        if let Some(span) = &self.0 {
            span.context.inject(headers);
        }
    }

    /// Makes this the current span while `future` runs.
    pub fn instrument<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        // An empty span still hides the current one: a server in the same process runs in its client's task.
        if self.has_context() || Self::current().has_context() {
            Either::Left(CURRENT.scope(self, future))
        } else {
            Either::Right(future)
        }
    }

    /// Starts a span under `parent`. A span without a parent is the root of a new trace.
    pub(crate) fn new(
        tracer: &Arc<TracerState>,
        name: &dyn Display,
        kind: SpanKind,
        parent: Option<SpanContext>,
    ) -> Self {
        let (trace, parent_id) = match parent {
            Some(parent) => (parent.trace, Some(parent.span_id)),
            None => (tracer.new_trace(), None),
        };
        let span_id = tracer.new_span_id();

        let record = if trace.is_sampled {
            let trace_state = trace.state.as_ref().and_then(|state| state.to_str().ok()).unwrap_or_default();
            Some(Box::new(Mutex::new(otlp::Span {
                trace_id: trace.id.to_be_bytes().into(),
                span_id: span_id.to_be_bytes().into(),
                trace_state: truncated(&trace_state),
                parent_span_id: parent_id.map_or_default(|id| id.to_be_bytes().to_vec()),
                name: truncated(name),
                kind: kind as i32,
                start_time_unix_nano: tracer.unix_nanos(Instant::now()),
                ..otlp::Span::default()
            })))
        } else {
            None
        };

        let context = SpanContext { trace, span_id };
        Self(Some(Arc::new(ActiveSpan { tracer: Arc::clone(tracer), context, record })))
    }

    /// Adds a link to a span of another trace.
    pub(crate) fn linked_to(self, other: &SpanContext) -> Self {
        self.update(|record, _| {
            record.links.push(Link {
                trace_id: other.trace.id.to_be_bytes().into(),
                span_id: other.span_id.to_be_bytes().into(),
            });
        });
        self
    }

    fn child_of_kind(name: &dyn Display, kind: SpanKind) -> Self {
        match Self::current() {
            Self(Some(parent)) if parent.record.is_some() => {
                Self::new(&parent.tracer, name, kind, Some(parent.context.clone()))
            }
            // A span that records nothing can stand in for its children, which saves their allocation.
            unrecorded => unrecorded,
        }
    }

    fn add_text(&self, key: &str, value: &dyn Display) {
        self.update(|record, _| record.attributes.push(KeyValue::text(key, value)));
    }

    /// Changes the span's record. `change` does not run if the span is not recording.
    fn update(&self, change: impl FnOnce(&mut otlp::Span, &TracerState)) {
        if let Some(span) = &self.0
            && let Some(record) = &span.record
        {
            change(&mut record.lock(), &span.tracer);
        }
    }
}

impl Drop for ActiveSpan {
    fn drop(&mut self) {
        let Some(record) = self.record.take() else { return };
        let end_time_unix_nano = self.tracer.unix_nanos(Instant::now());
        self.tracer.exporter.push(otlp::Span { end_time_unix_nano, ..record.into_inner() });
    }
}
