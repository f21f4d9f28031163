//! The request handler chain. Every request takes these steps:
//!
//! 1. [`ApiServerState::run_filters`] runs the filters: [`authenticate`], [`audit`], [`impersonate`], [`queue`] and
//!    [`authorize`]. Each may reject the request, or add to its [`RequestRecord`].
//! 2. [`route`] proxies the request to another server, or has [`upload`] read its body and [`dispatch`] run its
//!    handler.
//! 3. [`finish`] encodes an error, and records the response in the audit log and the metrics.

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

use std::pin::pin;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use http::header::CONTENT_TYPE;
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
use crate::policy::auth;
use crate::policy::flow::RequestSeats;
use context::{RequestRecord, RequestTarget};
use unread::UnreadBody;

pub(super) use context::ConcurrencyPermits;
pub(super) use finish::ErrorEncoding;

/// A type-erased request body. The server accepts bodies whose errors only implement `Display`, so an error is
/// reduced to its message, which becomes that of the 400 response.
pub(super) type RequestBody = UnsyncBoxBody<Bytes, String>;

/// An authenticated and authorized request.
#[derive(Debug)]
pub(super) struct ApiRequest {
    pub(super) info: RequestInfo,
    pub(super) user: User,
    /// The encoding of the response, once it is negotiated.
    pub(super) accept: NegotiatedEncoding,
    /// The encodings that the requested resource supports, for the request's body and for the response.
    pub(super) offer: SupportedEncodings,
    pub(super) parts: Parts,
    /// The request's priority-and-fairness seats, if it has any. A watch outlives them.
    pub(super) seats: Weak<RequestSeats>,
}

impl ApiRequest {
    pub(super) fn query(&self) -> QueryParams<'_> {
        QueryParams::parse(self.parts.uri.query().unwrap_or_default())
    }

    /// Returns the `Content-Type` header, or an empty string if it is absent or not ASCII.
    pub(super) fn content_type(&self) -> &str {
        let header = self.parts.headers.get(CONTENT_TYPE);
        header.and_then(|value| value.to_str().ok()).unwrap_or_default()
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

            // The record outlives the filters, so that a rejected request is audited too.
            let mut record = RequestRecord::new(&self, &parts, tracker);
            let result = self.run_filters(parts, body, &mut record).await;
            let mut response = self.finish(record, result).await;

            if let Some(unread) = unread {
                unread.drain_or_close(&mut response).await;
            }
            Ok(response)
        }))
    }

    /// Runs the filters in upstream's order, and routes a request that passes them all.
    async fn run_filters(
        self: &Arc<Self>,
        mut parts: Parts,
        body: RequestBody,
        record: &mut RequestRecord,
    ) -> Result<Response<Body>> {
        // The errors of parsing and of authentication are held back until the audit log has recorded the request.
        let target = RequestTarget::parse(&parts);
        let timer = record.latency.start_timer(Layer::Authentication);
        let caller = authenticate::step(self, &mut parts).await;
        drop(timer);

        // Tracing starts after authentication, because only some users may continue a trace of their own.
        let span = match &caller {
            Ok(caller) => trace::start(self, &parts, target.as_ref().ok(), caller, record),
            Err(_) => Span::default(),
        };

        let authenticated = pin!(async move {
            Span::child("audit")
                .instrument(audit::step(self, &mut parts, target.as_ref().ok(), caller.as_ref(), record))
                .await?;

            let caller = caller?;
            let user = Span::child("impersonation")
                .instrument(impersonate::step(self, &mut parts.headers, target.as_ref().ok(), caller, record))
                .await?;

            // Flow control is the first filter that cannot do without a valid URL.
            let flow_control = Span::child("priorityandfairness");
            let RequestTarget { info, fields } = target?;
            record.request_info = Some(info.clone());
            let request = auth::Request { user, info, fields };
            let permits = flow_control.instrument(queue::step(self, &parts, &request, record)).await?;

            let timer = record.latency.start_timer(Layer::Authorization);
            Span::child("authorization").instrument(authorize::step(self, &request, record)).await?;
            drop(timer);

            let call = ApiRequest {
                info: request.info,
                user: request.user,
                accept: NegotiatedEncoding::default(),
                offer: SupportedEncodings::default(),
                parts,
                seats: permits.seats.as_ref().map_or_else(Weak::new, Arc::downgrade),
            };
            self.route(call, body, permits, record).await
        });
        span.instrument(authenticated).await
    }
}

/// Returns the error for a request that has exceeded its timeout.
pub(super) fn timed_out() -> Error {
    Error::Timeout {
        message: "request did not complete within the allotted timeout".to_owned(),
        retry_after: 0,
        too_large_version: false,
    }
}
