//! Serves one client connection.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::Config;
use crate::client_info::ClientConnectionState;
use crate::forward::RequestForwarder;
use crate::upstream::BoxError;

/// Maximum number of concurrent HTTP/2 streams per connection.
const MAX_CONCURRENT_STREAMS: u32 = 128;

/// An accepted client connection, with the state needed to serve it.
pub(crate) struct ClientConnection {
    pub(crate) forwarder: Arc<RequestForwarder>,
    pub(crate) client_info: Arc<ClientConnectionState>,
    pub(crate) shutdown: CancellationToken,
}

impl ClientConnection {
    pub(crate) async fn serve(self, stream: TcpStream, tls: Option<TlsAcceptor>) {
        let (peer, handshake_timeout, this) =
            (self.client_info.peer, self.forwarder.config.idle_timeout, Arc::new(self));
        let serving = async {
            stream.set_nodelay(true)?;
            let Some(tls) = tls else { return this.serve_http(stream).await };
            let stream = timeout(handshake_timeout, tls.accept(stream)).await??;
            this.serve_http(stream).await
        };
        if let Err(error) = serving.await {
            tracing::debug!(%peer, %error, "client connection failed");
        }
    }

    async fn serve_http(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Result<(), BoxError> {
        let (http, this) = (http_builder(&self.forwarder.config), self.clone());
        let service = service_fn(move |request| {
            let this = this.clone();
            this.client_info.has_sent_request.store(true, Ordering::Relaxed);
            async move { Ok::<_, Infallible>(this.forwarder.handle(&this.client_info, request).await) }
        });
        let mut connection = pin!(http.serve_connection_with_upgrades(TokioIo::new(stream), service));
        tokio::select! {
            biased;
            done = connection.as_mut() => return done,
            () = self.shutdown_or_idle() => {}
        }
        connection.as_mut().graceful_shutdown();
        connection.await
    }

    /// Completes on shutdown, or if the client sends no request within the idle timeout. hyper's header
    /// timeout starts only after it has detected the HTTP version.
    async fn shutdown_or_idle(&self) {
        let _ = timeout(self.forwarder.config.idle_timeout, self.shutdown.cancelled()).await;
        if self.client_info.has_sent_request.load(Ordering::Relaxed) {
            self.shutdown.cancelled().await;
        }
    }
}

fn http_builder(config: &Config) -> Builder<TokioExecutor> {
    let mut http = Builder::new(TokioExecutor::new());
    http.http1()
        .timer(TokioTimer::new())
        .header_read_timeout(config.idle_timeout)
        // One contiguous write is cheaper for the kernel than a vectored write.
        .writev(false)
        .max_buf_size(config.head_bytes.max(8192));
    http.http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_CONCURRENT_STREAMS)
        .max_header_list_size(u32::try_from(config.head_bytes).unwrap_or(u32::MAX))
        .keep_alive_interval(config.idle_timeout);
    http
}
