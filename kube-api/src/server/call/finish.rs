//! Finalizes every response: adds the common headers, and records audit events and metrics.

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use kube_api_http::body::Body;
use kube_api_http::request::{error_format, wants_pretty};
use kube_api_schema::error::{Error, Result};
use kube_api_storage::encode;

use super::{ApiServerState, RequestAuditMetricsInfo};
use crate::policy::audit::Layer;
use crate::server::{inflight, respond};

/// The response headers with the UIDs of the request's FlowSchema and priority level.
const APF_HEADERS: [HeaderName; 2] = [
    HeaderName::from_static("x-kubernetes-pf-flowschema-uid"),
    HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid"),
];

const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");

/// The parts of a request that determine how an error is encoded.
#[derive(Debug)]
pub(in crate::server) struct ErrorEncoding {
    accept: Option<HeaderValue>,
    pub(super) pretty: bool,
}

impl ErrorEncoding {
    pub(in crate::server) fn of(request: &Parts) -> Self {
        Self { accept: request.headers.get(http::header::ACCEPT).cloned(), pretty: wants_pretty(request) }
    }
}

impl ApiServerState {
    pub(super) async fn finish(
        &self,
        mut record: RequestAuditMetricsInfo,
        result: Result<Response<Body>>,
    ) -> Response<Body> {
        let is_terminated = result.as_ref().is_err_and(is_terminated_by_server);
        let response = result.unwrap_or_else(|error| self.error_response(&error, &record.error_encoding));

        let is_long_running = record.request_info.as_ref().is_some_and(inflight::is_long_running);
        record.latency.record(Layer::QueueWait, record.queue_wait);
        let mut response = std::mem::take(&mut record.trail).record_response(response, is_long_running).await;

        if response.extensions_mut().remove::<PendingIndent>().is_some() {
            response = encode::indent_response(response);
        }
        if record.method == http::Method::HEAD {
            *response.body_mut() = Body::empty();
        }
        add_common_headers(response.headers_mut(), &record);

        if record.span.is_recording() {
            record.span.record_http_status(response.status());
            response = response.map(|body| body.with_guard(Some(std::mem::take(&mut record.span))));
        }

        let code = response.status();
        let is_long_running = is_long_running && code.is_success();
        match record.observe(code, is_terminated, is_long_running) {
            Some(observer) => response.map(|body| body.with_observer(observer)),
            None => response,
        }
    }

    /// Encodes an error in a format that the client accepts.
    pub(super) fn error_response(&self, error: &Error, encoding: &ErrorEncoding) -> Response<Body> {
        let format = error_format(encoding.accept.as_ref(), self.registry.config.cbor);
        let response = encode::encode_response(format.unwrap_or_default(), respond::error(error));
        if encoding.pretty || format.is_none() { indent_after_audit(response) } else { response }
    }
}

#[derive(Clone)]
struct PendingIndent;

/// Defers indentation, so that a client cannot use it to push a response over the audit log's size limit.
pub(super) fn indent_after_audit(mut response: Response<Body>) -> Response<Body> {
    response.extensions_mut().insert(PendingIndent);
    response
}

/// Whether the server terminated the request to protect itself, because of overload or a timeout.
fn is_terminated_by_server(error: &Error) -> bool {
    matches!(
        error,
        Error::TooManyRequests(_)
            | Error::Overloaded { .. }
            | Error::Timeout { too_large_version: false, .. }
    )
}

fn add_common_headers(headers: &mut HeaderMap, record: &RequestAuditMetricsInfo) {
    let apf_uids = record.flow_schema.iter().flat_map(|schema| &schema.uids);
    for (name, uid) in APF_HEADERS.into_iter().zip(apf_uids) {
        headers.insert(name, uid.clone());
    }
    if let Ok(id) = HeaderValue::from_str(&record.audit_id) {
        headers.insert(AUDIT_ID, id);
    }
    headers
        .entry(http::header::CACHE_CONTROL)
        .or_insert(const { HeaderValue::from_static("no-cache, private") });
}
