//! The request handler: routes each request, applies access control, and records metrics and the access log.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};
use std::time::Duration;

use http::header::{AUTHORIZATION, CONTENT_LENGTH, LOCATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri};
use http_body::Body;
use http_body_util::Either;
use hyper::body::Incoming;
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::annotations::access::{self, AccessDenied, IngressAccessRules, ServedHost};
use crate::annotations::acme;
use crate::annotations::client_auth::ClientIdentity;
use crate::backends::backend::Backend;
use crate::config::Config;
use crate::forwarding::client_info::ClientConnectionState;
use crate::forwarding::client_limiter::{LimitExceeded, RequestPermit};
use crate::forwarding::forwarded_headers::ensure_request_id;
use crate::forwarding::response::{ProxyResponse, redirect_response, text_response};
use crate::forwarding::upstream_request::{UpstreamRequest, error_response};
use crate::protocol::headers::has_unknown_transfer_coding;
use crate::protocol::request_target::{RequestAuthority, RequestTarget};
use crate::routing::gateway::{GatewayForwarder, GatewayRoutingTables, RequestAttributes, next_sample};
use crate::routing::route_match::{GatewayMatch, IngressMatch, RouteMatch};
use crate::routing::routes::Routes;

const DEFAULT_HTTPS_PORT: u16 = 443;
/// How long a connection waits for the first routes and certificates, before its requests get 503.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The routing tables, which are replaced together.
#[derive(Default)]
pub(crate) struct RoutingTables {
    pub(crate) gateways: GatewayRoutingTables,
    pub(crate) ingresses: Routes,
}

/// Routes requests and forwards them to backends.
pub(crate) struct RequestForwarder {
    pub(crate) rules: RwLock<RoutingTables>,
    /// Whether `rules` and the certificates have been loaded from the cluster.
    pub(crate) loaded: watch::Sender<bool>,
    gateway: GatewayForwarder,
    pub(crate) config: Config,
    /// The port that HTTP to HTTPS redirects point to.
    pub(crate) https_port: AtomicU16,
    /// Splits requests by the weights of canaries. A counter in each rule would restart at every rebuild, and so
    /// distort small weights.
    canary_counter: AtomicU32,
}

impl RequestForwarder {
    pub(crate) fn new(config: Config) -> Self {
        let gateway = GatewayForwarder::new(config.response_timeout);
        let https_port = AtomicU16::new(DEFAULT_HTTPS_PORT);
        Self {
            rules: RwLock::default(),
            loaded: watch::Sender::default(),
            gateway,
            config,
            https_port,
            canary_counter: AtomicU32::default(),
        }
    }

    pub(crate) fn has_routes(&self) -> bool {
        *self.loaded.borrow()
    }

    /// Waits for the first routes, but at most for [`STARTUP_TIMEOUT`], after which unmatched requests get 503.
    pub(crate) async fn wait_for_routes(&self) {
        _ = timeout(STARTUP_TIMEOUT, self.loaded.subscribe().wait_for(|loaded| *loaded)).await;
    }

    fn match_route<B>(
        &self,
        client_info: &ClientConnectionState,
        requested: &RequestTarget,
        request: &Request<B>,
    ) -> Option<RouteMatch> {
        let attributes = RequestAttributes {
            host: requested.authority.host(),
            server_name: client_info.activity.server_name.get().map(String::as_str),
            path: requested.path.as_str(),
            query: requested.path.query(),
            method: request.method(),
            headers: request.headers(),
        };
        let RoutingTables { gateways, ingresses } = &*self.rules.read();
        RouteMatch::find(gateways, ingresses, &client_info.listener_key, &attributes)
    }

    /// Handles a request. Always returns a response, including for errors.
    pub(crate) async fn handle(
        &self,
        client_info: &Arc<ClientConnectionState>,
        mut request: Request<Incoming>,
    ) -> ProxyResponse {
        let started = Instant::now();
        let requested = RequestTarget::extract(&mut request);
        let is_logged =
            self.config.access_log && tracing::enabled!(target: "ingress::access", tracing::Level::INFO);
        let logged = if is_logged { Some((request.method().clone(), request.uri().clone())) } else { None };
        let is_head = request.method() == Method::HEAD;
        let (mut response, backend) = match &requested {
            Err(error) => (text_response(StatusCode::BAD_REQUEST, error.message()), None),
            Ok(_) if has_unknown_transfer_coding(request.headers()) => {
                (text_response(StatusCode::NOT_IMPLEMENTED, "the transfer coding is not supported"), None)
            }
            Ok(requested) => self.route(client_info, requested, request).await,
        };

        if is_head {
            omit_generated_body(&mut response);
        }
        let status = response.status().as_u16();
        let took = started.elapsed();
        client_info.activity.metrics.record_response(status, took);
        if let Some((method, uri)) = logged {
            let host =
                requested.as_ref().ok().and_then(|requested| requested.authority.header().to_str().ok());
            let path = uri.path();
            let backend = backend.as_ref().map_or("", |backend| &backend.name);
            tracing::info!(target: "ingress::access", peer = %client_info.origin.peer, %method, host, path, status, ?took, backend);
        }
        response
    }

    /// Returns the response to a well-formed request, and the backend that it was routed to, if any.
    async fn route(
        &self,
        client_info: &Arc<ClientConnectionState>,
        requested: &RequestTarget,
        request: Request<Incoming>,
    ) -> (ProxyResponse, Option<Arc<Backend>>) {
        match self.match_route(client_info, requested, &request) {
            // Boxed so that this large future does not inflate the future of plain Ingress requests.
            Some(RouteMatch::Gateway(matched)) => {
                Box::pin(self.handle_route(client_info, requested, &matched, request)).await
            }
            Some(RouteMatch::Ingress(matched)) if matched.is_plain() => {
                let backend = matched.target.backend;
                let upstream = self.upstream_request(client_info, &requested.authority);
                (upstream.send(&backend, request).await, Some(backend))
            }
            Some(RouteMatch::Ingress(mut matched)) => {
                // A certificate authority must reach the solver, although another Ingress protects the host.
                if matched.target.is_challenge_rule && acme::is_challenge_request(&request) {
                    matched.guards.retain(|guard| !guard.is_host_wide);
                }
                Box::pin(self.handle_annotated(client_info, requested, &matched, request)).await
            }
            Some(RouteMatch::Redirect(host)) => {
                (host_redirect(&host, client_info, requested, request.uri()), None)
            }
            None if !self.has_routes() => {
                (text_response(StatusCode::SERVICE_UNAVAILABLE, "the ingress is starting"), None)
            }
            None => (text_response(StatusCode::NOT_FOUND, "no Ingress rule matches the request"), None),
        }
    }

    /// Handles a request for a Gateway route, which must pass the restrictions of its host.
    async fn handle_route(
        &self,
        client_info: &Arc<ClientConnectionState>,
        requested: &RequestTarget,
        GatewayMatch { rule, guards }: &GatewayMatch,
        mut request: Request<Incoming>,
    ) -> (ProxyResponse, Option<Arc<Backend>>) {
        let is_exempt =
            guards.is_empty() || (rule.is_challenge_rule() && acme::is_challenge_request(&request));
        if !is_exempt {
            if guards.iter().any(|guard| guard.deny_all) {
                let message = "this route is not served, see its events";
                return (text_response(StatusCode::SERVICE_UNAVAILABLE, message), None);
            }
            if let Err(denial) = self.check_certificate(client_info, requested, guards, None, &mut request) {
                return (*denial, None);
            }
        }
        self.gateway.handle(client_info, requested, rule, request).await
    }

    /// Handles a request for an annotated Ingress: checks all limits and access rules, then forwards the request as
    /// the annotations specify.
    async fn handle_annotated(
        &self,
        client_info: &Arc<ClientConnectionState>,
        requested: &RequestTarget,
        matched: &IngressMatch,
        mut request: Request<Incoming>,
    ) -> (ProxyResponse, Option<Arc<Backend>>) {
        let rule = matched.target.as_matched();
        let options = matched.target.options.clone().unwrap_or_default();
        let backend = options.select_backend(rule, request.headers(), || next_sample(&self.canary_counter));
        let mut added = options.cors_headers(&request);
        ensure_request_id(request.headers_mut(), client_info);

        let served = async {
            // Limits come first, so that they also slow down the guessing of passwords.
            let permits = check_limits(client_info, matched)?;
            let host = Some(matched.host(requested));
            self.check_certificate(client_info, requested, &matched.guards, host, &mut request)?;
            added.extend(self.check_access(client_info, requested, matched, &mut request).await?);
            let upstream =
                UpstreamRequest { permits, ..self.upstream_request(client_info, &requested.authority) };
            Ok::<_, Box<ProxyResponse>>(options.serve(upstream, rule, backend, request).await)
        };
        let mut response = served.await.unwrap_or_else(|denial| *denial);

        // The proxy's CORS headers replace the backend's, while cookies and `Vary` add to them.
        for (name, value) in &added {
            if name.as_str().starts_with("access-control-") {
                response.headers_mut().insert(name, value.clone());
            } else {
                response.headers_mut().append(name, value.clone());
            }
        }
        (response, Some(backend.clone()))
    }

    /// Checks the client's certificate against the CA of each Ingress that covers the request, and describes it in
    /// the request's headers. Unlike in [`check_access`](Self::check_access), no request is exempt.
    /// `ingress_host` is `None` for a route, which no annotation redirects to HTTPS.
    fn check_certificate(
        &self,
        client_info: &ClientConnectionState,
        requested: &RequestTarget,
        guards: &[Arc<IngressAccessRules>],
        ingress_host: Option<ServedHost<'_>>,
        request: &mut Request<Incoming>,
    ) -> Result<(), Box<ProxyResponse>> {
        let host = requested.authority.host();
        let certificate = client_info.activity.certificate.get().map(Box::as_ref);
        let server_name = client_info.activity.server_name.get();

        let mut combined: Option<ClientIdentity> = None;
        for guard in guards {
            let Some(auth) = &guard.client_auth else { continue };
            // The handshake for another name may not have asked for a certificate. 421 makes a browser reconnect.
            if auth.requests_certificate() && server_name.is_some_and(|name| name != host) {
                let message = "this host needs a connection with its own TLS server name";
                return Err(text_response(StatusCode::MISDIRECTED_REQUEST, message).into());
            }

            let needs_https = !client_info.origin.is_https
                && ingress_host.is_some_and(|host| guards.iter().any(|guard| guard.is_https_only(host)));
            let identity = match auth.admit(certificate) {
                Ok(identity) => identity,
                Err(_) if needs_https => {
                    let denial = AccessDenied::HttpsRequired;
                    return Err(self.denial_response(denial, host, client_info, request.uri()).into());
                }
                Err(denial) => return Err(auth.denial_response(denial).into()),
            };
            combined = Some(combined.map_or(identity, |earlier| earlier.combine(identity)));
        }

        if let Some(identity) = combined {
            identity.set_headers(certificate, request.headers_mut());
        }
        Ok(())
    }

    /// Checks a request against the other access rules, and returns the cookies set by external authentication. A
    /// CORS preflight needs no authentication, since browsers send it without credentials and it never
    /// reaches a backend. Neither does an ACME challenge, which is also not redirected to HTTPS.
    async fn check_access(
        &self,
        client_info: &Arc<ClientConnectionState>,
        requested: &RequestTarget,
        matched: &IngressMatch,
        request: &mut Request<Incoming>,
    ) -> Result<HeaderMap, Box<ProxyResponse>> {
        let IngressMatch { target, guards, .. } = matched;
        let host = matched.host(requested);
        let client = client_info.origin.peer.ip();
        let is_https = client_info.origin.is_https;
        let is_preflight = target.options.as_ref().is_some_and(|options| options.is_preflight(request));
        let is_challenge = target.is_challenge_rule && acme::is_challenge_request(request);
        let authorization = request.headers().get(AUTHORIZATION).cloned();
        let mut cookies = HeaderMap::new();

        // Passwords and host names queue for the few threads that their namespace may use.
        let mut _permit = None;
        if guards.iter().any(|guard| guard.requires_auth()) {
            _permit = Some(client_info.pool.reserve(&target.namespace).map_err(error_response)?);
        }

        for guard in guards {
            // A rule in another namespace must not lift this namespace's protection.
            let is_exempt = is_challenge && *guard.namespace == *target.namespace;
            let is_encrypted = is_https || is_exempt;
            let authorization = authorization.as_ref();
            let access_request = access::AccessRequest { client, host, is_encrypted, authorization };
            if let Err(denial) = guard.admit(access_request).await {
                // Preflights and challenges may lack credentials, but any other denial applies to them too.
                let is_waived =
                    matches!(denial, AccessDenied::Unauthorized(_)) && (is_preflight || is_exempt);
                if !is_waived {
                    let requested_host = requested.authority.host();
                    return Err(self
                        .denial_response(denial, requested_host, client_info, request.uri())
                        .into());
                }
            }

            // A preflight reaches no backend, so it needs neither external authentication nor edits of its headers.
            if is_preflight {
                continue;
            }

            if let Some(external) = &guard.external {
                if is_exempt || guard.skips_external_auth(client) {
                    external.strip_reserved_headers(request.headers_mut());
                } else {
                    let set_cookies = external
                        .authenticate(client_info, requested, host.name, &target.backend, request)
                        .await?;
                    cookies.extend(set_cookies);
                }
            }
            if guard.has_basic_auth() {
                request.headers_mut().remove(AUTHORIZATION);
            }
        }
        Ok(cookies)
    }

    fn denial_response(
        &self,
        denial: AccessDenied,
        host: &str,
        client_info: &ClientConnectionState,
        uri: &Uri,
    ) -> ProxyResponse {
        match denial {
            AccessDenied::Misconfigured => {
                text_response(StatusCode::SERVICE_UNAVAILABLE, "this Ingress is not served, see its events")
            }
            AccessDenied::Forbidden => text_response(StatusCode::FORBIDDEN, "source address not allowed"),
            AccessDenied::Unauthorized(challenge) => {
                let mut response = text_response(StatusCode::UNAUTHORIZED, "authentication required");
                response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
                response
            }
            AccessDenied::HttpsRequired => {
                // A proxy in front that takes HTTP on another port than this one has its own HTTPS port.
                let is_direct = client_info.origin.port == client_info.listener_key.port;
                let port =
                    if is_direct { self.https_port.load(Ordering::Relaxed) } else { DEFAULT_HTTPS_PORT };

                let mut response = text_response(StatusCode::PERMANENT_REDIRECT, "use HTTPS");
                if let Some(location) = https_location(host, port, uri) {
                    response.headers_mut().insert(LOCATION, location);
                }
                response
            }
        }
    }

    fn upstream_request<'a>(
        &self,
        client_info: &'a Arc<ClientConnectionState>,
        authority: &'a RequestAuthority,
    ) -> UpstreamRequest<'a> {
        UpstreamRequest::new(client_info, authority, self.config.response_timeout)
    }
}

/// Counts a request toward the limits of its Ingresses. The status of a refusal is ingress-nginx's.
fn check_limits(
    client_info: &ClientConnectionState,
    matched: &IngressMatch,
) -> Result<Vec<RequestPermit>, Box<ProxyResponse>> {
    let client = client_info.origin.peer.ip();
    let mut permits = Vec::new();
    for limiter in matched.guards.iter().filter_map(|guard| guard.limiter.as_ref()) {
        match limiter.admit(client, Instant::now()) {
            Ok(Some(permit)) => permits.push(permit),
            Ok(None) => {}
            Err(LimitExceeded) => {
                let message = "too many requests from this address";
                return Err(text_response(StatusCode::SERVICE_UNAVAILABLE, message).into());
            }
        }
    }
    Ok(permits)
}

/// Redirects to another host, with the scheme, port, path and query that the client used.
fn host_redirect(
    host: &str,
    client_info: &ClientConnectionState,
    requested: &RequestTarget,
    uri: &Uri,
) -> ProxyResponse {
    let authority = requested.authority.header().to_str().unwrap_or_default();
    let port = authority.find(':').and_then(|colon| authority.get(colon..)).unwrap_or_default();
    let location = format!("{}://{host}{port}{uri}", client_info.origin.scheme());
    redirect_response(StatusCode::PERMANENT_REDIRECT, &location)
}

/// Replaces a body that the proxy has generated by its length. Over HTTP/2, hyper would send it even in response
/// to HEAD, which clients treat as a stream error.
fn omit_generated_body(response: &mut ProxyResponse) {
    if let Either::Right(body) = response.body_mut()
        && let length @ 1.. = std::mem::take(body).size_hint().lower()
    {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
}

fn https_location(host: &str, port: u16, uri: &Uri) -> Option<HeaderValue> {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let port = if port == DEFAULT_HTTPS_PORT { String::new() } else { format!(":{port}") };
    format!("https://{host}{port}{}", uri.path_and_query().map_or("/", |rest| rest.as_str())).parse().ok()
}
