//! One connection of a client.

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
use crate::forward::Forwarder;
use crate::upstream::BoxError;
use crate::visitor::Visitor;

/// Requests at a time on one connection.
const STREAMS: u32 = 128;

/// One connection of a client.
pub(crate) struct Conversation {
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) visitor: Arc<Visitor>,
    pub(crate) end: CancellationToken,
}

impl Conversation {
    pub(crate) async fn hold(self, stream: TcpStream, tls: Option<TlsAcceptor>) {
        let (peer, patience, this) = (self.visitor.peer, self.forwarder.config.idle_timeout, Arc::new(self));
        let held = async {
            stream.set_nodelay(true)?;
            let Some(tls) = tls else { return this.converse(stream).await };
            let stream = timeout(patience, tls.accept(stream)).await??;
            this.converse(stream).await
        };
        if let Err(error) = held.await {
            tracing::debug!(%peer, %error, "client connection failed");
        }
    }

    async fn converse(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Result<(), BoxError> {
        let (http, this) = (protocols(&self.forwarder.config), self.clone());
        let service = service_fn(move |request| {
            let this = this.clone();
            this.visitor.has_asked.store(true, Ordering::Relaxed);
            async move { Ok::<_, Infallible>(this.forwarder.answer(&this.visitor, request).await) }
        });
        let mut connection = pin!(http.serve_connection_with_upgrades(TokioIo::new(stream), service));
        tokio::select! {
            biased;
            done = connection.as_mut() => return done,
            () = self.over() => {}
        }
        connection.as_mut().graceful_shutdown();
        connection.await
    }

    /// Waits until no further request is taken. hyper's own limit begins only when it knows which version a client speaks.
    async fn over(&self) {
        let _ = timeout(self.forwarder.config.idle_timeout, self.end.cancelled()).await;
        if self.visitor.has_asked.load(Ordering::Relaxed) {
            self.end.cancelled().await;
        }
    }
}

fn protocols(config: &Config) -> Builder<TokioExecutor> {
    let mut http = Builder::new(TokioExecutor::new());
    http.http1()
        .timer(TokioTimer::new())
        .header_read_timeout(config.idle_timeout)
        // The kernel takes one piece for less than a list of them.
        .writev(false)
        .max_buf_size(config.head_bytes.max(8192));
    http.http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS)
        .max_header_list_size(u32::try_from(config.head_bytes).unwrap_or(u32::MAX))
        .keep_alive_interval(config.idle_timeout);
    http
}
