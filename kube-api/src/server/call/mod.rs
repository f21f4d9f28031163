//! The request handler chain. [`ApiServerState::run_filters`] lists the filters that run before routing. Each filter
//! has its own file, reads and extends the [`IncomingRequest`], and may reject it.

mod audit;
mod authenticate;
mod authorize;
mod context;
mod dispatch;
mod finish;
mod impersonate;
mod queue;
mod route;
mod trace;
mod unread;
mod upload;

use std::sync::{Arc, Weak};

use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use kube_api_http::body::Body;
use kube_api_http::request::{NegotiatedEncoding, QueryParams, RequestInfo, SupportedEncodings};
use kube_api_http::user::User;
use kube_api_schema::error::{Error, Result};
use kube_shared_telemetry::trace::Span;

use super::{ApiServerState, ResponseFuture};
use crate::policy::admission::{AuditAnnotations, Recorder};
use crate::policy::audit::{LatencyTracker, Layer};
use crate::policy::flow::RequestSeats;
use context::{IncomingRequest, RequestAuditMetricsInfo};
pub(super) use finish::ErrorEncoding;
use unread::UnreadBody;

/// A type-erased request body, whose errors are reduced to their message.
pub(super) type RequestBody = UnsyncBoxBody<Bytes, String>;

/// An authenticated and authorized request.
#[derive(Debug)]
pub(super) struct ApiRequest {
    pub(super) info: RequestInfo,
    pub(super) user: User,
    pub(super) accept: NegotiatedEncoding,
    pub(super) offer: SupportedEncodings,
    pub(super) parts: Parts,
    /// The request's priority-and-fairness seats, if it has any. A watch outlives them.
    pub(super) seats: Weak<RequestSeats>,
}

impl ApiRequest {
    pub(super) fn query(&self) -> QueryParams<'_> {
        QueryParams::parse(self.parts.uri.query().unwrap_or_default())
    }

    pub(super) fn content_type(&self) -> &str {
        let header = self.parts.headers.get(http::header::CONTENT_TYPE);
        header.and_then(|h| h.to_str().ok()).unwrap_or_default()
    }

    /// Creates the request's recorder, and moves the audit annotations from authentication into it.
    pub(super) fn start_recording(&mut self) -> Recorder {
        let recorder = Recorder::for_request();
        if let Some(AuditAnnotations(annotations)) = self.parts.extensions.remove() {
            for (key, value) in annotations {
                recorder.annotate(key, value);
            }
        }
        recorder
    }
}

impl ApiServerState {
    /// Handles one request. An async function is compiled in the crate that polls it, so boxing it in this
    /// non-generic function compiles it only once.
    pub(super) fn handle_request(self: Arc<Self>, request: Request<RequestBody>) -> ResponseFuture {
        let tracker = LatencyTracker::new(self.audit.is_some());
        Box::pin(LatencyTracker::scope(Some(Arc::clone(&tracker)), async move {
            let (parts, body) = request.into_parts();
            let (body, unread) = UnreadBody::track(&parts, body);
            let mut record = RequestAuditMetricsInfo::new(&self, &parts, tracker);

            let result = self.run_filters(IncomingRequest::new(parts, &mut record), body).await;
            let mut response = self.finish(record, result).await;

            if let Some(unread) = unread {
                unread.drain_or_close(&mut response).await;
            }
            Ok(response)
        }))
    }

    async fn run_filters(
        self: &Arc<Self>,
        mut incoming: IncomingRequest<'_>,
        body: RequestBody,
    ) -> Result<Response<Body>> {
        let timer = incoming.record.latency.start_timer(Layer::Authentication);
        authenticate::step(self, &mut incoming).await?;
        drop(timer);

        let span = trace::start(self, &mut incoming);
        let authenticated = std::pin::pin!(async move {
            Span::child("audit").instrument(audit::step(self, &mut incoming)).await?;
            Span::child("impersonation").instrument(impersonate::step(self, &mut incoming)).await?;
            Span::child("priorityandfairness").instrument(queue::step(self, &mut incoming)).await?;

            let timer = incoming.record.latency.start_timer(Layer::Authorization);
            Span::child("authorization").instrument(authorize::step(self, &mut incoming)).await?;
            drop(timer);

            self.route(incoming, body).await
        });
        span.instrument(authenticated).await
    }
}

pub(super) fn timed_out() -> Error {
    Error::Timeout {
        message: "request did not complete within the allotted timeout".to_owned(),
        retry_after: 0,
        too_large_version: false,
    }
}
