//! Serves a pod network to CNI plugin binaries.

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

use super::wire::{Answer, Call, MOST_BYTES, Refusal, at_socket, code};
use crate::seam::{NetworkPlugin, PodNetwork, SandboxConfig};
use crate::{Error, Result};

/// Calls that are served at once; more wait in the socket's backlog.
const MOST_CALLS: usize = 128;
/// How long a plugin may take to send its call.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves a [`NetworkPlugin`] to the CNI plugin binaries that a runtime [starts](super::run_plugin). Clones share their state.
///
/// CNI tells a plugin neither a pod's labels nor the node's pod CIDRs. Give the server to
/// [`CriRuntime::with_cni_server`](crate::adapter::cri::CriRuntime::with_cni_server), which supplies both.
#[derive(Clone)]
pub struct CniServer {
    network: Arc<dyn NetworkPlugin>,
    /// The sandboxes that are being made, by `namespace/name` of their pods.
    expected: Arc<Mutex<BTreeMap<String, Weak<SandboxConfig>>>>,
}

impl fmt::Debug for CniServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CniServer").finish_non_exhaustive()
    }
}

impl CniServer {
    /// Creates a server that does nothing until it [listens](Self::listen).
    pub fn new(network: Arc<dyn NetworkPlugin>) -> Self {
        Self { network, expected: Arc::default() }
    }

    /// Binds `socket`, replacing a stale one, and returns the future that serves it until it is dropped. Only this process's user is
    /// served.
    ///
    /// # Errors
    /// [`Error::Io`] if the socket cannot be bound.
    pub fn listen(&self, socket: &Path) -> Result<BoxFuture<'static, ()>> {
        let bind = |path: &Path| {
            let _none = std::fs::remove_file(path);
            let listener = UnixListener::bind(path)?;
            std::fs::set_permissions(path, Permissions::from_mode(0o600)).map(|()| listener)
        };
        let listener =
            at_socket(socket, bind).map_err(Error::io(format!("listen on {}", socket.display())))?;
        Ok(Box::pin(self.clone().accept(listener)))
    }

    pub(crate) fn network(&self) -> &dyn NetworkPlugin {
        &*self.network
    }

    /// Gives an `ADD` for this pod its labels and annotations, for as long as the returned value lives.
    pub(crate) fn expect(&self, config: &SandboxConfig) -> Arc<SandboxConfig> {
        let (config, mut expected) = (Arc::new(config.clone()), self.expected.lock());
        expected.retain(|_, config| config.strong_count() > 0);
        expected.insert(config.pod.to_string(), Arc::downgrade(&config));
        config
    }

    async fn accept(self, listener: UnixListener) {
        let mut calls = JoinSet::new();
        loop {
            match listener.accept().await {
                Ok((stream, _)) => drop(calls.spawn(self.clone().serve(stream))),
                Err(_out_of_descriptors) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
            while calls.try_join_next().is_some() {}
            if calls.len() >= MOST_CALLS {
                calls.join_next().await;
            }
        }
    }

    /// A call is finished even if its plugin is killed: the runtime sends a `DEL` next.
    async fn serve(self, mut stream: UnixStream) -> io::Result<()> {
        let (peer, mut line) = (stream.peer_cred()?, Vec::new());
        if peer.uid() != rustix::process::geteuid().as_raw() {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let mut reader = BufReader::new((&mut stream).take(MOST_BYTES));
        tokio::time::timeout(READ_TIMEOUT, reader.read_until(b'\n', &mut line)).await??;
        let call: Call = serde_json::from_slice(&line)?;
        let netns = peer
            .pid()
            .zip(call.netns_fd)
            .and_then(|(pid, fd)| File::open(format!("/proc/{pid}/fd/{fd}")).ok());
        let answer = self.answer(&call, netns.as_ref()).await;
        stream.write_all(&serde_json::to_vec(&answer)?).await
    }

    async fn answer(&self, call: &Call, netns: Option<&File>) -> Answer {
        let done = match call.variable("CNI_COMMAND")? {
            "ADD" => {
                call.variable("CNI_NETNS")?;
                let pod = self.pod(call, netns)?;
                return self
                    .network
                    .add(&pod)
                    .await
                    .map(|status| call.result(&pod, &status))
                    .map_err(refusal);
            }
            "DEL" => self.network.remove(&self.pod(call, netns)?).await,
            "CHECK" => self.network.check(&self.pod(call, netns)?).await,
            "GC" => self.network.gc(&call.valid()?).await,
            "STATUS" => match self.network.ready().await {
                Ok(status) if !status.ready => return Err(Refusal::new(code::UNAVAILABLE, status.message)),
                status => status.map(drop),
            },
            other => return Err(Refusal::new(code::ENVIRONMENT, format!("unknown CNI_COMMAND {other:?}"))),
        };
        done.map(|()| Value::Null).map_err(refusal)
    }

    fn pod(&self, call: &Call, netns: Option<&File>) -> Result<PodNetwork, Refusal> {
        let mut pod = call.pod()?;
        if let Some(netns) = netns {
            pod.netns = format!("/proc/{}/fd/{}", std::process::id(), netns.as_raw_fd()).into();
        }
        if let Some(config) = self.expected.lock().get(&pod.pod.to_string()).and_then(Weak::upgrade) {
            (pod.labels, pod.annotations) = (config.labels.clone(), config.annotations.clone());
        }
        Ok(pod)
    }
}

fn refusal(error: Error) -> Refusal {
    let code = match error {
        Error::Unavailable { .. } | Error::Deadline(_) => code::TRY_AGAIN,
        Error::Invalid(_) | Error::Unsupported(_) => code::CONFIGURATION,
        _ => code::FAILED,
    };
    Refusal::new(code, error)
}
