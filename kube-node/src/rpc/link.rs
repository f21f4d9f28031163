//! Connections to plugins.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use http::uri::PathAndQuery;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{net::UnixStream, sync::watch};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, body::Body, client::Grpc, transport::Uri};
use tonic_prost::ProstCodec;

use crate::{Error, Result};

/// Between two attempts to connect.
const RETRY: Duration = Duration::from_secs(1);
/// How long a question waits for a connection.
const PATIENCE: Duration = Duration::from_secs(5);

fn unavailable(socket: &Path, reason: &dyn std::fmt::Display) -> Error {
    Error::Unavailable { what: "plugin", reason: format!("{}: {reason}", socket.display()) }
}

/// A connection to a plugin.
#[derive(Debug, Clone)]
pub(crate) struct Link(SendRequest<Body>);

impl Link {
    /// Connects to a socket. The connection lasts as long as the handle, which resolves when it has ended.
    pub(crate) async fn open(socket: &Path) -> Result<(Self, AbortOnDropHandle<()>)> {
        let stream = UnixStream::connect(socket).await.map_err(|error| unavailable(socket, &error))?;
        let opened = handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
        let (sender, connection) = opened.map_err(|error| unavailable(socket, &error))?;
        let connection = tokio::spawn(async move { drop(connection.await) });
        Ok((Self(sender), AbortOnDropHandle::new(connection)))
    }

    /// Asks a question, and waits so long for the answer.
    pub(crate) async fn ask<Q, A>(&self, method: &'static str, question: Q, patience: Duration) -> Result<A>
    where
        Q: prost::Message + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        let answer = tokio::time::timeout(patience, self.call(method, question)).await;
        let answer = answer.map_err(|_| Error::Deadline(method.to_owned()))?;
        answer.map_err(|status| Error::Failed(status.message().to_owned()))
    }

    /// A unary call without a deadline, which keeps the status of a failure.
    pub(crate) async fn call<Q, A>(&self, method: &'static str, question: Q) -> Result<A, tonic::Status>
    where
        Q: prost::Message + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        let sender = self.0.clone();
        let service = tower::service_fn(move |request| {
            let mut sender = sender.clone();
            async move { sender.send_request(request).await }
        });
        let mut grpc = Grpc::with_origin(service, Uri::from_static("http://localhost"));
        let (path, codec) = (PathAndQuery::from_static(method), ProstCodec::<Q, A>::default());
        grpc.unary(Request::new(question), path, codec).await.map(tonic::Response::into_inner)
    }
}

/// A plugin's socket, connected to whenever somebody listens there.
#[derive(Debug)]
pub(crate) struct Peer {
    socket: PathBuf,
    link: watch::Receiver<Option<Link>>,
    _connecting: AbortOnDropHandle<()>,
}

impl Peer {
    /// `changed` hears of every connection that comes or goes.
    pub(crate) fn new(socket: PathBuf, changed: watch::Sender<()>) -> Self {
        let (linked, link) = watch::channel(None);
        let path = socket.clone();
        let connecting = async move {
            loop {
                if let Ok((link, ended)) = Link::open(&path).await {
                    linked.send_replace(Some(link));
                    changed.send_replace(());
                    let _ended = ended.await;
                    linked.send_replace(None);
                    changed.send_replace(());
                }
                tokio::time::sleep(RETRY).await;
            }
        };
        Self { socket, link, _connecting: AbortOnDropHandle::new(tokio::spawn(connecting)) }
    }

    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.link.borrow().is_some()
    }

    /// The connection, as soon as there is one.
    pub(crate) async fn link(&self) -> Result<Link> {
        let mut link = self.link.clone();
        let linked = tokio::time::timeout(PATIENCE, link.wait_for(Option::is_some)).await;
        let linked = linked.ok().and_then(Result::ok).and_then(|link| link.clone());
        linked.ok_or_else(|| unavailable(&self.socket, &"nobody answers"))
    }
}
