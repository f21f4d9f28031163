//! Serves a pod network to CNI plugin binaries over a Unix socket.

use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, io};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

use super::wire::{CniError, CniRequest, CniResponse, MAX_MESSAGE_BYTES, code};
use crate::{
    Error, Result,
    seam::{NetworkPlugin, PodNetwork, SandboxConfig},
};

/// Maximum number of concurrent requests; further ones wait in the socket's backlog.
const MAX_CONCURRENT_REQUESTS: usize = 128;
/// Timeout for a plugin to send its request.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay after a failed `accept`, which happens when the process is out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves a [`NetworkPlugin`] to the CNI plugin binaries that a runtime [starts](super::run_plugin). Clones share their state.
///
/// CNI passes neither a pod's labels nor the node's pod CIDRs to a plugin. Give the server to
/// [`CriRuntime::with_cni_server`](crate::adapter::cri::CriRuntime::with_cni_server), which supplies both.
#[derive(Clone)]
pub struct CniServer {
    network: Arc<dyn NetworkPlugin>,
    /// The sandboxes that are being created, keyed by their pod's `namespace/name`.
    pending_sandboxes: Arc<Mutex<BTreeMap<String, Weak<SandboxConfig>>>>,
    ignores_gc: bool,
}

impl fmt::Debug for CniServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CniServer").finish_non_exhaustive()
    }
}

impl CniServer {
    /// Creates a server that does nothing until it [listens](Self::listen).
    pub fn new(network: Arc<dyn NetworkPlugin>) -> Self {
        Self { network, pending_sandboxes: Arc::default(), ignores_gc: false }
    }

    pub(super) fn ignoring_gc(self) -> Self {
        Self { ignores_gc: true, ..self }
    }

    /// Binds `socket`, replacing a stale socket file, and returns a future that serves requests until it is
    /// dropped. Only clients with this process's user ID are accepted.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if the socket cannot be bound.
    pub fn listen(&self, socket: &Path) -> Result<BoxFuture<'static, ()>> {
        let listener = crate::host::rpc::listen(socket)?;
        std::fs::set_permissions(socket, Permissions::from_mode(0o600))
            .map_err(Error::io(format!("chmod {}", socket.display())))?;
        Ok(Box::pin(self.clone().accept(listener)))
    }

    pub(crate) fn network(&self) -> &dyn NetworkPlugin {
        &*self.network
    }

    /// Registers a sandbox so that its pod's `ADD` gets the labels and annotations, for as long as the
    /// returned value lives.
    pub(crate) fn register_sandbox(&self, config: &SandboxConfig) -> Arc<SandboxConfig> {
        let config = Arc::new(config.clone());
        let mut pending = self.pending_sandboxes.lock();
        pending.retain(|_, config| config.strong_count() > 0);
        pending.insert(config.pod.to_string(), Arc::downgrade(&config));
        config
    }

    async fn accept(self, listener: UnixListener) {
        let mut tasks = JoinSet::new();
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    tasks.spawn(self.clone().serve(stream));
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to accept a CNI plugin's connection, retrying");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }

            // Reap the finished tasks. Their errors are dropped, since the plugin reports a broken connection.
            while tasks.try_join_next().is_some() {}
            if tasks.len() >= MAX_CONCURRENT_REQUESTS {
                tasks.join_next().await;
            }
        }
    }

    /// Serves one plugin request. It runs to completion even if the plugin is killed, since the runtime sends
    /// a `DEL` next.
    async fn serve(self, mut stream: UnixStream) -> io::Result<()> {
        let peer = stream.peer_cred()?;
        if peer.uid() != rustix::process::geteuid().as_raw() {
            return Err(io::ErrorKind::PermissionDenied.into());
        }

        let mut line = Vec::new();
        let mut reader = BufReader::new((&mut stream).take(MAX_MESSAGE_BYTES));
        tokio::time::timeout(READ_TIMEOUT, reader.read_until(b'\n', &mut line)).await??;
        let request: CniRequest = serde_json::from_slice(&line)?;

        // If the plugin's descriptor cannot be opened, the path in `CNI_NETNS` is used instead.
        let netns = match (peer.pid(), request.netns_fd) {
            (Some(pid), Some(fd)) => File::open(format!("/proc/{pid}/fd/{fd}")).ok(),
            _ => None,
        };
        let response = self.handle(&request, netns.as_ref()).await;
        stream.write_all(&serde_json::to_vec(&response)?).await
    }

    async fn handle(&self, request: &CniRequest, netns: Option<&File>) -> CniResponse {
        match request.variable("CNI_COMMAND")? {
            "ADD" => {
                // The other commands are accepted without a network namespace.
                request.variable("CNI_NETNS")?;
                let pod = self.pod_network(request, netns)?;
                let status = self.network.add(&pod).await.map_err(to_cni_error)?;
                return Ok(request.add_result(&pod, &status));
            }
            "DEL" => {
                let pod = self.pod_network(request, netns)?;
                self.network.remove(&pod).await.map_err(to_cni_error)?;
            }
            "CHECK" => {
                let pod = self.pod_network(request, netns)?;
                self.network.check(&pod).await.map_err(to_cni_error)?;
            }
            "GC" if self.ignores_gc => {}
            "GC" => {
                let valid = request.valid_sandboxes()?;
                self.network.gc(&valid).await.map_err(to_cni_error)?;
            }
            "STATUS" => {
                let status = self.network.ready().await.map_err(to_cni_error)?;
                if !status.ready {
                    return Err(CniError::new(code::UNAVAILABLE, status.message));
                }
            }
            other => return Err(CniError::new(code::ENVIRONMENT, format!("unknown CNI_COMMAND {other:?}"))),
        }
        Ok(Value::Null)
    }

    /// Returns the request's sandbox, with its labels and annotations if it is [registered](Self::register_sandbox).
    fn pod_network(&self, request: &CniRequest, netns: Option<&File>) -> Result<PodNetwork, CniError> {
        let mut pod = request.pod()?;
        if let Some(netns) = netns {
            pod.netns = format!("/proc/{}/fd/{}", std::process::id(), netns.as_raw_fd()).into();
        }

        let pending = self.pending_sandboxes.lock();
        if let Some(config) = pending.get(&pod.pod.to_string()).and_then(Weak::upgrade) {
            pod.labels = config.labels.clone();
            pod.annotations = config.annotations.clone();
        }
        Ok(pod)
    }
}

fn to_cni_error(error: Error) -> CniError {
    let code = match error {
        Error::Unavailable { .. } | Error::Deadline(_) => code::TRY_AGAIN,
        Error::Invalid(_) | Error::Unsupported(_) => code::CONFIGURATION,
        _ => code::FAILED,
    };
    CniError::new(code, error)
}
