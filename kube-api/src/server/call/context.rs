//! The per-request state that the request filters share.

use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{Method, Response, StatusCode};
use kube_api_http::body::Body;
use kube_api_http::request::{QueryParams, RequestInfo, Verb};
use kube_api_schema::error::Result;
use kube_api_values::selector::FieldSelector;
use kube_shared_telemetry::trace::Span;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::ErrorEncoding;
use crate::policy::audit::{AuditContext, LatencyTracker};
use crate::policy::flow::{CompiledFlowSchema, RequestSeats};
use crate::server::metrics::{LabeledRequest, RequestLabels, RequestOutcome, ResponseMetricsRecorder};
use crate::server::{ApiServerState, node};

/// The maximum length of a client-supplied audit ID, in bytes.
const MAX_AUDIT_ID: usize = 256;

/// The action that a request's method and URL ask for, in the form in which it is authorized.
#[derive(Debug)]
pub(super) struct RequestTarget {
    pub(super) info: RequestInfo,
    /// The field selector of a collection request, which authorizers may take into account.
    pub(super) fields: FieldSelector,
}

impl RequestTarget {
    pub(super) fn parse(parts: &Parts) -> Result<Self> {
        let query = parts.uri.query().unwrap_or_default();
        let mut info = RequestInfo::parse(&parts.method, parts.uri.path(), query)?;

        let fields = parse_field_selector(&mut info, query);
        if node::is_node_proxy_upgrade(&info, parts) {
            info.verb = Verb::Create;
        }
        Ok(Self { info, fields })
    }
}

/// A request's share of the concurrency limits, which is released when this is dropped.
#[derive(Debug, Default)]
pub(in crate::server) struct ConcurrencyPermits {
    /// The seats in an APF priority level.
    pub(in crate::server) seats: Option<Arc<RequestSeats>>,
    /// The permit of a semaphore, such as that of a max-in-flight limit.
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

impl ConcurrencyPermits {
    /// Keeps the permits until the response's body has been read or dropped.
    pub(in crate::server) fn hold_until_read(self, response: Response<Body>) -> Response<Body> {
        response.map(|body| body.with_permit(self.permit).with_guard(self.seats))
    }
}

/// The request data needed after the response is ready, for audit, metrics and response headers.
#[derive(Debug)]
pub(super) struct RequestRecord {
    server: Arc<ApiServerState>,
    /// Whether [`RequestRecord::observe`] has run, so that dropping the record does not count the request again.
    is_observed: bool,
    pub(super) latency: Arc<LatencyTracker>,
    /// Whether the request has passed all filters, and is this server's to answer.
    pub(super) is_routed: bool,
    is_apply: bool,
    pub(super) audit_id: String,
    pub(super) started: Instant,
    pub(super) method: Method,
    pub(super) error_encoding: ErrorEncoding,
    is_dry_run: bool,
    /// The parsed URL, once the request is authenticated.
    pub(super) request_info: Option<RequestInfo>,
    pub(super) trail: AuditContext,
    pub(super) span: Span,
    pub(super) flow_schema: Option<Arc<CompiledFlowSchema>>,
    /// The time spent waiting for APF seats.
    pub(super) queue_wait: Duration,
}

/// The way in which a request has ended, as far as its metrics are concerned.
#[derive(Debug, Clone, Copy)]
pub(super) struct Completion {
    pub(super) code: StatusCode,
    /// Whether the server terminated the request because of overload or a timeout.
    pub(super) is_terminated: bool,
    /// Whether the response is a stream that goes on, such as a watch.
    pub(super) is_long_running: bool,
}

impl RequestRecord {
    pub(super) fn new(server: &Arc<ApiServerState>, parts: &Parts, latency: Arc<LatencyTracker>) -> Self {
        let content_type = parts.headers.get(CONTENT_TYPE);
        let is_apply =
            content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/apply-patch"));
        Self {
            server: Arc::clone(server),
            is_observed: false,
            latency,
            is_routed: false,
            is_apply,
            audit_id: forwarded_audit_id(parts).unwrap_or_else(|| server.registry.uid()),
            started: Instant::now(),
            method: parts.method.clone(),
            error_encoding: ErrorEncoding::of(parts),
            is_dry_run: parts.uri.query().is_some_and(|query| query.contains("dryRun=All")),
            request_info: None,
            trail: AuditContext::default(),
            span: Span::default(),
            flow_schema: None,
            queue_wait: Duration::ZERO,
        }
    }

    /// Records the request in the metrics, and returns the observer for its response body. Only the first call has
    /// an effect.
    pub(super) fn observe(&mut self, completion: Completion) -> Option<ResponseMetricsRecorder> {
        let Completion { code, is_terminated, is_long_running } = completion;
        if self.is_observed {
            return None;
        }
        self.is_observed = true;
        let server = &self.server;

        // As upstream, a request that authentication or authorization has refused is left out.
        if !self.is_routed && !is_terminated {
            return None;
        }

        let request = LabeledRequest {
            info: self.request_info.as_ref(),
            method: &self.method,
            is_dry_run: self.is_dry_run,
            is_apply: self.is_apply,
        };
        let labels = RequestLabels::new(&server.registry.catalog().kinds, request);

        let waited = self.queue_wait + self.latency.in_webhooks();
        let outcome =
            RequestOutcome { code, duration: self.started.elapsed(), waited, is_terminated, is_long_running };
        Some(server.metrics.observe(labels, outcome))
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        // A request whose client has gone is dropped without a response. Upstream counts it as a timeout.
        self.observe(Completion {
            code: StatusCode::GATEWAY_TIMEOUT,
            is_terminated: true,
            is_long_running: false,
        });
    }
}

/// Returns the `Audit-ID` header set by a proxying server, if it is valid.
fn forwarded_audit_id(parts: &Parts) -> Option<String> {
    let id = parts.headers.get("audit-id")?.to_str().ok()?;
    if id.is_empty() || id.len() > MAX_AUDIT_ID {
        return None;
    }
    Some(id.to_owned())
}

/// Parses the field selector of a collection request. A list or watch that selects exactly one name is
/// authorized as a request for that name.
fn parse_field_selector(info: &mut RequestInfo, query: &str) -> FieldSelector {
    let is_collection = matches!(info.verb, Verb::List | Verb::Watch | Verb::DeleteCollection);
    if !info.is_resource || !is_collection {
        return FieldSelector::default();
    }

    // An invalid selector is authorized as none, and the handler rejects it.
    let query = QueryParams::parse(query);
    let selector = FieldSelector::parse(query.text("fieldSelector")).unwrap_or_default();
    if info.name.is_empty()
        && info.verb != Verb::DeleteCollection
        && let Some(name) = selector.exact("metadata.name")
        && !name.contains(['/', '%'])
    {
        info.name = name.to_owned();
    }
    selector
}
