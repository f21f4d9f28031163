//! Proxies one request to a backend endpoint and returns its response.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use http::header::{CONNECTION, HOST, HeaderValue, UPGRADE};
use http::{Method, Request, Response, StatusCode, request};
use http_body::Body;
use http_body_util::{BodyExt, Either, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;

use super::client_info::ClientConnectionState;
use super::client_limiter::RequestPermit;
use super::forwarded_headers::set_forwarding_headers;
use super::response::{ProxyResponse, text_response};
use super::tee::{MirrorSender, TeeBody};
use super::upstream::{BandwidthLimit, UpstreamBody, UpstreamError, UpstreamResponse};
use crate::backends::backend::Backend;
use crate::forwarding::upstream::tunnel;
use crate::protocol::header_edits::HeaderEdits;
use crate::protocol::headers::{InvalidHead, convert_http_version, requested_upgrade, strip_hop_by_hop};
use crate::protocol::request_target::RequestAuthority;

/// The settings for proxying one request to a backend.
pub(crate) struct UpstreamRequest<'a> {
    pub(crate) client_info: &'a Arc<ClientConnectionState>,
    /// The host that the client requested.
    pub(crate) authority: &'a RequestAuthority,
    /// The `Host` header to send to the endpoint instead of the client's.
    pub(crate) host_override: Option<&'a str>,
    /// Request header modifications. They are applied last, after the hop-by-hop headers that the client
    /// names are removed.
    pub(crate) edits: &'a [&'a HeaderEdits],
    /// Timeout for each endpoint to start its response. It restarts if part of the request body was sent in
    /// the meantime.
    pub(crate) response_timeout: Duration,
    /// Senders that receive a copy of the body, for mirrored requests.
    pub(crate) mirrors: Vec<MirrorSender>,
    /// The maximum request body size, in bytes.
    pub(crate) body_limit: Option<u64>,
    /// The maximum speed of the response.
    pub(crate) bandwidth: Option<BandwidthLimit>,
    /// Permits that are held until the response or the upgraded connection has ended.
    pub(crate) permits: Vec<RequestPermit>,
    /// The index of the endpoint to try first. Without one, the endpoints take turns.
    pub(crate) first_endpoint: Option<usize>,
    /// Whether the response carries the address of its endpoint in its extensions, for session affinity.
    pub(crate) reports_endpoint: bool,
}

impl<'a> UpstreamRequest<'a> {
    /// Creates an upstream request without modifications or limits.
    pub(crate) fn new(
        client_info: &'a Arc<ClientConnectionState>,
        authority: &'a RequestAuthority,
        response_timeout: Duration,
    ) -> Self {
        Self {
            client_info,
            authority,
            host_override: None,
            edits: &[],
            response_timeout,
            mirrors: Vec::new(),
            body_limit: None,
            bandwidth: None,
            permits: Vec::new(),
            first_endpoint: None,
            reports_endpoint: false,
        }
    }

    /// Sends the request to one of the backend's endpoints.
    pub(crate) async fn send(self, backend: &Backend, mut request: Request<Incoming>) -> ProxyResponse {
        // An `ExternalName` has no endpoints until its host is resolved. The wait counts toward its namespace's share.
        let resolved = match &backend.external {
            Some(host) => match self.client_info.pool.reserve(&backend.namespace) {
                Ok(_permit) => Box::pin(host.resolve(backend)).await,
                Err(error) => return error_response(error),
            },
            None => None,
        };
        let backend = resolved.as_ref().map_or(backend, |(backend, _permit)| &**backend);
        if backend.endpoints.is_empty() {
            return text_response(StatusCode::SERVICE_UNAVAILABLE, "the service has no endpoints");
        }
        if self.body_limit.is_some_and(|limit| request.body().size_hint().lower() > limit) {
            return payload_too_large();
        }

        let protocol = requested_upgrade(&request);
        let upgrade = if protocol.is_some() { Some(hyper::upgrade::on(&mut request)) } else { None };
        let (mut head, body) = request.into_parts();
        if head.method == Method::CONNECT {
            return cannot_be_proxied();
        }
        if let Err(error) = self.rewrite_head(&mut head, protocol, backend) {
            tracing::debug!(%error, "refusing a request whose head cannot be sent to the backend");
            return cannot_be_proxied();
        }

        // An `UpstreamError` does not tell an oversized body from other failures, so the body reports that itself.
        let (body, exceeded) = upstream_body(body, self.mirrors, self.body_limit);
        let request = Request::from_parts(head, body);
        match self.client_info.pool.send(backend, self.first_endpoint, request, self.response_timeout).await {
            Ok((mut response, endpoint)) => {
                if self.reports_endpoint {
                    response.extensions_mut().insert(endpoint);
                }
                response.body_mut().limit(self.permits, self.bandwidth);
                finish_response(response, upgrade, self.client_info)
            }
            Err(_) if exceeded.is_some_and(|flag| flag.load(Ordering::Relaxed)) => payload_too_large(),
            Err(error) => error_response(error),
        }
    }

    /// Prepares the head for the endpoint.
    fn rewrite_head(
        &self,
        head: &mut request::Parts,
        upgrade: Option<HeaderValue>,
        backend: &Backend,
    ) -> Result<(), InvalidHead> {
        set_forwarding_headers(&mut head.headers, self.client_info, self.authority);
        if let Some(host_override) = self.host_override {
            head.headers.insert(HOST, HeaderValue::from_str(host_override)?);
        }
        for edits in self.edits {
            edits.apply_to_request(&mut head.headers);
        }
        if let Some(protocol) = upgrade {
            head.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
            head.headers.insert(UPGRADE, protocol);
        }
        convert_http_version(head, backend.http2)
    }
}

pub(crate) fn error_response(error: UpstreamError) -> ProxyResponse {
    let (status, message) = match error {
        UpstreamError::Unreachable => (StatusCode::BAD_GATEWAY, "the service is unreachable"),
        UpstreamError::Overloaded => {
            (StatusCode::SERVICE_UNAVAILABLE, "the service has too many connections")
        }
        UpstreamError::ResponseTimeout => (StatusCode::GATEWAY_TIMEOUT, "the service timed out"),
        UpstreamError::InvalidResponse => (StatusCode::BAD_GATEWAY, "the service's response is malformed"),
        UpstreamError::InvalidBody => (StatusCode::BAD_REQUEST, "the request body is malformed"),
        UpstreamError::BodyTimeout => (StatusCode::REQUEST_TIMEOUT, "the request body timed out"),
        UpstreamError::LengthRequired => {
            (StatusCode::LENGTH_REQUIRED, "a GET or HEAD body of this size needs Content-Length")
        }
    };
    text_response(status, message)
}

fn cannot_be_proxied() -> ProxyResponse {
    text_response(StatusCode::BAD_REQUEST, "the request cannot be proxied")
}

fn payload_too_large() -> ProxyResponse {
    text_response(StatusCode::PAYLOAD_TOO_LARGE, "the request body is too large")
}

/// Wraps a body so that it is copied to `mirrors` and fails beyond `limit`. Also returns a flag that is set when
/// the limit is exceeded.
fn upstream_body(
    body: Incoming,
    mirrors: Vec<MirrorSender>,
    limit: Option<u64>,
) -> (UpstreamBody, Option<Arc<AtomicBool>>) {
    if body.is_end_stream() {
        return (UpstreamBody::default(), None);
    }

    let length = body.size_hint().exact();
    let body = TeeBody::new(body, mirrors);
    let Some(limit) = limit else { return (UpstreamBody::streaming(body.boxed_unsync(), length), None) };

    let exceeded = Arc::<AtomicBool>::default();
    let exceeded_flag = exceeded.clone();
    let body = Limited::new(body, usize::try_from(limit).unwrap_or(usize::MAX)).map_err(move |error| {
        exceeded_flag.store(error.is::<LengthLimitError>(), Ordering::Relaxed);
        error
    });
    (UpstreamBody::streaming(body.boxed_unsync(), length), Some(exceeded))
}

fn finish_response(
    mut response: UpstreamResponse,
    client: Option<OnUpgrade>,
    client_info: &Arc<ClientConnectionState>,
) -> ProxyResponse {
    // Always respond as HTTP/1.1, since passing on an endpoint's HTTP/1.0 version would also close the
    // client's connection.
    *response.version_mut() = http::Version::HTTP_11;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        strip_hop_by_hop(response.headers_mut());
        return response.map(Either::Left);
    }
    let Some(client) = client else {
        return text_response(
            StatusCode::BAD_GATEWAY,
            "the service switched protocols without an upgrade request",
        );
    };
    let endpoint = hyper::upgrade::on(&mut response);
    let (head, body) = response.into_parts();
    // The tunnel holds the connection's state and the body's permits, so that it keeps counting toward the limits.
    let counted = (client_info.clone(), body.into_permits());
    tokio::spawn(tunnel(client, endpoint).map(move |()| drop(counted)));
    Response::from_parts(head, Either::Right(Full::default()))
}
