//! [`CriRuntime`] and its connection to the runtime's socket.

use std::{path::Path, sync::Arc};

use cri_client::Client;
use futures::future::BoxFuture;
use tokio::sync::broadcast;
use tokio_util::task::AbortOnDropHandle;

use super::CriConfig;
use super::error::rpc_error;
use super::watch::{self, RuntimeSnapshot};
use crate::Result;
use crate::adapter::cni::CniServer;
use crate::seam::RuntimeEvent;

/// Number of events that a slow subscriber may lag behind before it loses events and is notified of the loss.
const EVENT_CHANNEL_CAPACITY: usize = 1024;

/// A container runtime behind a CRI v1 socket. Clones share the connection, which reconnects automatically.
///
/// Create it with [`CriRuntime::connect`], inside a tokio runtime. Its event watch stops when the last clone
/// is dropped.
///
/// # Example
/// ```no_run
/// use kube_node::adapter::cri::{CriConfig, CriRuntime};
/// use kube_node::seam::{CgroupDriver, Runtime};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut config = CriConfig::default();
/// config.cgroup_driver = CgroupDriver::Systemd;
/// let runtime = CriRuntime::connect("/run/containerd/containerd.sock").await?.with_config(config);
/// assert_eq!(runtime.info().await?.name, "containerd");
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct CriRuntime {
    inner: Arc<CriConnection>,
    config: Arc<CriConfig>,
    pub(super) cni: Option<CniServer>,
}

#[derive(Debug)]
struct CriConnection {
    client: Client,
    events: broadcast::Sender<RuntimeEvent>,
    _watch_task: AbortOnDropHandle<()>,
}

impl CriRuntime {
    /// Connects to the runtime that listens on the Unix socket `socket`, such as
    /// `/run/containerd/containerd.sock`, with the kubelet's default timeouts.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`](crate::Error::Unavailable) if the runtime does not respond, and
    /// otherwise any error from listing its sandboxes and containers.
    pub async fn connect(socket: impl AsRef<Path>) -> Result<Self> {
        let client = Client::connect(socket, cri_client::Config::default()).await.map_err(rpc_error)?;
        Self::from_client(client).await
    }

    /// Creates a runtime from an existing CRI client, for example one with custom timeouts.
    ///
    /// # Errors
    /// Returns the same errors as [`CriRuntime::connect`].
    pub fn from_client(client: Client) -> BoxFuture<'static, Result<Self>> {
        // Boxing the future compiles it once, in this crate, instead of in every crate that polls it.
        Box::pin(Self::list_and_watch(client))
    }

    async fn list_and_watch(client: Client) -> Result<Self> {
        let client = client.with_default_observer(super::trace::observe);
        // Take the initial list before any subscriber exists, so that every later change is delivered as an event.
        let initial = RuntimeSnapshot::fetch(&client).await.map_err(rpc_error)?;
        let (events, _) = broadcast::channel(EVENT_CHANNEL_CAPACITY);
        let watch_task = tokio::spawn(watch::watch(client.clone(), events.clone(), initial));
        let inner = CriConnection { client, events, _watch_task: AbortOnDropHandle::new(watch_task) };
        Ok(Self { inner: Arc::new(inner), config: Arc::default(), cni: None })
    }

    /// Passes the node's pod CIDRs and the labels of new pods to the network behind the runtime's CNI plugin.
    /// The runtime's network is then ready only when that network is.
    #[must_use]
    pub fn with_cni_server(self, server: CniServer) -> Self {
        Self { cni: Some(server), ..self }
    }

    /// Returns this runtime with `config` instead of [`CriConfig::default`]. Existing clones keep their
    /// configuration.
    #[must_use]
    pub fn with_config(self, config: CriConfig) -> Self {
        Self { config: Arc::new(config), ..self }
    }

    pub(super) fn config(&self) -> &CriConfig {
        &self.config
    }

    pub(super) fn client(&self) -> &Client {
        &self.inner.client
    }

    pub(super) fn subscribe(&self) -> broadcast::Receiver<RuntimeEvent> {
        self.inner.events.subscribe()
    }
}
