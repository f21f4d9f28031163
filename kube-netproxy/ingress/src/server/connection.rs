//! Serves one client connection: its PROXY header, its TLS handshake and its HTTP requests.

mod proxy_protocol;
mod socket;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Request;
use http_body::Body;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::client_connection::ClientConnection;
use super::relay::{TcpRelay, peek_server_name};
use super::tls_acceptor::TlsAcceptor;
use crate::config::Config;
use crate::forwarding::connection_limiter::BufferSize;
use crate::forwarding::upstream::BoxError;
use crate::protocol::client_certificate::ClientCertificate;
use crate::protocol::headers::MAX_HEADERS;
use crate::protocol::host::normalize_host;
use crate::protocol::listener_key::SocketProtocol;
use crate::protocol::origin::ClientOrigin;
use socket::LentStream;
pub(crate) use socket::detect_dead_clients;

/// Maximum number of concurrent HTTP/2 streams per connection.
const MAX_CONCURRENT_STREAMS: u32 = 128;
/// hyper panics if the limit on its HTTP/1.1 buffer is lower than this.
const MIN_HTTP1_BUFFER_BYTES: usize = 8192;

/// The reason why the proxy stopped waiting for a client that has sent no request yet.
#[derive(Debug, thiserror::Error)]
enum Interrupted {
    #[error("shutting down")]
    ShuttingDown,
    #[error(transparent)]
    TimedOut(tokio::time::error::Elapsed),
}

impl ClientConnection {
    /// Serves the connection to its end. The steps that few connections take are boxed, so that they do not inflate
    /// the future of every connection.
    pub(crate) async fn serve(
        mut self,
        mut stream: TcpStream,
        tls: Option<TlsAcceptor>,
        relay: Option<Arc<TcpRelay>>,
    ) {
        let peer = self.client_info.origin.peer;
        let serving = async move {
            stream.set_nodelay(true)?;
            // On a TCP listener the server may have to speak first, so a PROXY header cannot be waited for.
            let is_opaque = self.client_info.listener_key.protocol == SocketProtocol::Tcp;
            if !is_opaque && self.client_info.origin.is_in(&self.forwarder.config.trusted_proxies) {
                Box::pin(self.read_proxy_header(&mut stream)).await?;
            }

            // The handshake needs the certificates, which are loaded with the first routes.
            if !self.forwarder.has_routes() {
                self.shutdown.run_until_cancelled(Box::pin(self.forwarder.wait_for_routes())).await;
            }

            // TLS and HTTPS listeners can share a port, so the relay hands back the connections of the latter.
            if let Some(relay) = relay {
                let Some(https) = Box::pin(relay.serve(&self, stream)).await? else { return Ok(()) };
                stream = https;
            }

            let tls = match tls {
                Some(tls) if self.may_request_certificate() => {
                    Some(Box::pin(self.select_acceptor(tls, &stream)).await?)
                }
                tls => tls,
            };
            Arc::new(self).serve_stream(stream, tls).await
        };
        if let Err(error) = serving.await {
            tracing::debug!(%peer, %error, "client connection failed");
        }
    }

    /// Runs a step that waits for the client. It ends with the idle timeout, or when the connection is evicted.
    async fn before_first_request<T>(&self, step: impl Future<Output = T>) -> Result<T, Interrupted> {
        let step = pin!(timeout(self.forwarder.config.idle_timeout, step));
        match self.shutdown.run_until_cancelled(step).await {
            Some(result) => result.map_err(Interrupted::TimedOut),
            None => Err(Interrupted::ShuttingDown),
        }
    }

    async fn read_proxy_header(&mut self, stream: &mut TcpStream) -> Result<(), BoxError> {
        let proxied = self.before_first_request(proxy_protocol::read(stream)).await??;
        // The state is not shared before the first request, so `get_mut` succeeds.
        if let Some(proxied) = proxied
            && let Some(state) = Arc::get_mut(&mut self.client_info)
        {
            state.origin = ClientOrigin::new(proxied.client, state.origin.is_https, proxied.port);
        }
        Ok(())
    }

    /// Whether an Ingress may need a client certificate here. A Gateway's own address serves no Ingress.
    fn may_request_certificate(&self) -> bool {
        self.client_info.listener_key.gateway.is_none()
            && self.forwarder.rules.read().ingresses.has_client_auth()
    }

    /// Returns an acceptor that requests a client certificate if the rules for the server name need one.
    async fn select_acceptor(&self, tls: TlsAcceptor, stream: &TcpStream) -> Result<TlsAcceptor, BoxError> {
        // A malformed ClientHello is left to the handshake, which answers with an alert.
        let Ok(name) = self.before_first_request(peek_server_name(stream)).await? else {
            return Ok(tls);
        };
        let request = self.forwarder.rules.read().ingresses.certificate_request(&normalize_host(&name));
        Ok(match request {
            Some(request) => tls.with_certificate_request(request)?,
            None => tls,
        })
    }

    async fn serve_stream(
        self: Arc<Self>,
        stream: TcpStream,
        tls: Option<TlsAcceptor>,
    ) -> Result<(), BoxError> {
        let (stream, mut returned) = LentStream::new(stream);
        let result = match tls {
            None => self.clone().serve_http(stream).await,
            Some(tls) => {
                let stream = self.before_first_request(tls.accept(stream)).await??;
                let (_, session) = stream.get_ref();
                // There is one handshake, so neither cell is set yet.
                if let Some(name) = session.server_name() {
                    _ = self.client_info.activity.server_name.set(normalize_host(name).into_owned());
                }
                if let Some(certificate) = session.peer_certificates().and_then(ClientCertificate::new) {
                    _ = self.client_info.activity.certificate.set(Box::new(certificate));
                }
                self.clone().serve_http(stream).await
            }
        };

        // A client that is still sending would lose the last response to a reset.
        let is_rejected =
            result.as_ref().is_err_and(|error| error.downcast_ref().is_some_and(hyper::Error::is_parse));
        let may_be_sending =
            is_rejected || self.client_info.activity.last_request_has_body.load(Ordering::Relaxed);
        if may_be_sending && let Ok(stream) = returned.try_recv() {
            self.shutdown.run_until_cancelled(Box::pin(socket::linger(stream))).await;
        }
        result
    }

    async fn serve_http(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Result<(), BoxError> {
        let http = http_builder(&self.forwarder.config, self.client_info.buffers());
        let this = self.clone();
        let is_trusted_proxy = self.client_info.origin.is_in(&self.forwarder.config.trusted_proxies);
        let service = service_fn(move |request: Request<Incoming>| {
            let activity = &this.client_info.activity;
            let this = this.clone();
            activity.has_sent_request.store(true, Ordering::Relaxed);
            activity.last_request_has_body.store(!request.body().is_end_stream(), Ordering::Relaxed);
            async move {
                let peer = &this.client_info;
                let trusted = &this.forwarder.config.trusted_proxies;
                let forwarded = if is_trusted_proxy {
                    Some(Arc::new(peer.forwarded(request.headers(), trusted)))
                } else {
                    None
                };
                Ok::<_, Infallible>(this.forwarder.handle(forwarded.as_ref().unwrap_or(peer), request).await)
            }
        });
        let mut connection = pin!(http.serve_connection_with_upgrades(TokioIo::new(stream), service));
        // The set polls its future only when that future was woken, and not at every event of the connection.
        let mut closing = FuturesUnordered::from_iter([self.shutdown_or_idle()]);
        tokio::select! {
            biased;
            done = connection.as_mut() => return done,
            _ = closing.next() => {}
        }

        // A graceful shutdown would wait for the rest of a first request that has begun, or for an HTTP/2 client's
        // acknowledgement, so a stalled client would keep its slot.
        if !self.client_info.activity.has_sent_request.load(Ordering::Relaxed) {
            return Ok(());
        }
        connection.as_mut().graceful_shutdown();
        connection.await
    }

    /// Completes on shutdown, or if the client sends no request within the idle timeout. hyper's header
    /// timeout starts only after it has detected the HTTP version.
    async fn shutdown_or_idle(&self) {
        // It does not matter which of the two came first: after a shutdown, the second wait ends at once.
        let _ = timeout(self.forwarder.config.idle_timeout, self.shutdown.cancelled()).await;
        if self.client_info.activity.has_sent_request.load(Ordering::Relaxed) {
            self.shutdown.cancelled().await;
        }
    }
}

fn http_builder(config: &Config, buffers: BufferSize) -> Builder<TokioExecutor> {
    let mut http = Builder::new(TokioExecutor::new());
    // Invalid header lines are refused. hyper can only ignore all of them, including a malformed
    // `Transfer-Encoding` that a proxy in front may have honoured.
    http.http1()
        .preserve_header_case(true)
        .max_headers(MAX_HEADERS)
        .timer(TokioTimer::new())
        .header_read_timeout(config.idle_timeout)
        // One contiguous write is cheaper for the kernel than a vectored write.
        .writev(false)
        .max_buf_size(config.head_bytes.max(MIN_HTTP1_BUFFER_BYTES));
    http.http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_CONCURRENT_STREAMS)
        .max_header_list_size(u32::try_from(config.head_bytes).unwrap_or(u32::MAX))
        .keep_alive_interval(config.idle_timeout);
    if buffers == BufferSize::Small {
        http.http2()
            .initial_stream_window_size(BufferSize::SMALL_BYTES)
            .initial_connection_window_size(2 * BufferSize::SMALL_BYTES)
            .max_send_buf_size(BufferSize::SMALL_BYTES as usize);
    }
    http
}
