//! Finalizes every response: adds the common headers, and records audit events and metrics.

use http::header::{ACCEPT, CACHE_CONTROL};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response};
use kube_api_http::body::Body;
use kube_api_http::request::{error_format, wants_pretty};
use kube_api_schema::error::{Error, Result};
use kube_api_storage::encode;

use super::context::Completion;
use super::{ApiServerState, RequestRecord};
use crate::policy::audit::Layer;
use crate::server::{inflight, respond};

const FLOW_SCHEMA_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
const PRIORITY_LEVEL_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");
const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");

/// The parts of a request that determine how an error is encoded.
#[derive(Debug)]
pub(in crate::server) struct ErrorEncoding {
    accept: Option<HeaderValue>,
    pub(super) pretty: bool,
}

impl ErrorEncoding {
    pub(in crate::server) fn of(request: &Parts) -> Self {
        Self { accept: request.headers.get(ACCEPT).cloned(), pretty: wants_pretty(request) }
    }
}

impl ApiServerState {
    /// Turns the result of the filters and the handler into the response that the client gets.
    pub(super) async fn finish(
        &self,
        mut record: RequestRecord,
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
        if record.method == Method::HEAD {
            *response.body_mut() = Body::empty();
        }
        add_common_headers(response.headers_mut(), &record);

        // The span ends when the body has been sent, so the body owns it.
        if record.span.is_recording() {
            record.span.record_http_status(response.status());
            let span = std::mem::take(&mut record.span);
            response = response.map(|body| body.with_guard(Some(span)));
        }

        // A watch that was refused has ended already.
        let code = response.status();
        let is_long_running = is_long_running && code.is_success();
        match record.observe(Completion { code, is_terminated, is_long_running }) {
            Some(observer) => response.map(|body| body.with_observer(observer)),
            None => response,
        }
    }

    /// Encodes an error in a format that the client accepts, or else as indented JSON.
    pub(super) fn error_response(&self, error: &Error, encoding: &ErrorEncoding) -> Response<Body> {
        let format = error_format(encoding.accept.as_ref(), self.registry.config.cbor);
        let response = encode::encode_response(format.unwrap_or_default(), respond::error(error));
        if encoding.pretty || format.is_none() { indent_after_audit(response) } else { response }
    }
}

/// The response extension that asks [`ApiServerState::finish`] to indent the body.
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

fn add_common_headers(headers: &mut HeaderMap, record: &RequestRecord) {
    if let Some(schema) = &record.flow_schema {
        headers.insert(FLOW_SCHEMA_UID, schema.uid.clone());
        headers.insert(PRIORITY_LEVEL_UID, schema.level_uid.clone());
    }
    if let Ok(id) = HeaderValue::from_str(&record.audit_id) {
        headers.insert(AUDIT_ID, id);
    }

    // Discovery and the token keys may be cached, and have set their own policy.
    headers.entry(CACHE_CONTROL).or_insert(const { HeaderValue::from_static("no-cache, private") });
}
