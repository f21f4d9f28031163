//! gRPC servers on Unix sockets.

use std::{convert::Infallible, io::ErrorKind, path::Path, time::Duration};

use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{net::UnixListener, task::JoinSet};
use tonic::{Request, Response, Status, body::Body};
use tonic_prost::ProstCodec;

use super::ShortSocketPath;
use crate::{Error, Result, volumes::blocking};

/// The maximum number of concurrent connections per server. Further clients wait.
const MAX_CONNECTIONS: usize = 256;
/// The number of received bytes buffered for each connection.
const BUFFER_SIZE: usize = 32 << 10;
/// The delay between attempts to bind a socket.
const LISTEN_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Binds a Unix socket, replacing any stale socket file from an earlier kubelet.
pub(crate) fn listen(socket: &Path) -> Result<UnixListener> {
    let context = || format!("listen on {}", socket.display());
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(Error::io(context())(error)),
        _ => {}
    }
    ShortSocketPath::new(socket)
        .and_then(|short| UnixListener::bind(short.as_path()))
        .map_err(Error::io(context()))
}

/// Serves `handler` on a socket, creating its directory. Never returns.
pub(crate) async fn serve_at<F>(
    socket: &Path,
    handler: impl Fn(http::Request<Incoming>) -> F + Clone + Send + 'static,
) where
    F: Future<Output = http::Response<Body>> + Send + 'static,
{
    loop {
        let dir = socket.parent().unwrap_or(socket).to_owned();
        let create_dir =
            move || std::fs::create_dir_all(&dir).map_err(Error::io(format!("create {}", dir.display())));
        match blocking(create_dir).await.and_then(|()| listen(socket)) {
            Ok(listener) => return serve(listener, handler).await,
            Err(error) => tracing::warn!(socket = %socket.display(), %error, "failed to serve a gRPC API"),
        }
        // The failure may be temporary, such as a full disk.
        tokio::time::sleep(LISTEN_RETRY_DELAY).await;
    }
}

/// Accepts connections and passes their requests to `handler`. Never returns.
pub(crate) async fn serve<F>(
    listener: UnixListener,
    handler: impl Fn(http::Request<Incoming>) -> F + Clone + Send + 'static,
) where
    F: Future<Output = http::Response<Body>> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => {
                    let handler = handler.clone();
                    let service = service_fn(move |request| {
                        let handler = handler(request);
                        async move { Ok::<_, Infallible>(handler.await) }
                    });
                    connections.spawn(async move {
                        let ((from, to), (stripped, passed)) = (stream.into_split(), tokio::io::duplex(BUFFER_SIZE));
                        let io = TokioIo::new(tokio::io::join(stripped, to));
                        let connection = http2::Builder::new(TokioExecutor::new()).serve_connection(io, service);
                        tokio::select! {
                            _ = connection => {}
                            _ = super::authority::strip(from, passed) => {}
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Handles one unary gRPC request.
pub(crate) async fn unary<Q, A, F>(
    request: http::Request<Incoming>,
    mut handler: impl FnMut(Q) -> F + Send,
) -> http::Response<Body>
where
    Q: prost::Message + Default + Send + 'static,
    A: prost::Message + Send + 'static,
    F: Future<Output = Result<A, Status>> + Send,
{
    let service = tower::service_fn(move |grpc_request: Request<Q>| {
        let handler = handler(grpc_request.into_inner());
        async move { handler.await.map(Response::new) }
    });
    tonic::server::Grpc::new(ProstCodec::<A, Q>::default()).unary(service, request).await
}
