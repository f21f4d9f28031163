//! Serves one connection, from the TLS handshake until it closes.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, RETRY_AFTER, UPGRADE};
use http::{Extensions, Method, Request, Response, StatusCode, Version};
use http_body::Body;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tower::Service;
use tower::util::BoxCloneSyncService;

use super::client_auth::{self, AcceptedTls, RejectedCertificate};
use super::header_memory::{HeaderMemory, HeaderReservation};
use super::header_meter::HeaderMeter;
use super::in_flight::{ActivityTrackingBody, InFlightRequest};
use super::limiter::{ConnectionPermit, ConnectionState};
use super::long_url::UriTooLongResponder;
use super::pacing::ResponsePacer;
use super::stall::Http2StreamExecutor;
use super::{BoxError, CertificateInfo, ClientCertificate, FrontProxyCertificate, ServeConfig};
use crate::net::turnstile::Turnstile;

/// The smallest limit on a request's headers that hyper accepts, in bytes.
const MIN_HEADER_LIMIT: u32 = 8 * 1024;

/// A type-erased service, so that the HTTP and TLS code is compiled once here rather than for each service type.
pub(super) type BoxedService =
    BoxCloneSyncService<Request<Incoming>, Response<UnsyncBoxBody<Bytes, BoxError>>, Infallible>;

/// An extension of upgrade requests, cancelled when the listener stops. Upgraded connections outlive it otherwise.
#[derive(Clone, Default)]
pub(crate) struct ListenerShutdown(pub(crate) CancellationToken);

/// The state shared by all connections of a server.
pub(super) struct ConnectionServer {
    pub(super) tls: Arc<rustls::ServerConfig>,
    pub(super) http: auto::Builder<Http2StreamExecutor>,
    pub(super) service: BoxedService,
    pub(super) config: ServeConfig,
    pub(super) shutdown: CancellationToken,
    pub(super) large_responses: Arc<Turnstile>,
    pub(super) header_memory: Arc<HeaderMemory>,
}

/// Builds the HTTP server with its protocol limits. The h2 crate itself counts abusive frames (rapid resets,
/// `CONTINUATION` floods) and closes the connection.
pub(super) fn http(config: &ServeConfig) -> auto::Builder<Http2StreamExecutor> {
    /// The HTTP/2 receive windows per stream and per connection. The stream window matches upstream's, and
    /// the connection window is smaller.
    const STREAM_WINDOW: u32 = 256 * 1024;
    const CONNECTION_WINDOW: u32 = 1024 * 1024;
    /// The maximum bytes buffered per stream for a client that is not reading.
    const MAX_SEND_BUFFER: usize = 64 * 1024;
    /// The maximum number of HTTP/1.1 headers. hyper's default of 100 is too low, since an impersonating proxy
    /// sends one for each of the user's groups.
    const MAX_HEADERS: usize = 2_000;
    let mut http = auto::Builder::new(Http2StreamExecutor { stall_timeout: config.idle_timeout });
    let max_header_bytes = config.max_header_bytes.max(MIN_HEADER_LIMIT);
    // `ConnectionState::idle_timeout` enforces the header timeout, because hyper's would also count the idle
    // time between requests.
    let http1 = &mut http.http1();
    http1.timer(TokioTimer::new()).header_read_timeout(None).max_headers(MAX_HEADERS);
    http1.max_buf_size(usize::try_from(max_header_bytes).unwrap_or(usize::MAX));
    http.http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(config.max_concurrent_streams)
        .max_header_list_size(max_header_bytes)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(MAX_SEND_BUFFER)
        .keep_alive_interval(config.ping_interval)
        .keep_alive_timeout(config.ping_timeout);
    http
}

impl ConnectionServer {
    /// Serves a connection until either side closes it, it times out idle, it is evicted, or the server shuts down.
    pub(super) async fn serve_connection(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        permit: ConnectionPermit,
    ) {
        let serving = async {
            if let Some(stream) = self.handshake(stream, peer).await {
                self.http(stream, peer, &permit.state).await;
            }
        };
        if permit.state.evicted.run_until_cancelled(serving).await.is_none() {
            tracing::debug!(%peer, "closed idle connection to make room for a new one");
        }
    }

    async fn handshake(&self, stream: TcpStream, peer: SocketAddr) -> Option<AcceptedTls> {
        // Disable Nagle's algorithm, so that small responses do not wait for the previous ACK.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%peer, %error, "failed to disable Nagle's algorithm");
        }
        let interval = self.config.tcp_keepalive;
        let keepalive = TcpKeepalive::new().with_time(interval).with_interval(interval);
        if let Err(error) = SockRef::from(&stream).set_tcp_keepalive(&keepalive) {
            tracing::debug!(%peer, %error, "failed to enable TCP keepalive");
        }
        #[cfg(target_os = "linux")]
        if let Err(error) = SockRef::from(&stream).set_tcp_notsent_lowat(self.config.max_unsent_bytes) {
            tracing::debug!(%peer, %error, "failed to limit the socket's unsent bytes");
        }
        let reloaded = self.config.tls.as_ref().map(|tls| tls.borrow().clone());
        let accepting = client_auth::accept(reloaded.unwrap_or_else(|| Arc::clone(&self.tls)), stream);
        let accepted = tokio::time::timeout(self.config.handshake_timeout, accepting);
        match self.shutdown.run_until_cancelled(accepted).await? {
            Ok(Ok(stream)) => return Some(stream),
            Ok(Err(error)) => tracing::debug!(%peer, %error, "TLS handshake failed"),
            Err(_) => tracing::debug!(%peer, "TLS handshake timed out"),
        }
        None
    }

    async fn http(&self, accepted: AcceptedTls, peer: SocketAddr, state: &Arc<ConnectionState>) {
        let credentials = TlsCredentials::new(&accepted, &self.config);
        let service = hyper::service::service_fn(|mut request: Request<Incoming>| {
            request.extensions_mut().insert(peer);
            credentials.add_to(request.extensions_mut());
            self.handle_request(request, peer, state)
        });

        let (_, session) = accepted.stream.get_ref();
        let protocol = session.alpn_protocol().map(<[u8]>::to_vec);
        let stream = UriTooLongResponder::new(accepted.stream, protocol.as_deref());
        let buffer = self.header_memory.empty_reservation(peer.ip());
        let stream = HeaderMeter::new(stream, buffer, Arc::downgrade(state));

        let mut connection = pin!(self.http.serve_connection_with_upgrades(TokioIo::new(stream), service));
        let config = &self.config;
        tokio::select! {
            biased;
            result = connection.as_mut() => return log_connection_error(peer, result),
            () = state.idle_timeout(config.header_timeout, config.idle_timeout) => {
                tracing::debug!(%peer, "closing idle connection");
            }
            () = self.shutdown.cancelled() => {}
        }

        // A watch never finishes by itself, so the wait for open requests is bounded.
        connection.as_mut().graceful_shutdown();
        if let Ok(result) = tokio::time::timeout(config.drain, connection).await {
            log_connection_error(peer, result);
        }
    }

    /// Admits a request at once, and returns the future of its response.
    fn handle_request(
        &self,
        mut request: Request<Incoming>,
        peer: SocketAddr,
        state: &Arc<ConnectionState>,
    ) -> impl Future<Output = Result<Response<ActivityTrackingBody>, Infallible>> + Send + use<> {
        if request.headers().contains_key(UPGRADE) {
            request.extensions_mut().insert(ListenerShutdown(self.shutdown.clone()));
        }

        // A refused request is dropped here, since its future may not run before many more have been decoded.
        let admitted = self.admit_headers(&request, peer).map(|reservation| (request, reservation));
        let mut service = self.service.clone();
        let in_flight = InFlightRequest::begin(state);
        let pacer = ResponsePacer::new(Arc::clone(&self.large_responses));

        async move {
            std::future::poll_fn(|cx| service.poll_ready(cx)).await?;
            let (request, _reservation) = match admitted {
                Ok(admitted) => admitted,
                Err(status) => return Ok(refusal(status).map(|body| in_flight.track_body(body, pacer))),
            };

            let is_head = request.method() == Method::HEAD;
            let mut response = service.call(request).await?;
            if is_head {
                drop_body(&mut response);
            }
            Ok::<_, Infallible>(response.map(|body| in_flight.track_body(body, pacer)))
        }
    }

    /// Reserves the memory of a request's headers, or returns the status with which to refuse it.
    fn admit_headers(
        &self,
        request: &Request<Incoming>,
        peer: SocketAddr,
    ) -> Result<Option<HeaderReservation>, StatusCode> {
        if has_oversized_headers(request, &self.config) {
            return Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
        }
        self.header_memory.reserve(peer.ip(), request.headers()).map_err(|error| {
            tracing::debug!(%peer, %error, "refusing a request");
            StatusCode::TOO_MANY_REQUESTS
        })
    }
}

/// The outcome of client authentication in a TLS handshake. It is parsed once, and copied into every request.
enum TlsCredentials {
    NoCertificate,
    Rejected(RejectedCertificate),
    Verified(VerifiedCertificate),
}

struct VerifiedCertificate {
    /// The subject, unless it has no common name or cannot be parsed.
    subject: Option<ClientCertificate>,
    info: Option<CertificateInfo>,
    is_front_proxy: bool,
}

impl TlsCredentials {
    fn new(accepted: &AcceptedTls, config: &ServeConfig) -> Self {
        // rustls also reports a certificate that was rejected, which must authenticate nobody.
        if let Some(rejected) = &accepted.rejected {
            return Self::Rejected(rejected.clone());
        }

        let (_, session) = accepted.stream.get_ref();
        let chain = session.peer_certificates().unwrap_or_default();
        let Some(leaf) = chain.first() else { return Self::NoCertificate };
        Self::Verified(VerifiedCertificate {
            subject: ClientCertificate::parse(leaf),
            info: CertificateInfo::from_der(leaf),
            is_front_proxy: config
                .front_proxies
                .as_ref()
                .is_some_and(|proxies| proxies.is_front_proxy(chain)),
        })
    }

    fn add_to(&self, extensions: &mut Extensions) {
        match self {
            Self::NoCertificate => {}
            Self::Rejected(rejected) => {
                extensions.insert(rejected.clone());
            }
            Self::Verified(certificate) => certificate.add_to(extensions),
        }
    }
}

impl VerifiedCertificate {
    fn add_to(&self, extensions: &mut Extensions) {
        if let Some(info) = &self.info {
            extensions.insert(info.clone());
        }

        // A front proxy's certificate gets a type of its own, so that it never authenticates as a user.
        let Some(subject) = self.subject.clone() else { return };
        if self.is_front_proxy {
            extensions.insert(FrontProxyCertificate(subject));
        } else {
            extensions.insert(subject);
        }
    }
}

/// Over HTTP/1.1, hyper checks its buffer's limit only between reads, so the last read may pass it.
fn has_oversized_headers(request: &Request<Incoming>, config: &ServeConfig) -> bool {
    if request.version() == Version::HTTP_2 {
        return false;
    }
    let bytes: usize = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    bytes > config.max_header_bytes.max(MIN_HEADER_LIMIT) as usize
}

fn refusal(status: StatusCode) -> Response<UnsyncBoxBody<Bytes, BoxError>> {
    let mut response = Response::default();
    *response.status_mut() = status;
    if status == StatusCode::TOO_MANY_REQUESTS {
        response.headers_mut().insert(RETRY_AFTER, 1.into());
    }
    response
}

/// Drops the body of a response to `HEAD`, which hyper would send over HTTP/2, and keeps its length.
fn drop_body(response: &mut Response<UnsyncBoxBody<Bytes, BoxError>>) {
    let body = std::mem::take(response.body_mut());
    // An empty body may be one that the service has dropped, so it does not tell the length.
    if let Some(length) = body.size_hint().exact().filter(|length| *length > 0) {
        response.headers_mut().entry(CONTENT_LENGTH).or_insert(length.into());
    }
}

fn log_connection_error(peer: SocketAddr, result: Result<(), BoxError>) {
    if let Err(error) = result {
        tracing::debug!(%peer, %error, "connection failed");
    }
}
