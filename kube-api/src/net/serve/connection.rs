//! One connection, from its first byte to its last.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tower::Service;
use tower::util::BoxCloneSyncService;

use super::clients::{self, Accepted};
use super::flight::Flight;
use super::long_url::LongUrls;
use super::pace::Streams;
use super::seats::{Seat, Taken};
use super::{ClientCertificate, Credential, Failure, FrontProxy, ServeConfig};

/// Any service, so that HTTP and TLS are compiled here, once, and not for each service where it is used.
pub(super) type Served =
    BoxCloneSyncService<Request<Incoming>, Response<UnsyncBoxBody<Bytes, Failure>>, Infallible>;

/// What all connections of a server share.
pub(super) struct Server {
    pub(super) tls: Arc<rustls::ServerConfig>,
    pub(super) http: auto::Builder<Streams>,
    pub(super) service: Served,
    pub(super) config: ServeConfig,
    pub(super) shutdown: CancellationToken,
}

/// The limits of HTTP itself. Of frames that only keep a server busy (streams that are reset before anybody looked at them, heads in
/// endless parts) h2 keeps count by itself and ends the connection.
pub(super) fn http(config: &ServeConfig) -> auto::Builder<Streams> {
    /// What a client may send of one body, and of all, before somebody reads it: as upstream has it for one, and less for all.
    const WINDOWS: (u32, u32) = (256 * 1024, 1024 * 1024);
    /// What waits for a client that does not read, for each stream.
    const UNREAD: usize = 64 * 1024;
    let mut http = auto::Builder::new(Streams { unread: config.idle_timeout });
    let max_head = config.max_header_bytes.max(8 * 1024);
    // `Seat::idle` has the times of heads, since the time between two requests is not that of a head.
    let http1 = &mut http.http1();
    http1.timer(TokioTimer::new()).header_read_timeout(None);
    http1.max_buf_size(usize::try_from(max_head).unwrap_or(usize::MAX));
    http.http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(config.max_concurrent_streams)
        .max_header_list_size(max_head)
        .initial_stream_window_size(WINDOWS.0)
        .initial_connection_window_size(WINDOWS.1)
        .max_send_buf_size(UNREAD)
        .keep_alive_interval(config.ping_interval)
        .keep_alive_timeout(config.ping_timeout);
    http
}

impl Server {
    /// Serves a connection until one side ends it, it is idle, its place is wanted, or the server stops.
    pub(super) async fn connection(&self, stream: TcpStream, peer: SocketAddr, taken: Taken) {
        let served = async {
            if let Some(stream) = self.handshake(stream, peer).await {
                self.http(stream, peer, &taken.seat).await;
            }
        };
        if taken.seat.wanted.run_until_cancelled(served).await.is_none() {
            tracing::debug!(%peer, "closed idle connection to make room for a new one");
        }
    }

    async fn handshake(&self, stream: TcpStream, peer: SocketAddr) -> Option<Accepted> {
        // Small answers must not wait for an acknowledgement of the one before.
        let _ = stream.set_nodelay(true);
        let every = self.config.tcp_keepalive;
        let keepalive = TcpKeepalive::new().with_time(every).with_interval(every);
        if let Err(error) = SockRef::from(&stream).set_tcp_keepalive(&keepalive) {
            tracing::debug!(%peer, %error, "failed to enable TCP keepalive");
        }
        let newest = self.config.tls.as_ref().map(|tls| tls.borrow().clone());
        let accepting = clients::accept(newest.unwrap_or_else(|| Arc::clone(&self.tls)), stream);
        let accepted = tokio::time::timeout(self.config.handshake_timeout, accepting);
        match self.shutdown.run_until_cancelled(accepted).await? {
            Ok(Ok(stream)) => return Some(stream),
            Ok(Err(error)) => tracing::debug!(%peer, %error, "TLS handshake failed"),
            Err(_) => tracing::debug!(%peer, "TLS handshake timed out"),
        }
        None
    }

    async fn http(&self, (stream, rejected): Accepted, peer: SocketAddr, seat: &Arc<Seat>) {
        let chain = stream.get_ref().1.peer_certificates().filter(|_| rejected.is_none()).unwrap_or_default();
        let certificate = chain.first().and_then(|der| ClientCertificate::parse(der));
        let credential = chain.first().and_then(|der| Credential::of(der));
        let is_proxy = self.config.front_proxies.as_ref().is_some_and(|proxies| proxies.vouch_for(chain));
        let service = hyper::service::service_fn(|mut request: Request<Incoming>| {
            request.extensions_mut().insert(peer);
            credential.clone().map(|credential| request.extensions_mut().insert(credential));
            rejected.clone().map(|rejected| request.extensions_mut().insert(rejected));
            match certificate.clone() {
                Some(proxy) if is_proxy => _ = request.extensions_mut().insert(FrontProxy(proxy)),
                Some(client) => _ = request.extensions_mut().insert(client),
                None => {}
            }
            let (mut service, flight) = (self.service.clone(), Flight::begin(seat));
            async move {
                std::future::poll_fn(|cx| service.poll_ready(cx)).await?;
                let response = service.call(request).await?;
                Ok::<_, Infallible>(response.map(|body| flight.carry(body)))
            }
        });
        let protocol = stream.get_ref().1.alpn_protocol().map(<[u8]>::to_vec);
        let stream = LongUrls::new(stream, protocol.as_deref());
        let mut connection = pin!(self.http.serve_connection_with_upgrades(TokioIo::new(stream), service));
        let config = &self.config;
        tokio::select! {
            biased;
            done = connection.as_mut() => return ended(peer, done),
            () = seat.idle(config.header_timeout, config.idle_timeout) => tracing::debug!(%peer, "closing idle connection"),
            () = self.shutdown.cancelled() => {}
        }
        connection.as_mut().graceful_shutdown();
        if let Ok(done) = tokio::time::timeout(config.drain, connection).await {
            ended(peer, done);
        }
    }
}

fn ended(peer: SocketAddr, done: Result<(), Failure>) {
    if let Err(error) = done {
        tracing::debug!(%peer, %error, "connection failed");
    }
}
