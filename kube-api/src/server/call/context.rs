//! The per-request state that the request filters share.

use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{Method, StatusCode};
use kube_api_http::request::{QueryParams, RequestInfo, Verb};
use kube_api_http::user::User;
use kube_api_schema::error::{Error, Result};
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

/// A request that has not been routed yet. URL and authentication errors are held back until the audit log
/// has recorded the request.
#[derive(Debug)]
pub(super) struct IncomingRequest<'r> {
    pub(super) parts: Parts,
    pub(super) info: Result<RequestInfo>,
    pub(super) fields: FieldSelector,
    pub(super) user: Result<User>,
    /// The request's max-in-flight permit or APF seats.
    pub(super) permits: (Option<OwnedSemaphorePermit>, Option<Arc<RequestSeats>>),
    pub(super) record: &'r mut RequestAuditMetricsInfo,
}

/// The request data needed after the response is ready, for audit, metrics and response headers.
#[derive(Debug)]
pub(super) struct RequestAuditMetricsInfo {
    /// The server whose metrics have yet to record the request.
    server: Option<Arc<ApiServerState>>,
    pub(super) latency: Arc<LatencyTracker>,
    /// Whether the request has passed all filters, and is this server's to answer.
    pub(super) is_routed: bool,
    is_apply: bool,
    pub(super) audit_id: String,
    pub(super) started: Instant,
    pub(super) method: Method,
    pub(super) error_encoding: ErrorEncoding,
    is_dry_run: bool,
    pub(super) request_info: Option<RequestInfo>,
    pub(super) trail: AuditContext,
    pub(super) span: Span,
    pub(super) flow_schema: Option<Arc<CompiledFlowSchema>>,
    /// The time spent waiting for APF seats.
    pub(super) queue_wait: Duration,
}

impl<'r> IncomingRequest<'r> {
    pub(super) fn new(parts: Parts, record: &'r mut RequestAuditMetricsInfo) -> Self {
        let mut info =
            RequestInfo::parse(&parts.method, parts.uri.path(), parts.uri.query().unwrap_or_default());
        let fields = info.as_mut().map(|info| parse_field_selector(info, &parts)).unwrap_or_default();
        if let Some(info) = info.as_mut().ok().filter(|info| node::is_node_proxy_upgrade(info, &parts)) {
            info.verb = Verb::Create;
        }
        Self { parts, info, fields, user: Err(Error::Unauthorized), permits: (None, None), record }
    }
}

/// Moves the value out of a request's `Result` field, leaving `Unauthorized`. The calling filter puts the
/// value back unless it rejects the request.
pub(super) fn take<T>(slot: &mut Result<T>) -> Result<T> {
    std::mem::replace(slot, Err(Error::Unauthorized))
}

impl RequestAuditMetricsInfo {
    pub(super) fn new(server: &Arc<ApiServerState>, parts: &Parts, latency: Arc<LatencyTracker>) -> Self {
        Self {
            server: Some(Arc::clone(server)),
            latency,
            is_routed: false,
            is_apply: parts
                .headers
                .get(CONTENT_TYPE)
                .is_some_and(|it| it.as_bytes().starts_with(b"application/apply-patch")),
            audit_id: audit_id(parts).unwrap_or_else(|| server.registry.uid()),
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

    /// Records the request in the metrics, once. As upstream, one that authentication or authorization has refused is
    /// left out.
    pub(super) fn observe(
        &mut self,
        code: StatusCode,
        is_terminated: bool,
        is_long_running: bool,
    ) -> Option<ResponseMetricsRecorder> {
        let server = self.server.take().filter(|_| self.is_routed || is_terminated)?;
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

/// A request whose client has gone is dropped without a response. Upstream counts it as a timeout.
impl Drop for RequestAuditMetricsInfo {
    fn drop(&mut self) {
        self.observe(StatusCode::GATEWAY_TIMEOUT, true, false);
    }
}

/// Returns the `Audit-ID` header set by a proxying server, if it is valid.
fn audit_id(parts: &Parts) -> Option<String> {
    let given = parts.headers.get("audit-id")?.to_str().ok()?;
    (!given.is_empty() && given.len() <= MAX_AUDIT_ID).then(|| given.to_owned())
}

/// Parses the field selector of a collection request. A list or watch that selects exactly one name is
/// authorized as a request for that name.
fn parse_field_selector(info: &mut RequestInfo, parts: &Parts) -> FieldSelector {
    let is_collection = matches!(info.verb, Verb::List | Verb::Watch | Verb::DeleteCollection);
    if !info.is_resource || !is_collection {
        return FieldSelector::default();
    }
    let query = QueryParams::parse(parts.uri.query().unwrap_or_default());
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
