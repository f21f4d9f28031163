//! gRPC servers on Unix sockets.

use std::{convert::Infallible, io, os::unix::fs::FileTypeExt, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use hyper::{body::Incoming, server::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube_shared_transport::AuthorityRewriter;
use tokio::{net::UnixListener, task::JoinSet};
use tonic::{
    Request, Response, Status,
    body::Body,
    server::{Grpc, UnaryService},
};

use super::{BytesCodec, ShortSocketPath, decode, encode};
use crate::{Error, Result, host::blocking::blocking};

/// The maximum number of concurrent connections per server. Further clients wait.
const MAX_CONNECTIONS: usize = 256;
/// The delay between attempts to bind a socket.
const LISTEN_RETRY_DELAY: Duration = Duration::from_secs(10);
/// The delay after a failure to accept a connection.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Binds a Unix socket, replacing any stale socket file from an earlier kubelet.
pub(crate) fn listen(socket: &Path) -> Result<UnixListener> {
    bind(socket).map_err(Error::io(format!("listen on {}", socket.display())))
}

fn bind(socket: &Path) -> io::Result<UnixListener> {
    if let Ok(existing) = std::fs::symlink_metadata(socket) {
        if !existing.file_type().is_socket() && !existing.is_symlink() {
            return Err(io::Error::other("the path exists and is not a socket"));
        }
        std::fs::remove_file(socket)?;
    }

    let short = ShortSocketPath::new(socket)?;
    UnixListener::bind(short.as_path())
}

async fn create_dir_and_listen(socket: &Path) -> Result<UnixListener> {
    let dir = socket.parent().unwrap_or(socket).to_owned();
    blocking(move || std::fs::create_dir_all(&dir).map_err(Error::io(format!("create {}", dir.display()))))
        .await?;
    listen(socket)
}

/// Serves `handler` on a socket, creating its directory. Never returns.
pub(crate) async fn serve_at<F>(
    socket: &Path,
    handler: impl Fn(http::Request<Incoming>) -> F + Send + Sync + 'static,
) where
    F: Future<Output = http::Response<Body>> + Send + 'static,
{
    loop {
        match create_dir_and_listen(socket).await {
            Ok(listener) => return serve(listener, handler).await,
            Err(error) => {
                tracing::warn!(socket = %socket.display(), %error, "failed to serve a gRPC API, retrying");
            }
        }
        // The failure may be temporary, such as a full disk.
        tokio::time::sleep(LISTEN_RETRY_DELAY).await;
    }
}

/// Accepts connections and passes their requests to `handler`. Never returns.
pub(crate) async fn serve<F>(
    listener: UnixListener,
    handler: impl Fn(http::Request<Incoming>) -> F + Send + Sync + 'static,
) where
    F: Future<Output = http::Response<Body>> + Send + 'static,
{
    accept(listener, HttpHandler(Arc::new(move |request| handler(request).map(Ok).boxed()))).await;
}

async fn accept(listener: UnixListener, handler: HttpHandler) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => {
                    connections.spawn(serve_connection(stream, handler.clone()));
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection, retrying");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
            // A finished connection counts towards the limit until it is joined.
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn serve_connection(stream: tokio::net::UnixStream, handler: HttpHandler) {
    let (reader, writer) = stream.into_split();
    let io = TokioIo::new(tokio::io::join(AuthorityRewriter::new(reader), writer));
    if let Err(error) = http2::Builder::new(TokioExecutor::new()).serve_connection(io, handler).await {
        tracing::debug!(%error, "a gRPC connection ended with an error");
    }
}

/// Handles one unary gRPC request.
pub(crate) fn unary<'a, Q, A, F>(
    request: http::Request<Incoming>,
    mut handler: impl FnMut(Q) -> F + Send + 'a,
) -> BoxFuture<'a, http::Response<Body>>
where
    Q: prost::Message + Default + 'static,
    A: prost::Message + 'static,
    F: Future<Output = Result<A, Status>> + Send + 'a,
{
    let handler = move |message: Bytes| -> UnaryFuture<'a> {
        let reply = decode(message).map(&mut handler);
        Box::pin(async move {
            let reply = reply?.await?;
            Ok(Response::new(encode(&reply)))
        })
    };
    UnaryHandler(Box::new(handler)).respond(request)
}

/// A type-erased handler of HTTP requests, so that the HTTP/2 server is compiled once.
#[derive(Clone)]
struct HttpHandler(Arc<dyn Fn(http::Request<Incoming>) -> HttpFuture + Send + Sync>);

type HttpFuture = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

impl hyper::service::Service<http::Request<Incoming>> for HttpHandler {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = HttpFuture;

    fn call(&self, request: http::Request<Incoming>) -> HttpFuture {
        (self.0)(request)
    }
}

/// A type-erased handler of one unary method.
struct UnaryHandler<'a>(Box<dyn FnMut(Bytes) -> UnaryFuture<'a> + Send + 'a>);

type UnaryFuture<'a> = BoxFuture<'a, Result<Response<Bytes>, Status>>;

impl<'a> UnaryHandler<'a> {
    fn respond(self, request: http::Request<Incoming>) -> BoxFuture<'a, http::Response<Body>> {
        Box::pin(async move { Grpc::new(BytesCodec).unary(self, request).await })
    }
}

impl<'a> UnaryService<Bytes> for UnaryHandler<'a> {
    type Response = Bytes;
    type Future = UnaryFuture<'a>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        (self.0)(request.into_inner())
    }
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn listen_replaces_stale_socket_but_no_other_file() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        drop(super::listen(&socket).unwrap());
        super::listen(&socket).unwrap();

        let file = dir.path().join("file");
        std::fs::write(&file, "mine").unwrap();
        super::listen(&file).unwrap_err();
        assert_eq!(std::fs::read(&file).unwrap(), b"mine");
    }
}
