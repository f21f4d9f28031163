//! Executes a Gateway route rule for a request.

use std::sync::Arc;
use std::time::Duration;

use http::{Request, StatusCode, Uri};
use http_body::Body;
use hyper::body::Incoming;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::action::{ActionKind, MirrorBackend, RuleTimeouts, WeightedBackend};
use super::filter::{PathRewrite, RequestOrigin, with_path};
use super::rule::RouteRule;
use crate::backends::backend::Backend;
use crate::forwarding::client_info::ClientConnectionState;
use crate::forwarding::forwarded_headers::set_forwarding_headers;
use crate::forwarding::response::{ProxyResponse, no_content, text_response};
use crate::forwarding::tee::{MirrorSender, mirror_body};
use crate::forwarding::upstream::{UpstreamBody, UpstreamError};
use crate::forwarding::upstream_request::{UpstreamRequest, error_response};
use crate::protocol::headers::convert_http_version;
use crate::protocol::request_target::RequestTarget;

/// Maximum number of mirrored requests in flight. Further requests are not mirrored.
const MAX_MIRRORED_REQUESTS: usize = 1024;

/// Redirects, mirrors and forwards the requests that match a Gateway rule.
pub(crate) struct GatewayForwarder {
    mirror_permits: Arc<Semaphore>,
    /// The timeout of mirrored requests, and of rules that set none.
    response_timeout: Duration,
}

impl GatewayForwarder {
    pub(crate) fn new(response_timeout: Duration) -> Self {
        Self { mirror_permits: Arc::new(Semaphore::new(MAX_MIRRORED_REQUESTS)), response_timeout }
    }

    /// Handles a request with a Gateway rule. Returns the response, and the backend that it was forwarded to,
    /// if any.
    pub(crate) async fn handle(
        &self,
        client_info: &Arc<ClientConnectionState>,
        requested: &RequestTarget,
        rule: &RouteRule,
        request: Request<Incoming>,
    ) -> (ProxyResponse, Option<Arc<Backend>>) {
        if rule.action.kind == ActionKind::Misdirected {
            let response =
                text_response(StatusCode::MISDIRECTED_REQUEST, "this connection is for another host");
            return (response, None);
        }

        // Forwarding consumes the request, so the CORS headers are computed first.
        let cors = rule.action.cors.as_ref().map(|filter| Box::new(filter.evaluate(&request)));
        let (mut response, backend) = if cors.as_ref().is_some_and(|cors| cors.is_preflight) {
            (no_content(), None)
        } else {
            self.redirect_or_forward(client_info, requested, rule, request).await
        };

        if let Some(cors) = cors {
            cors.apply(response.headers_mut());
        }
        (response, backend)
    }

    async fn redirect_or_forward(
        &self,
        client_info: &Arc<ClientConnectionState>,
        requested: &RequestTarget,
        rule: &RouteRule,
        mut request: Request<Incoming>,
    ) -> (ProxyResponse, Option<Arc<Backend>>) {
        let action = &rule.action;
        if let Some(response) = redirect_response(client_info, requested, rule, request.uri()) {
            return (response, None);
        }

        let Some(WeightedBackend { backend: Some(backend), edits: backend_edits, .. }) =
            action.pick_backend()
        else {
            let status = if action.is_grpc {
                StatusCode::SERVICE_UNAVAILABLE
            } else {
                StatusCode::INTERNAL_SERVER_ERROR
            };
            return (text_response(status, "the route has no valid backend"), None);
        };

        if let Some(rewrite) = &action.path {
            let Some(uri) = rewritten_uri(rewrite, requested, rule, request.uri()) else {
                return (text_response(StatusCode::BAD_REQUEST, "the path cannot be rewritten"), None);
            };
            *request.uri_mut() = uri;
        }

        let mut mirrors = Vec::new();
        for mirror in &action.mirrors {
            if mirror.should_mirror()
                && let Some(sender) = self.send_mirror(client_info, requested, rule, mirror, &request)
            {
                mirrors.push(sender);
            }
        }

        // The rule's filters wrap those of the backend: they see the request first, and the response last.
        let request_edits = [&action.edits.request, &backend_edits.request];
        let upstream = UpstreamRequest {
            host_override: action.host.as_deref(),
            edits: &request_edits,
            mirrors,
            ..UpstreamRequest::new(client_info, &requested.authority, self.response_timeout)
        };
        let mut response = send_with_timeouts(action.timeouts, upstream, backend, request).await;
        backend_edits.response.apply(response.headers_mut());
        action.edits.response.apply(response.headers_mut());

        (response, Some(backend.clone()))
    }

    /// Sends a mirrored request in the background. Returns the sender for its body, if it was sent and has one.
    fn send_mirror(
        &self,
        client_info: &ClientConnectionState,
        requested: &RequestTarget,
        rule: &RouteRule,
        mirror: &MirrorBackend,
        request: &Request<Incoming>,
    ) -> Option<MirrorSender> {
        // Skip mirroring above the in-flight limit, where it would only add load.
        let permit = self.mirror_permits.clone().try_acquire_owned().ok()?;

        let (body_sender, body) = if request.body().is_end_stream() {
            (None, UpstreamBody::default())
        } else {
            let (sender, body) = mirror_body(request.body().size_hint().exact());
            (Some(sender), body)
        };

        let (mut head, body) = Request::new(body).into_parts();
        head.method = request.method().clone();
        head.uri = request.uri().clone();
        head.version = request.version();
        head.headers = request.headers().clone();
        head.extensions = request.extensions().clone();

        set_forwarding_headers(&mut head.headers, client_info, &requested.authority);
        rule.action.edits.request.apply_to_request(&mut head.headers);
        if let Err(error) = convert_http_version(&mut head, mirror.backend.http2) {
            tracing::debug!(%error, "not mirroring a request");
            return None;
        }

        let pool = client_info.pool.clone();
        let backend = mirror.backend.clone();
        let limit = self.response_timeout;
        tokio::spawn(timeout(limit, async move {
            // Neither a mirror's response nor its failure may affect the client.
            _ = pool.send(&backend, None, Request::from_parts(head, body), limit).await;
            drop(permit);
        }));
        body_sender
    }
}

/// Returns the response of the rule's `RequestRedirect` filter, if it has one.
fn redirect_response(
    client_info: &ClientConnectionState,
    requested: &RequestTarget,
    rule: &RouteRule,
    uri: &Uri,
) -> Option<ProxyResponse> {
    let redirect = rule.action.redirect.as_ref()?;
    let host = requested.authority.host();
    let origin = RequestOrigin { scheme: client_info.origin.scheme(), host, port: client_info.origin.port };

    let mut response = text_response(redirect.status, "redirecting");
    if let Ok(location) = redirect.location(origin, uri, rule.prefix()).parse() {
        response.headers_mut().insert(http::header::LOCATION, location);
    }
    rule.action.edits.response.apply(response.headers_mut());
    Some(response)
}

/// Applies the path modifier of a `URLRewrite` filter. Returns `None` if the result would be unsafe or invalid.
fn rewritten_uri(
    rewrite: &PathRewrite,
    requested: &RequestTarget,
    rule: &RouteRule,
    uri: &Uri,
) -> Option<Uri> {
    // A dot segment could lead out of the new prefix.
    if matches!(rewrite, PathRewrite::Prefix(_)) && requested.path.has_dot_segment() {
        return None;
    }

    let path = rewrite.apply(requested.path.as_str(), rule.prefix());
    with_path(uri, &path)
}

/// Sends the request with the rule's timeouts, which cover all of its attempts.
async fn send_with_timeouts(
    timeouts: RuleTimeouts,
    mut upstream: UpstreamRequest<'_>,
    backend: &Backend,
    request: Request<Incoming>,
) -> ProxyResponse {
    // Any timeout of the rule replaces the proxy's default, even one of zero, which means no limit.
    if timeouts != RuleTimeouts::default() {
        upstream.response_timeout = Duration::MAX;
    }

    match timeouts.shortest() {
        Some(limit) => timeout(limit, upstream.send(backend, request))
            .await
            .unwrap_or_else(|_| error_response(UpstreamError::ResponseTimeout)),
        None => upstream.send(backend, request).await,
    }
}
