//! Accepts connections, and gives each to a runtime.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::certificates::Certificates;
use crate::conversation::Conversation;
use crate::forward::Forwarder;
use crate::gateway::Door;
use crate::upstream::Pool;
use crate::visitor::Visitor;
use crate::{Config, Metrics};

/// What all connections share.
pub(crate) struct Server {
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) tasks: TaskTracker,
    metrics: Metrics,
    slots: Arc<Semaphore>,
    /// Where connections live, those of clients and those to endpoints. At least one.
    lanes: Vec<(Handle, Arc<Pool>)>,
    /// How many connections there have been.
    turn: AtomicUsize,
}

impl Server {
    /// Without any runtimes connections live on the caller's.
    pub(crate) fn new(config: &Config, metrics: Metrics, runtimes: &[Handle]) -> Self {
        let runtimes = runtimes.iter().cloned().chain(runtimes.is_empty().then(Handle::current));
        Self {
            forwarder: Arc::new(Forwarder::new(config.clone())),
            tasks: TaskTracker::new(),
            metrics,
            slots: Arc::new(Semaphore::new(config.connections.clamp(1, Semaphore::MAX_PERMITS))),
            lanes: runtimes.map(|runtime| (runtime, Arc::new(Pool::new(config.connect_timeout)))).collect(),
            turn: AtomicUsize::new(0),
        }
    }

    /// Serves a socket until `end`, after which its connections take no further requests.
    pub(crate) fn open(
        self: &Arc<Self>,
        listener: TcpListener,
        door: Door,
        certificates: &Arc<Certificates>,
        end: CancellationToken,
    ) {
        let (server, tls) = (self.clone(), door.is_encrypted.then(|| certificates.acceptor()));
        self.tasks.spawn(async move {
            while let Some(accepted) =
                end.run_until_cancelled(server.accept(&listener, &door, tls.clone(), &end)).await
            {
                if let Err(error) = accepted {
                    // Usually too many open files: give others time to end.
                    tracing::debug!(%error, "failed to accept connection");
                    sleep(Duration::from_millis(50)).await;
                }
            }
        });
    }

    /// Gives the next connection to the runtime whose turn it is.
    async fn accept(
        &self,
        listener: &TcpListener,
        door: &Door,
        tls: Option<TlsAcceptor>,
        end: &CancellationToken,
    ) -> std::io::Result<()> {
        let (stream, peer) = listener.accept().await?;
        // Further ones wait in the kernel's queue. Taken before, a slot would be lost to each socket to which nobody comes.
        let slot = self.slots.clone().acquire_owned().await.map_err(std::io::Error::other)?;
        let (runtime, pool) = &self.lanes[self.turn.fetch_add(1, Ordering::Relaxed) % self.lanes.len()];
        let visitor = Arc::new(Visitor::new(peer, door.clone(), pool.clone(), &self.metrics, slot));
        // A token is locked whenever it is looked at, so each connection has its own.
        let conversation =
            Conversation { forwarder: self.forwarder.clone(), visitor, end: end.child_token() };
        // The kernel tells the runtime of a socket in which it has been registered.
        let _there = runtime.enter();
        self.tasks.spawn(conversation.hold(TcpStream::from_std(stream.into_std()?)?, tls));
        Ok(())
    }

    /// Closes connections to endpoints that are of no use any more. Has no end.
    pub(crate) async fn sweep(&self) {
        loop {
            sleep(Pool::PERIOD).await;
            self.lanes.iter().for_each(|(_, pool)| pool.sweep());
        }
    }
}
