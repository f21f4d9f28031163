//! The seam's methods over a CNI configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use async_trait::async_trait;
use cni_client::{Attachment, Cached, Client, NetworkList};
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, RwLock};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::convert::{self, describe};
use super::{CniConfig, gc};
use crate::seam::{NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork, SandboxId};
use crate::{Error, Result};

/// The node's status waits for `STATUS`.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long its answer is good for.
const STATUS_TTL: Duration = Duration::from_secs(2);

/// A pod network made by the plugins of a CNI configuration; see [the module's documentation](super).
#[derive(Debug)]
pub struct CniNetwork {
    inner: Arc<Inner>,
    /// Runs from the first `ready` on.
    collector: OnceLock<AbortOnDropHandle<()>>,
}

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) config: CniConfig,
    pub(super) client: Client,
    ranges: Mutex<Vec<IpNet>>,
    /// `ADD` and `DEL` share it; `GC` runs alone.
    pub(super) operations: RwLock<()>,
    /// Operations on one sandbox take turns.
    turns: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
    /// Sandboxes whose `ADD` has just been rolled back, so that `remove` does not wait for a hanging plugin once more.
    rolled_back: Mutex<BTreeSet<SandboxId>>,
    status: Mutex<Option<Status>>,
}

/// The last answer to `STATUS`.
#[derive(Clone, Debug)]
struct Status {
    network: NetworkList,
    at: Instant,
    verdict: Result<(), String>,
}

impl CniNetwork {
    /// Creates the network; reads nothing and runs no plugin.
    ///
    /// # Errors
    /// [`Error::Invalid`] for the configuration.
    pub fn new(config: CniConfig) -> Result<Self> {
        config.validate()?;
        let inner = Inner {
            client: config.client(Duration::MAX),
            config,
            ranges: Mutex::default(),
            operations: RwLock::default(),
            turns: Mutex::default(),
            rolled_back: Mutex::default(),
            status: Mutex::default(),
        };
        Ok(Self { inner: Arc::new(inner), collector: OnceLock::new() })
    }

    /// Whether a sandbox is attached, by this process or an earlier one.
    ///
    /// # Errors
    /// If the cache cannot be read.
    pub async fn has_pods(&self) -> Result<bool> {
        Ok(self
            .inner
            .client
            .cached()
            .await
            .map_err(convert::error)?
            .iter()
            .any(|cached| cached.result.is_some()))
    }
}

impl Inner {
    /// The configuration for new pods, or why there is none.
    pub(super) fn current(&self) -> Result<NetworkList, String> {
        let found = NetworkList::first_in(&self.config.conf_dir);
        let found = found.and_then(|network| self.client.find_plugins(&network).map(|()| network));
        let network = found.map_err(|error| format!("cni plugin not initialized: {}", describe(&error)))?;
        if network.has_capability("ipRanges") && self.ranges.lock().is_empty() {
            return Err("cni plugin not initialized: the node has no pod CIDR yet".to_owned());
        }
        Ok(network)
    }

    async fn status(&self) -> Result<(), String> {
        let network = self.current()?;
        let known = self.status.lock().clone();
        if let Some(known) = known.filter(|known| known.network == network && known.at.elapsed() < STATUS_TTL)
        {
            return known.verdict;
        }
        let verdict =
            self.config.client(STATUS_TIMEOUT).status(&network).await.map_err(|error| describe(&error));
        *self.status.lock() = Some(Status { network, at: Instant::now(), verdict: verdict.clone() });
        verdict
    }

    pub(super) async fn turn(&self, sandbox: &str) -> OwnedMutexGuard<()> {
        let turn = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| turn.strong_count() > 0);
            let turn = turns.get(sandbox).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(sandbox.to_owned(), Arc::downgrade(&turn));
            turn
        };
        turn.lock_owned().await
    }

    /// Runs `DEL` as the attachment was added. Plugins refuse a path that is no namespace any more, as after a reboot.
    pub(super) async fn del(&self, cached: &Cached, netns: &Path) -> Result<()> {
        let netns = if is_namespace(netns) { netns.to_owned() } else { PathBuf::new() };
        let attachment = Attachment { netns, ..cached.attachment.clone() };
        let _shared = self.operations.read().await;
        let deleted = self.client.del(&cached.network, &attachment).await;
        deleted.map_err(|error| failed("destroy", &attachment.container_id, describe(&error)))
    }

    async fn attach(&self, pod: &PodNetwork, ranges: &[IpNet]) -> Result<cni_client::AddResult> {
        let network = self.current().map_err(|reason| Error::Unavailable { what: "pod network", reason })?;
        let attachment = convert::attachment(pod, ranges, &network)?;
        let _shared = self.operations.read().await;
        self.client.add(&network, &attachment).await.map_err(|error| {
            self.rolled_back.lock().insert(pod.sandbox.clone());
            failed("setup", &pod.sandbox.0, describe(&error))
        })
    }
}

/// In containerd's words, which people search for.
fn failed(verb: &str, sandbox: &str, cause: impl std::fmt::Display) -> Error {
    Error::Failed(format!("failed to {verb} network for sandbox {sandbox:?}: {cause}"))
}

/// All namespaces are files of one filesystem.
pub(super) fn is_namespace(path: &Path) -> bool {
    let device = |path: &Path| std::fs::metadata(path).map(|file| file.dev()).ok();
    device(path).is_some_and(|found| device(Path::new("/proc/self/ns/net")).is_none_or(|nsfs| nsfs == found))
}

#[async_trait]
impl NetworkPlugin for CniNetwork {
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()> {
        *self.inner.ranges.lock() = pod_cidrs.to_vec();
        Ok(())
    }

    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
        let _turn = self.inner.turn(&pod.sandbox.0).await;
        let ranges = self.inner.ranges.lock().clone();
        let cached = self.inner.client.cached_for(&convert::bare(pod)).await.map_err(convert::error)?;
        let result = match cached.into_iter().find_map(|cached| cached.result) {
            Some(result) => result,
            None => self.inner.attach(pod, &ranges).await?,
        };
        convert::status(&result, &pod.interface, &ranges)
            .map_err(|error| failed("setup", &pod.sandbox.0, error))
    }

    async fn remove(&self, pod: &PodNetwork) -> Result<()> {
        let _turn = self.inner.turn(&pod.sandbox.0).await;
        let is_rolled_back = self.inner.rolled_back.lock().remove(&pod.sandbox);
        for cached in self.inner.client.cached_for(&convert::bare(pod)).await.map_err(convert::error)? {
            if cached.result.is_some() {
                self.inner.del(&cached, &pod.netns).await?;
            } else if !is_rolled_back && let Err(error) = self.inner.del(&cached, &pod.netns).await {
                // The configuration that failed ADD may fail DEL for ever, and the pod has to get a sandbox with a corrected one.
                tracing::warn!(pod = %pod.pod, %error, "CNI DEL failed, leaving it to garbage collection");
            }
        }
        Ok(())
    }

    async fn check(&self, pod: &PodNetwork) -> Result<()> {
        let _turn = self.inner.turn(&pod.sandbox.0).await;
        let (client, attachment) = (&self.inner.client, convert::bare(pod));
        let cached = client
            .cached_for(&attachment)
            .await
            .map_err(convert::error)?
            .into_iter()
            .find(|cached| cached.result.is_some());
        let cached = cached.ok_or_else(|| failed("check", &pod.sandbox.0, "it is not attached"))?;
        client
            .check(&cached.network, &attachment)
            .await
            .map_err(|error| failed("check", &pod.sandbox.0, describe(&error)))
    }

    async fn ready(&self) -> Result<NetworkReady> {
        self.collector.get_or_init(|| AbortOnDropHandle::new(tokio::spawn(gc::run(self.inner.clone()))));
        Ok(match self.inner.status().await {
            Ok(()) => NetworkReady { ready: true, ..NetworkReady::default() },
            Err(cause) => NetworkReady {
                ready: false,
                reason: "NetworkPluginNotReady".to_owned(),
                message: format!("Network plugin returns error: {cause}"),
            },
        })
    }

    async fn gc(&self, valid: &[SandboxId]) -> Result<()> {
        self.inner
            .collect(|cached| !valid.iter().any(|sandbox| sandbox.0 == cached.attachment.container_id))
            .await
    }
}
