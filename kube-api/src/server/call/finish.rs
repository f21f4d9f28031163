//! What every answer gets, and who learns of it.

use http::{HeaderMap, HeaderName, HeaderValue, Response};
use kube_api_schema::error::{Error, Result};
use kube_api_storage::body::Body;
use kube_api_storage::encode;
use kube_api_storage::request::error_format;

use super::{Inner, Record};
use crate::server::metrics;
use crate::server::{answer, inflight};

/// What tells a client which schema and level of priority its request belongs to.
const PRIORITY: [HeaderName; 2] = [
    HeaderName::from_static("x-kubernetes-pf-flowschema-uid"),
    HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid"),
];

const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");

impl Inner {
    pub(super) async fn finish(&self, mut record: Record, result: Result<Response<Body>>) -> Response<Body> {
        let ended = result.as_ref().is_err_and(is_given_up);
        let response = result.unwrap_or_else(|error| self.refusal(&error, record.accept.as_ref()));
        let lasts = record.label.as_ref().is_some_and(inflight::lasts);
        let mut response = std::mem::take(&mut record.trail).answered(response, lasts).await;
        if record.method == http::Method::HEAD {
            *response.body_mut() = Body::empty();
        }
        sign(response.headers_mut(), &record);
        let Record { label, method, is_dry_run, started, waited, .. } = record;
        let target =
            metrics::Target::new(&self.registry.catalog().kinds, label.as_ref(), &method, is_dry_run);
        let (code, took) = (response.status(), started.elapsed());
        let lasts = lasts && code.is_success();
        let sent = self.metrics.observe(target, metrics::Outcome { code, took, waited, ended, lasts });
        response.map(|body| body.counted(sent))
    }

    /// An error in a format that the client reads.
    pub(super) fn refusal(&self, error: &Error, accept: Option<&HeaderValue>) -> Response<Body> {
        encode::answer(error_format(accept, self.registry.config.cbor), answer::error(error))
    }
}

/// Whether the server ended a request to protect itself.
fn is_given_up(error: &Error) -> bool {
    matches!(
        error,
        Error::TooManyRequests(_)
            | Error::Overloaded { .. }
            | Error::Timeout { too_large_version: false, .. }
    )
}

fn sign(headers: &mut HeaderMap, record: &Record) {
    for (name, uid) in PRIORITY.into_iter().zip(record.schema.iter().flat_map(|schema| &schema.uids)) {
        headers.insert(name, uid.clone());
    }
    if let Ok(id) = HeaderValue::from_str(&record.audit_id) {
        headers.insert(AUDIT_ID, id);
    }
    headers
        .entry(http::header::CACHE_CONTROL)
        .or_insert(const { HeaderValue::from_static("no-cache, private") });
}
