//! A minimal HTTPS client for webhooks and other outbound calls.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, LOCATION, USER_AGENT};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use kube_api_kinds::lookup::Lookup;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::address::blocked_address_reason;
use super::egress::{self, EgressStream};
use super::metrics;
use super::target::OutboundTarget;

/// The maximum size of a response body, in bytes.
const MAX_RESPONSE_BYTES: usize = 3 * 1024 * 1024;
/// The maximum number of pooled idle connections per target, and their idle timeout.
const MAX_IDLE_CONNECTIONS: usize = 8;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_REDIRECTS: usize = 10;

type OutboundConnection = SendRequest<Full<Bytes>>;

/// An HTTPS client with a connection pool for one target.
#[derive(Debug)]
pub(crate) struct OutboundClient {
    pub(crate) target: OutboundTarget,
    idle: Mutex<Vec<(Instant, OutboundConnection)>>,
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
        Self { target, idle: Mutex::default() }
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
        self.with_timeout_and_metrics(("POST", size), timeout, call).await.map_err(failed)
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
        metrics::record_request((method, &self.target.authority()), size, started.elapsed(), status_and_size);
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
        // A pooled connection may have closed while idle. The request is then unsent and safe to retry.
        while let Some(mut connection) = self.take_idle_connection() {
            match connection.try_send_request(self.build_request(body, timeout)?).await {
                Ok(response) => return self.read_response(response, connection).await,
                Err(mut error) => {
                    if error.take_message().is_none() {
                        return Err(error.into_error().to_string());
                    }
                }
            }
        }
        let mut connection = self.dial(lookup).await?;
        let sent = connection.send_request(self.build_request(body, timeout)?).await;
        self.read_response(sent.map_err(|error| error.to_string())?, connection).await
    }

    fn take_idle_connection(&self) -> Option<OutboundConnection> {
        let mut idle = self.idle.lock();
        idle.retain(|(since, connection)| since.elapsed() < IDLE_TIMEOUT && connection.is_ready());
        idle.pop().map(|(_, connection)| connection)
    }

    fn build_request(&self, body: Option<&Bytes>, timeout: Duration) -> Result<Request<Full<Bytes>>, String> {
        let path = self.target.path_or_root();
        let separator = if path.contains('?') { '&' } else { '?' };
        let request = match body {
            Some(_) => Request::post(format!("{path}{separator}timeout={}s", timeout.as_secs().max(1)))
                .header(CONTENT_TYPE, "application/json")
                .header(ACCEPT, "application/json")
                .header(USER_AGENT, "kube-apiserver-admission"),
            None => Request::get(path)
                .header(ACCEPT, "application/json, */*")
                .header(USER_AGENT, "kube-apiserver"),
        };
        let mut request = request.header(HOST, self.target.authority());
        if let Some(authorization) = &self.target.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        request.body(Full::new(body.cloned().unwrap_or_default())).map_err(|error| error.to_string())
    }

    async fn dial(&self, lookup: &dyn Lookup) -> Result<OutboundConnection, String> {
        let stream = self.open_stream(lookup).await?;
        let name = ServerName::try_from(self.target.host.clone()).map_err(|error| error.to_string())?;
        let tls = tokio_rustls::TlsConnector::from(Arc::clone(&self.target.tls));
        let stream = tls.connect(name, stream).await;
        let stream =
            stream.inspect_err(metrics::record_tls_error).map_err(|error| format!("tls: {error}"))?;
        let (sender, connection) =
            handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        // The connection task ends when the sender is dropped.
        tokio::spawn(async move { drop(connection.await) });
        Ok(sender)
    }

    async fn open_stream(&self, lookup: &dyn Lookup) -> Result<Box<dyn EgressStream>, String> {
        let (host, port) = self.target.dial_address(lookup).await?;
        let text = |error: std::io::Error| error.to_string();
        if !self.target.is_service()
            && let Some(tunnel) = egress::tunnel(&host, port)
        {
            return tunnel.await.map_err(text);
        }
        let addresses = tokio::net::lookup_host((host.as_str(), port)).await.map_err(text)?;
        let stream = self.connect(addresses).await?;
        stream.set_nodelay(true).map_err(text)?;
        Ok(Box::new(stream))
    }

    /// Connects to the first allowed address that accepts the connection.
    async fn connect(&self, addresses: impl Iterator<Item = SocketAddr>) -> Result<TcpStream, String> {
        let mut last_error = "no such host".to_owned();
        for address in addresses {
            if let Some(reason) = blocked_address_reason(address.ip(), self.target.is_admin_configured()) {
                last_error = format!("dial tcp {address}: {reason}");
                continue;
            }
            match TcpStream::connect(address).await {
                Ok(stream) => return Ok(stream),
                Err(error) => last_error = format!("dial tcp {address}: connect: {error}"),
            }
        }
        Err(last_error)
    }

    async fn read_response(
        &self,
        response: http::Response<hyper::body::Incoming>,
        connection: OutboundConnection,
    ) -> Result<BufferedResponse, String> {
        let status = response.status();
        let location = response.headers().get(LOCATION).and_then(|to| to.to_str().ok()).map(str::to_owned);
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|error| error.to_string())?.to_bytes();
        let mut idle = self.idle.lock();
        if idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push((Instant::now(), connection));
        }
        Ok(BufferedResponse { status, body, location })
    }
}
