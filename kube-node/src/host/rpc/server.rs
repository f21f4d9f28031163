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

/// Binds a Unix socket, replacing any stale socket file from an earlier kubelet.
pub(crate) fn listen(socket: &Path) -> Result<UnixListener> {
    let context = || format!("listen on {}", socket.display());
    match std::fs::symlink_metadata(socket).map(|meta| meta.file_type()) {
        Ok(kind) if kind.is_socket() || kind.is_symlink() => {
            std::fs::remove_file(socket).map_err(Error::io(context()))?;
        }
        Ok(_) => return Err(Error::io(context())(io::Error::other("the path exists and is not a socket"))),
        Err(_) => {}
    }
    ShortSocketPath::new(socket)
        .and_then(|short| UnixListener::bind(short.as_path()))
        .map_err(Error::io(context()))
}

/// Serves `handler` on a socket, creating its directory. Never returns.
pub(crate) async fn serve_at<F>(
    socket: &Path,
    handler: impl Fn(http::Request<Incoming>) -> F + Send + Sync + 'static,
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
                    let service = handler.clone();
                    connections.spawn(async move {
                        let (from, to) = stream.into_split();
                        let io = TokioIo::new(tokio::io::join(AuthorityRewriter::new(from), to));
                        let _closed = http2::Builder::new(TokioExecutor::new()).serve_connection(io, service).await;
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
