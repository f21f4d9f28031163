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
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::address::blocked_address_reason;
use super::egress::{self, EgressStream};
use super::metrics;
use super::pool::ConnectionPool;
use super::static_url::EmptyObjectLookup;
use super::target::OutboundTarget;
use crate::net::egress::EgressType;

/// The maximum size of a response body, in bytes.
const MAX_RESPONSE_BYTES: usize = 3 * 1024 * 1024;
/// The maximum number of pooled idle connections per target.
const MAX_IDLE_CONNECTIONS: usize = 8;
const MAX_REDIRECTS: usize = 10;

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

impl OutboundClient {
    pub(crate) fn new(target: OutboundTarget) -> Self {
        Self { target, pool: ConnectionPool::new(MAX_IDLE_CONNECTIONS), balances_calls: false }
    }

    /// POSTs a JSON body. Error messages follow the format of Go's HTTP client.
    pub(crate) async fn post(
        &self,
        lookup: &dyn Lookup,
        body: Bytes,
        timeout: Duration,
    ) -> Result<BufferedResponse, String> {
        let address = format!("{}?timeout={}s", self.target.url, timeout.as_secs().max(1));
        let failed = |reason: String| format!("Post {address:?}: {reason}");
        let size = body.len();
        let call = self.send_with_redirects(lookup, Some(body), timeout);
        let response = self.with_timeout_and_metrics(("POST", size), timeout, call).await.map_err(failed)?;
        Ok(BufferedResponse { body: replace_invalid_utf8(response.body), ..response })
    }

    /// POSTs a JSON body to a URL, and succeeds if the status is 2xx, whatever the response body. Follows no
    /// redirect and sets no timeout.
    pub(crate) async fn deliver(&self, body: Bytes) -> Result<(), String> {
        let request = Request::post(self.target.path_or_root())
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, "kube-apiserver");
        let (response, connection) = self.send(&EmptyObjectLookup, request, body).await?;
        let status = response.status();
        // The body is read only so that the connection can be reused.
        drop(self.read_response(response, connection).await);
        if status.is_success() { Ok(()) } else { Err(format!("the server answered {status}")) }
    }

    /// Sends a POST with `body`, or a GET without one, and follows redirects. A redirect that would turn a
    /// POST into a GET is returned as the response.
    pub(super) async fn send_with_redirects(
        &self,
        lookup: &dyn Lookup,
        body: Option<Bytes>,
        timeout: Duration,
    ) -> Result<BufferedResponse, String> {
        let mut next = None;
        for _ in 0..MAX_REDIRECTS {
            let client = next.as_ref().unwrap_or(self);
            let reply = client.round_trip(lookup, body.as_ref(), timeout).await?;
            let target = match (reply.status.as_u16(), &reply.location, &body) {
                (307 | 308, Some(location), _) | (301..=303, Some(location), None) => {
                    client.target.redirected(location)?
                }
                _ => return Ok(reply),
            };
            next = Some(Self::new(target));
        }
        Err(format!("stopped after {MAX_REDIRECTS} redirects"))
    }

    /// Awaits `call` with a timeout and records its metrics, given the method and the request size in bytes.
    pub(super) async fn with_timeout_and_metrics(
        &self,
        (method, size): (&str, usize),
        timeout: Duration,
        call: impl Future<Output = Result<BufferedResponse, String>>,
    ) -> Result<BufferedResponse, String> {
        let started = Instant::now();
        let result = tokio::time::timeout(timeout, call).await;
        let result = result.unwrap_or_else(|_| Err("context deadline exceeded".to_owned()));
        let status_and_size = result.as_ref().ok().map(|reply| (reply.status, reply.body.len()));
        metrics::record_request(method, &self.target.authority(), size, started.elapsed(), status_and_size);
        result
    }

    async fn round_trip(
        &self,
        lookup: &dyn Lookup,
        body: Option<&Bytes>,
        timeout: Duration,
    ) -> Result<BufferedResponse, String> {
        if let Some((webhook, body)) = lookup.webhook(&self.target.host).zip(body) {
            let review = kube_api_schema::nesting::parse(body).map_err(|error| error.to_string())?;
            let response_body = webhook.review(self.target.path_or_root(), review).await?;
            return Ok(BufferedResponse {
                status: StatusCode::OK,
                body: response_body.to_string().into(),
                location: None,
            });
        }
        let request = self.request_head(body, timeout);
        let (response, connection) = self.send(lookup, request, body.cloned().unwrap_or_default()).await?;
        self.read_response(response, connection).await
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
    ) -> Result<(Response<Incoming>, (PickedEndpoint, OutboundConnection)), String> {
        let mut request = request.header(HOST, self.target.authority());
        if let Some(authorization) = &self.target.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let mut request = request.body(Full::new(body)).map_err(|error| error.to_string())?;
        let span = Span::client(format_args!("HTTP {}", request.method()))
            .with("http.request.method", request.method())
            .with("server.address", &self.target.host)
            .with("url.path", request.uri().path());
        span.inject(request.headers_mut());
        let is_balanced = self.balances_calls && self.target.is_service() && lookup.dials_endpoints();
        let endpoint = if is_balanced { Some(self.target.dial_address(lookup).await?) } else { None };
        let dial = || self.dial(lookup, endpoint.clone());
        let sent = self.pool.send(&endpoint, request, dial, |error| error.to_string()).await;
        let (response, connection) = sent.inspect_err(|error| span.record_error(error))?;
        span.record_http_status(response.status());
        Ok((response, (endpoint, connection)))
    }

    async fn dial(
        &self,
        lookup: &dyn Lookup,
        endpoint: PickedEndpoint,
    ) -> Result<OutboundConnection, String> {
        let (host, port) = match endpoint {
            Some(endpoint) => endpoint,
            None => self.target.dial_address(lookup).await?,
        };
        let mut stream = self.open_stream(&host, port).await?;
        if let Some(tls) = &self.target.tls {
            let connected =
                kube_shared_transport::TlsStream::connect(stream, &self.target.host, Arc::clone(tls)).await;
            let connected = connected.inspect_err(metrics::record_tls_error);
            stream = Box::new(connected.map_err(|error| format!("tls: {error}"))?);
        }
        let (sender, connection) = super::http1_builder()
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| error.to_string())?;
        // The connection task ends when the sender is dropped.
        tokio::spawn(async move { drop(connection.await) });
        Ok(sender)
    }

    async fn open_stream(&self, host: &str, port: u16) -> Result<Box<dyn EgressStream>, String> {
        let text = |error: std::io::Error| error.to_string();
        if let Some(dialer) = self.target.egress.and_then(EgressType::dialer) {
            // The proxy resolves host names, so only an IP address can be checked here.
            let is_admin_configured = self.target.is_admin_configured();
            if let Some(reason) =
                host.parse().ok().and_then(|ip| blocked_address_reason(ip, is_admin_configured))
            {
                return Err(format!("dial tcp {host}: {reason}"));
            }
            return Ok(Box::new(dialer.dial(host, port).await.map_err(text)?));
        }
        if !self.target.is_service()
            && self.target.tls.is_some()
            && let Some(tunnel) = egress::tunnel(host, port)
        {
            return tunnel.await.map_err(text);
        }
        let addresses = kube_shared_transport::host_network::lookup(host, port).await.map_err(text)?;
        let stream = self.connect(addresses).await?;
        Ok(Box::new(stream))
    }

    /// Connects to the first allowed address that accepts the connection.
    async fn connect(&self, mut addresses: Vec<SocketAddr>) -> Result<TcpStream, String> {
        let blocked = |address: &SocketAddr| {
            let reason = blocked_address_reason(address.ip(), self.target.is_admin_configured())?;
            Some(format!("dial tcp {address}: {reason}"))
        };
        let refusal = addresses.iter().find_map(blocked);
        addresses.retain(|address| blocked(address).is_none());
        let first = *addresses.first().ok_or_else(|| refusal.unwrap_or_else(|| "no such host".to_owned()))?;
        let connected = kube_shared_transport::host_network::connect(addresses).await;
        connected.map_err(|error| format!("dial tcp {first}: connect: {error}"))
    }

    async fn read_response(
        &self,
        response: Response<Incoming>,
        (endpoint, connection): (PickedEndpoint, OutboundConnection),
    ) -> Result<BufferedResponse, String> {
        let status = response.status();
        let location = response.headers().get(LOCATION).and_then(|to| to.to_str().ok()).map(str::to_owned);
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|error| error.to_string())?.to_bytes();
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
