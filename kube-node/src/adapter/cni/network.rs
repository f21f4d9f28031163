//! A `NetworkPlugin` that runs the plugins of a CNI configuration.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use cni_client::{Attachment, CachedAttachment, Client, NetworkList};
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::sync::RwLock;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::convert::{self, describe};
use super::{CniConfig, gc};
use crate::host::locks::KeyedLocks;
use crate::seam::{NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork, SandboxId};
use crate::{Error, Result};

/// Timeout for CNI `STATUS`. It is short because node status updates wait for the result.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a `STATUS` result is cached.
const STATUS_TTL: Duration = Duration::from_secs(2);

/// A pod network provided by the plugins of a CNI configuration; see [the module's documentation](super).
#[derive(Debug)]
pub struct CniNetwork {
    inner: Arc<CniNetworkState>,
    /// The garbage collection task, started by the first call to `ready`.
    collector: OnceLock<AbortOnDropHandle<()>>,
}

/// The state that a [`CniNetwork`] shares with its garbage collection task.
#[derive(Debug)]
pub(super) struct CniNetworkState {
    pub(super) config: CniConfig,
    pub(super) client: Client,
    pod_cidrs: Mutex<Vec<IpNet>>,
    /// A lock that CNI `ADD` and `DEL` hold in shared mode, and `GC` exclusively.
    pub(super) operations: RwLock<()>,
    /// Locks by sandbox ID, which serialize the operations on one sandbox.
    pub(super) sandbox_locks: KeyedLocks<String>,
    /// Sandboxes whose `ADD` has just been rolled back, so that `remove` does not wait for a hanging plugin again.
    rolled_back: Mutex<BTreeSet<SandboxId>>,
    status: Mutex<Option<CachedCniStatus>>,
}

/// The cached result of the last `STATUS` call.
#[derive(Clone, Debug)]
struct CachedCniStatus {
    network: NetworkList,
    checked_at: Instant,
    result: Result<(), NotReadyError>,
}

/// The reason why the network cannot take new pods. The message includes the cause, because it becomes part of
/// the Node's `Ready` condition.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum NotReadyError {
    /// The configuration is missing or invalid, or one of its plugins is not installed.
    #[error("cni plugin not initialized: {}", describe(.0))]
    Config(Arc<cni_client::Error>),
    #[error("cni plugin not initialized: the node has no pod CIDR yet")]
    NoPodCidr,
    /// A plugin failed `STATUS`.
    #[error("{}", describe(.0))]
    Status(Arc<cni_client::Error>),
}

impl CniNetwork {
    /// Creates the network, without reading any file or running any plugin.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the configuration is invalid.
    pub fn new(config: CniConfig) -> Result<Self> {
        config.validate()?;
        let inner = CniNetworkState {
            client: config.client(Duration::MAX),
            config,
            pod_cidrs: Mutex::default(),
            operations: RwLock::default(),
            sandbox_locks: KeyedLocks::default(),
            rolled_back: Mutex::default(),
            status: Mutex::default(),
        };
        Ok(Self { inner: Arc::new(inner), collector: OnceLock::new() })
    }

    /// Whether any sandbox is attached, by this process or an earlier one.
    ///
    /// # Errors
    /// Fails if the attachment cache cannot be read.
    pub async fn has_pods(&self) -> Result<bool> {
        let attachments = self.inner.client.cached().await.map_err(convert::error)?;
        Ok(attachments.iter().any(|cached| cached.result.is_some()))
    }
}

#[async_trait]
impl NetworkPlugin for CniNetwork {
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()> {
        *self.inner.pod_cidrs.lock() = pod_cidrs.to_vec();
        Ok(())
    }

    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
        let _sandbox_guard = self.inner.sandbox_locks.lock(&pod.sandbox.0).await;
        let ranges = self.inner.pod_cidrs.lock().clone();

        // A sandbox that is already attached gets its cached result, which makes this call idempotent.
        let attachments = self.inner.cached_attachments(pod).await?;
        let result = match attachments.into_iter().find_map(|cached| cached.result) {
            Some(result) => result,
            None => self.inner.attach(pod, &ranges).await?,
        };

        convert::network_status(&result, &pod.interface, &ranges)
            .map_err(|error| network_error("setup", &pod.sandbox.0, error))
    }

    async fn remove(&self, pod: &PodNetwork) -> Result<()> {
        let _sandbox_guard = self.inner.sandbox_locks.lock(&pod.sandbox.0).await;
        let is_rolled_back = self.inner.rolled_back.lock().remove(&pod.sandbox);

        for cached in self.inner.cached_attachments(pod).await? {
            if cached.result.is_some() {
                self.inner.del(&cached, &pod.netns).await?;
            } else if !is_rolled_back && let Err(error) = self.inner.del(&cached, &pod.netns).await {
                // A configuration that failed `ADD` may fail `DEL` forever, which must not keep the pod from
                // getting a new sandbox with a corrected configuration.
                tracing::warn!(pod = %pod.pod, %error, "CNI DEL failed, leaving it to garbage collection");
            }
        }
        Ok(())
    }

    async fn check(&self, pod: &PodNetwork) -> Result<()> {
        let _sandbox_guard = self.inner.sandbox_locks.lock(&pod.sandbox.0).await;
        let attachments = self.inner.cached_attachments(pod).await?;
        let Some(cached) = attachments.into_iter().find(|cached| cached.result.is_some()) else {
            return Err(network_error("check", &pod.sandbox.0, "it is not attached"));
        };

        let checked = self.inner.client.check(&cached.network, &convert::attachment_id(pod)).await;
        checked.map_err(|error| network_error("check", &pod.sandbox.0, describe(&error)))
    }

    async fn ready(&self) -> Result<NetworkReady> {
        self.collector.get_or_init(|| AbortOnDropHandle::new(tokio::spawn(gc::run(self.inner.clone()))));

        match self.inner.status().await {
            Ok(()) => Ok(NetworkReady { ready: true, ..NetworkReady::default() }),
            Err(cause) => Ok(NetworkReady {
                ready: false,
                reason: "NetworkPluginNotReady".to_owned(),
                message: format!("Network plugin returns error: {cause}"),
            }),
        }
    }

    async fn gc(&self, valid: &[SandboxId]) -> Result<()> {
        self.inner
            .collect_garbage(|cached| {
                !valid.iter().any(|sandbox| sandbox.0 == cached.attachment.container_id)
            })
            .await
    }
}

impl CniNetworkState {
    /// Loads the network configuration for new pods.
    pub(super) fn current_network(&self) -> Result<NetworkList, NotReadyError> {
        let network = self.load_network().map_err(|error| NotReadyError::Config(Arc::new(error)))?;
        if network.has_capability("ipRanges") && self.pod_cidrs.lock().is_empty() {
            return Err(NotReadyError::NoPodCidr);
        }
        Ok(network)
    }

    fn load_network(&self) -> Result<NetworkList, cni_client::Error> {
        let network = NetworkList::first_in(&self.config.conf_dir)?;
        self.client.find_plugins(&network)?;
        Ok(network)
    }

    /// Runs `STATUS`, unless it has recently run with the same configuration.
    async fn status(&self) -> Result<(), NotReadyError> {
        let network = self.current_network()?;
        let cached = self.status.lock().clone();
        if let Some(cached) = cached
            && cached.network == network
            && cached.checked_at.elapsed() < STATUS_TTL
        {
            return cached.result;
        }

        let client = self.config.client(STATUS_TIMEOUT);
        let result = client.status(&network).await.map_err(|error| NotReadyError::Status(Arc::new(error)));
        let status = CachedCniStatus { network, checked_at: Instant::now(), result: result.clone() };
        *self.status.lock() = Some(status);
        result
    }

    /// Returns a sandbox's attachments on all networks. Those of a failed `ADD` have no result.
    async fn cached_attachments(&self, pod: &PodNetwork) -> Result<Vec<CachedAttachment>> {
        self.client.cached_for(&convert::attachment_id(pod)).await.map_err(convert::error)
    }

    /// Runs `ADD` with the current configuration.
    async fn attach(&self, pod: &PodNetwork, ranges: &[IpNet]) -> Result<cni_client::AddResult> {
        let network = self
            .current_network()
            .map_err(|error| Error::Unavailable { what: "pod network", reason: error.to_string() })?;
        let attachment = convert::attachment(pod, ranges, &network)?;

        let _shared = self.operations.read().await;
        match self.client.add(&network, &attachment).await {
            Ok(result) => Ok(result),
            Err(error) => {
                self.rolled_back.lock().insert(pod.sandbox.clone());
                Err(network_error("setup", &pod.sandbox.0, describe(&error)))
            }
        }
    }

    /// Runs `DEL` with the configuration of the original `ADD`. A path that is no longer a namespace, as
    /// after a reboot, is omitted because plugins reject it.
    pub(super) async fn del(&self, cached: &CachedAttachment, netns: &Path) -> Result<()> {
        let netns = if is_namespace(netns) { netns.to_owned() } else { PathBuf::new() };
        let attachment = Attachment { netns, ..cached.attachment.clone() };

        let _shared = self.operations.read().await;
        match self.client.del(&cached.network, &attachment).await {
            Ok(()) => Ok(()),
            Err(error) if self.config.ignores_del_errors => {
                let error = describe(&error);
                tracing::warn!(
                    sandbox = attachment.container_id,
                    error,
                    "CNI DEL failed, so the plugin may keep an address"
                );
                self.client.forget(cached).await.map_err(convert::error)
            }
            Err(error) => Err(network_error("destroy", &attachment.container_id, describe(&error))),
        }
    }
}

/// Builds a network error worded as in containerd, because users search for these messages.
fn network_error(verb: &str, sandbox: &str, cause: impl std::fmt::Display) -> Error {
    Error::Failed(format!("failed to {verb} network for sandbox {sandbox:?}: {cause}"))
}

/// Whether `path` is a namespace file. All namespace files are on the same filesystem (nsfs).
pub(super) fn is_namespace(path: &Path) -> bool {
    let Ok(file) = std::fs::metadata(path) else { return false };
    match std::fs::metadata("/proc/self/ns/net") {
        Ok(own_namespace) => own_namespace.dev() == file.dev(),
        // Without a namespace to compare with, any existing file counts as one.
        Err(_) => true,
    }
}
