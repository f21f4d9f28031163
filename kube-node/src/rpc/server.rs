//! Servers on sockets.

use std::{convert::Infallible, io::ErrorKind, path::Path, time::Duration};

use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{net::UnixListener, task::JoinSet};
use tonic::{Request, Response, Status, body::Body};
use tonic_prost::ProstCodec;

use crate::{Error, Result};

/// How many connections a server has at a time; others wait.
const CONNECTIONS: usize = 256;
/// Bytes of a connection that wait for the server.
const BUFFER: usize = 32 << 10;

/// Listens on a socket, in the place of what an earlier kubelet left there.
pub(crate) fn listen(socket: &Path) -> Result<UnixListener> {
    let doing = || format!("listen on {}", socket.display());
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(Error::io(doing())(error)),
        _ => {}
    }
    UnixListener::bind(socket).map_err(Error::io(doing()))
}

/// Answers all who connect. Does not return.
pub(crate) async fn serve<F>(
    listener: UnixListener,
    answer: impl Fn(http::Request<Incoming>) -> F + Clone + Send + 'static,
) where
    F: Future<Output = http::Response<Body>> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS => match accepted {
                Ok((stream, _)) => {
                    let answer = answer.clone();
                    let service = service_fn(move |request| {
                        let answer = answer(request);
                        async move { Ok::<_, Infallible>(answer.await) }
                    });
                    connections.spawn(async move {
                        let ((from, to), (stripped, passed)) = (stream.into_split(), tokio::io::simplex(BUFFER));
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

/// Answers one question.
pub(crate) async fn unary<Q, A, F>(
    request: http::Request<Incoming>,
    mut answer: impl FnMut(Q) -> F + Send,
) -> http::Response<Body>
where
    Q: prost::Message + Default + Send + 'static,
    A: prost::Message + Send + 'static,
    F: Future<Output = Result<A, Status>> + Send,
{
    let service = tower::service_fn(move |question: Request<Q>| {
        let answer = answer(question.into_inner());
        async move { answer.await.map(Response::new) }
    });
    tonic::server::Grpc::new(ProstCodec::<A, Q>::default()).unary(service, request).await
}
