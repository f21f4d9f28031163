//! A minimal HTTP client for webhooks and other outbound calls.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, LOCATION, USER_AGENT};
use http::{Request, Response, StatusCode, request};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use kube_api_kinds::lookup::Lookup;
use kube_shared_telemetry::trace::Span;
use kube_shared_transport::{TlsStream, host_network};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::address::{LoopbackPolicy, check_address};
use super::egress::{self, EgressStream};
use super::error::{RequestError, TransportError};
use super::metrics;
use super::pool::ConnectionPool;
use super::static_url::EmptyObjectLookup;
use super::target::OutboundTarget;
use crate::net::egress::EgressType;

/// The maximum size of a response body, in bytes.
const MAX_RESPONSE_BYTES: usize = 3 * 1024 * 1024;
/// The maximum number of pooled idle connections per target.
const MAX_IDLE_CONNECTIONS: usize = 8;
pub(super) const MAX_REDIRECTS: usize = 10;

type OutboundConnection = SendRequest<Full<Bytes>>;
/// The host and port of the Service's endpoint that was picked for a call, or `None` if any connection will do.
type PickedEndpoint = Option<(String, u16)>;

/// An HTTP client with a connection pool for one target.
#[derive(Debug)]
pub(crate) struct OutboundClient {
    pub(crate) target: OutboundTarget,
    pool: ConnectionPool<Full<Bytes>, PickedEndpoint>,
    /// Whether a Service's endpoint is picked for every call, and not only for a new connection.
    pub(crate) balances_calls: bool,
}

/// A fully buffered HTTP response.
#[derive(Debug)]
pub(crate) struct BufferedResponse {
    pub(crate) status: StatusCode,
    pub(crate) body: Bytes,
    location: Option<String>,
}

/// A response whose body is unread, with the connection that returns to the pool once it has been read.
struct UnreadResponse {
    response: Response<Incoming>,
    endpoint: PickedEndpoint,
    connection: OutboundConnection,
}

impl OutboundClient {
    pub(crate) fn new(target: OutboundTarget) -> Self {
        Self { target, pool: ConnectionPool::new(MAX_IDLE_CONNECTIONS), balances_calls: false }
    }

    /// POSTs a JSON body, and returns the response whatever its status.
    pub(crate) async fn post(
        &self,
        lookup: &dyn Lookup,
        body: Bytes,
        timeout: Duration,
    ) -> Result<BufferedResponse, RequestError> {
        match self.call(lookup, Some(body), timeout).await {
            Ok(response) => Ok(BufferedResponse { body: replace_invalid_utf8(response.body), ..response }),
            Err(cause) => {
                let url = format!("{}?timeout={}s", self.target.url, timeout.as_secs().max(1));
                Err(RequestError { method: "Post", url, cause })
            }
        }
    }

    /// POSTs a JSON body to a URL, and succeeds if the status is 2xx, whatever the response body. Follows no
    /// redirect and sets no timeout.
    pub(crate) async fn deliver(&self, body: Bytes) -> Result<(), TransportError> {
        let request = Request::post(self.target.path_or_root())
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, "kube-apiserver");
        let unread = self.send(&EmptyObjectLookup, request, body).await?;
        let status = unread.response.status();

        // The body is read only so that the connection can be reused.
        drop(self.read_response(unread).await);
        if !status.is_success() {
            return Err(TransportError::Status(status));
        }
        Ok(())
    }

    /// Sends a POST with `body`, or a GET without one, and records its metrics. `timeout` covers all redirects.
    pub(super) async fn call(
        &self,
        lookup: &dyn Lookup,
        body: Option<Bytes>,
        timeout: Duration,
    ) -> Result<BufferedResponse, TransportError> {
        let method = if body.is_some() { "POST" } else { "GET" };
        let size = body.as_ref().map_or(0, Bytes::len);

        let started = Instant::now();
        let sending = self.send_with_redirects(lookup, body, timeout);
        let result = tokio::time::timeout(timeout, sending).await.unwrap_or(Err(TransportError::Timeout));

        let status_and_size = result.as_ref().ok().map(|reply| (reply.status, reply.body.len()));
        metrics::record_request(method, &self.target.authority(), size, started.elapsed(), status_and_size);
        result
    }

    /// Sends a request and follows redirects. A redirect that would turn a POST into a GET is returned as the
    /// response.
    async fn send_with_redirects(
        &self,
        lookup: &dyn Lookup,
        body: Option<Bytes>,
        timeout: Duration,
    ) -> Result<BufferedResponse, TransportError> {
        let mut next = None;
        for _ in 0..MAX_REDIRECTS {
            let client = next.as_ref().unwrap_or(self);
            let reply = client.round_trip(lookup, body.as_ref(), timeout).await?;
            let is_followed = match reply.status {
                StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT => true,
                // These are followed with a GET, which would lose the body.
                StatusCode::MOVED_PERMANENTLY | StatusCode::FOUND | StatusCode::SEE_OTHER => body.is_none(),
                _ => false,
            };
            if !is_followed {
                return Ok(reply);
            }

            let Some(location) = &reply.location else { return Ok(reply) };
            let target = client.target.redirected(location)?;
            next = Some(Self::new(target));
        }
        Err(TransportError::TooManyRedirects)
    }

    async fn round_trip(
        &self,
        lookup: &dyn Lookup,
        body: Option<&Bytes>,
        timeout: Duration,
    ) -> Result<BufferedResponse, TransportError> {
        // A webhook that runs in this process is called without a connection.
        if let Some(webhook) = lookup.webhook(&self.target.host)
            && let Some(body) = body
        {
            let review = kube_api_schema::nesting::parse(body).map_err(TransportError::MalformedReview)?;
            let response = webhook
                .review(self.target.path_or_root(), review)
                .await
                .map_err(TransportError::InProcessWebhook)?;
            return Ok(BufferedResponse {
                status: StatusCode::OK,
                body: response.to_string().into(),
                location: None,
            });
        }

        let request = self.request_head(body, timeout);
        let unread = self.send(lookup, request, body.cloned().unwrap_or_default()).await?;
        self.read_response(unread).await
    }

    fn request_head(&self, body: Option<&Bytes>, timeout: Duration) -> request::Builder {
        let path = self.target.path_or_root();
        let separator = if path.contains('?') { '&' } else { '?' };
        match body {
            Some(_) => Request::post(format!("{path}{separator}timeout={}s", timeout.as_secs().max(1)))
                .header(CONTENT_TYPE, "application/json")
                .header(ACCEPT, "application/json")
                .header(USER_AGENT, "kube-apiserver-admission"),
            None => Request::get(path)
                .header(ACCEPT, "application/json, */*")
                .header(USER_AGENT, "kube-apiserver"),
        }
    }

    /// Adds the target's host and credentials to a request, and sends it.
    async fn send(
        &self,
        lookup: &dyn Lookup,
        request: request::Builder,
        body: Bytes,
    ) -> Result<UnreadResponse, TransportError> {
        let mut request = request.header(HOST, self.target.authority());
        if let Some(authorization) = &self.target.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let mut request = request.body(Full::new(body))?;

        let span = Span::client(format_args!("HTTP {}", request.method()))
            .with("http.request.method", request.method())
            .with("server.address", &self.target.host)
            .with("url.path", request.uri().path());
        span.inject(request.headers_mut());

        // The endpoint is picked before a pooled connection, which would otherwise keep all calls on one pod.
        let is_balanced = self.balances_calls && self.target.is_service() && lookup.dials_endpoints();
        let endpoint = if is_balanced { Some(self.target.dial_address(lookup).await?) } else { None };

        let dial = || self.dial(lookup, endpoint.clone());
        let sent = self.pool.send(&endpoint, request, dial, TransportError::Http).await;
        match sent {
            Ok((response, connection)) => {
                span.record_http_status(response.status());
                Ok(UnreadResponse { response, endpoint, connection })
            }
            Err(error) => {
                span.record_error(&error);
                Err(error)
            }
        }
    }

    async fn dial(
        &self,
        lookup: &dyn Lookup,
        endpoint: PickedEndpoint,
    ) -> Result<OutboundConnection, TransportError> {
        let (host, port) = match endpoint {
            Some(endpoint) => endpoint,
            None => self.target.dial_address(lookup).await?,
        };
        let mut stream = self.open_stream(&host, port).await?;

        // The certificate must match the target's name, and not the address that a Service resolves to.
        if let Some(tls) = &self.target.tls {
            stream = match TlsStream::connect(stream, &self.target.host, Arc::clone(tls)).await {
                Ok(secured) => Box::new(secured),
                Err(error) => {
                    metrics::record_tls_error(&error);
                    return Err(TransportError::Tls(error));
                }
            };
        }

        let (sender, connection) = super::http1_builder().handshake(TokioIo::new(stream)).await?;
        // The connection task ends when the sender is dropped. Its errors reach the caller through the sender.
        tokio::spawn(async move { drop(connection.await) });
        Ok(sender)
    }

    /// Connects through the egress selector's proxy, or else the proxy for HTTPS URLs, or else directly.
    async fn open_stream(&self, host: &str, port: u16) -> Result<Box<dyn EgressStream>, TransportError> {
        if let Some(dialer) = self.target.egress.and_then(EgressType::dialer) {
            // The proxy resolves host names, so only an IP address can be checked here.
            if let Ok(ip) = host.parse()
                && let Err(reason) = check_address(ip, self.loopback_policy())
            {
                return Err(TransportError::Blocked { address: host.to_owned(), reason });
            }
            let stream = dialer.dial(host, port).await.map_err(TransportError::Dial)?;
            return Ok(Box::new(stream));
        }

        if !self.target.is_service()
            && self.target.tls.is_some()
            && let Some(tunnel) = egress::tunnel(host, port)
        {
            return tunnel.await.map_err(TransportError::Dial);
        }

        let addresses = host_network::lookup(host, port).await.map_err(TransportError::Dial)?;
        let stream = self.connect(addresses).await?;
        Ok(Box::new(stream))
    }

    fn loopback_policy(&self) -> LoopbackPolicy {
        if self.target.is_admin_configured() { LoopbackPolicy::Allow } else { LoopbackPolicy::Deny }
    }

    /// Connects to the first allowed address that accepts the connection.
    async fn connect(&self, addresses: Vec<SocketAddr>) -> Result<TcpStream, TransportError> {
        let mut allowed = Vec::new();
        let mut first_refusal = None;
        for address in addresses {
            match check_address(address.ip(), self.loopback_policy()) {
                Ok(()) => allowed.push(address),
                Err(reason) if first_refusal.is_none() => {
                    first_refusal = Some(TransportError::Blocked { address: address.to_string(), reason });
                }
                // The error names only the first blocked address.
                Err(_) => {}
            }
        }

        let Some(&first) = allowed.first() else {
            return Err(first_refusal.unwrap_or(TransportError::NoSuchHost));
        };
        host_network::connect(allowed)
            .await
            .map_err(|cause| TransportError::Connect { address: first, cause })
    }

    async fn read_response(&self, unread: UnreadResponse) -> Result<BufferedResponse, TransportError> {
        let UnreadResponse { response, endpoint, connection } = unread;
        let status = response.status();
        let location = response.headers().get(LOCATION).and_then(|to| to.to_str().ok()).map(str::to_owned);

        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(TransportError::Body)?.to_bytes();
        self.pool.release(endpoint, connection);
        Ok(BufferedResponse { status, body, location })
    }
}

/// Replaces invalid UTF-8 with U+FFFD, which Go's JSON decoder also does.
fn replace_invalid_utf8(body: Bytes) -> Bytes {
    if std::str::from_utf8(&body).is_ok() {
        return body;
    }
    Bytes::from(String::from_utf8_lossy(&body).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_utf8_in_webhook_response_is_replaced() {
        let body = replace_invalid_utf8(Bytes::from_static(b"\"caf\xe9\""));
        assert_eq!(serde_json::from_slice::<String>(&body).unwrap(), "caf\u{fffd}");
    }
}
