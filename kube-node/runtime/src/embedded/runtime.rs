//! Opens the embedded runtime, adopts running pods, and implements the `Runtime` trait.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use kube_node_host::cgroup::CgroupHierarchies;
use kube_node_host::{kernel, user_namespace};
use kube_node_seam::{
    CgroupDriver, ContainerConfig, ContainerFilter, ContainerId, ContainerState, ContainerStatus,
    ContainerUser, ImageRef, ImageService, ImageStatus, ImageUsage, RegistryAuth, Resources, Runtime,
    RuntimeCapabilities, RuntimeEvent, RuntimeEventKind, RuntimeInfo, RuntimeMetrics, RuntimeResize,
    RuntimeStreams, SandboxConfig, SandboxFilter, SandboxId, SandboxStatus,
};
use kube_node_seam::{Error, Result};
use parking_lot::{Mutex, MutexGuard};
use rustix::thread::CapabilitySet;
use tokio::sync::{broadcast, watch};
use tokio_stream::wrappers::BroadcastStream;

use super::config::EmbeddedConfig;
use super::record::{ContainerRecord, ContainerTermination, DataDirLayout, SandboxRecord};
use super::{apparmor, capability, data_dir};
use crate::image::ImageStore;
use crate::shim::{ShimClient, ShimLauncher};

/// The number of events a slow subscriber may lag behind before it is told to relist.
const EVENT_BACKLOG: usize = 1024;
/// The number of shims that are contacted at once at startup.
const CONCURRENT_ADOPTIONS: usize = 16;
/// The number of locks over which the writes of state files are spread.
const SAVE_LOCK_STRIPES: usize = 16;

/// A sandbox's record and the client for its shim.
#[derive(Clone, Debug)]
pub(super) struct SandboxHandle {
    pub(super) record: SandboxRecord,
    pub(super) shim: ShimClient,
}

#[derive(Debug, Default)]
pub(super) struct EmbeddedRuntimeState {
    pub(super) sandboxes: BTreeMap<String, SandboxHandle>,
    pub(super) containers: BTreeMap<String, ContainerRecord>,
}

/// A container runtime that needs nothing installed. Clones share their state.
#[derive(Clone, Debug)]
pub struct EmbeddedRuntime {
    pub(super) inner: Arc<EmbeddedRuntimeInner>,
}

/// Returns a runtime's image store. It is not a method, because the store is not part of `kube-node`'s API.
#[must_use]
pub fn image_store(runtime: &EmbeddedRuntime) -> &ImageStore {
    &runtime.inner.images
}

#[derive(Debug)]
pub(super) struct EmbeddedRuntimeInner {
    pub(super) config: EmbeddedConfig,
    pub(super) layout: DataDirLayout,
    pub(super) images: ImageStore,
    pub(super) hierarchies: CgroupHierarchies,
    pub(super) launcher: ShimLauncher,
    /// This process's capability bounding set, which limits what containers can get.
    pub(super) own_capabilities: CapabilitySet,
    /// Whether AppArmor profiles can be applied to containers.
    pub(super) apparmor: bool,
    pub(super) state: Mutex<EmbeddedRuntimeState>,
    /// Striped locks held while a sandbox's or container's state file is saved. They keep writes in the order
    /// of the changes, without a slow disk blocking readers.
    save_locks: [Mutex<()>; SAVE_LOCK_STRIPES],
    events: broadcast::Sender<RuntimeEvent>,
    /// Notifies waiters whenever a container or sandbox changes.
    changed: watch::Sender<()>,
}

impl EmbeddedRuntime {
    /// Opens the runtime on its data directory: adopts the pods whose shims are still
    /// running, and records container exits that happened in the meantime.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`] if not running as root, and [`Error::Io`] if the data directory is unusable.
    /// Returns [`Error::Conflict`] if it is a copy of a directory whose pods are running, or if other users
    /// would lose access to their files in it.
    pub fn open(config: EmbeddedConfig) -> BoxFuture<'static, Result<Self>> {
        // An async function is compiled in the crate that polls it. Boxing the future compiles it once, in
        // this crate.
        Box::pin(Self::restore(config))
    }

    async fn restore(config: EmbeddedConfig) -> Result<Self> {
        config.validate()?;
        let layout = DataDirLayout { data: config.data_dir.clone() };
        data_dir::refuse_copy(&layout).await?;
        data_dir::create(&layout)?;

        let images = ImageStore::open(&config.data_dir).await?;
        let hierarchies = CgroupHierarchies::detect().map_err(Error::io("detect cgroup hierarchies"))?;
        let inner = EmbeddedRuntimeInner {
            layout,
            images,
            hierarchies,
            launcher: ShimLauncher::new(&config.shim_program, &config.shim_args),
            own_capabilities: capability::bounding_set(),
            apparmor: tokio::task::spawn_blocking(apparmor::prepare).await.unwrap_or_default(),
            state: Mutex::default(),
            save_locks: Default::default(),
            events: broadcast::Sender::new(EVENT_BACKLOG),
            changed: watch::Sender::new(()),
            config,
        };
        let runtime = Self { inner: Arc::new(inner) };
        runtime.adopt().await?;
        Ok(runtime)
    }

    /// Imports the images of an OCI layout directory, or of an OCI or `docker save` archive, and returns their IDs.
    /// Returns none if the source is unchanged since its last import.
    ///
    /// # Errors
    /// Fails if `path` is none of those, or on a digest mismatch.
    pub async fn import_images(&self, path: &Path) -> Result<Vec<ImageRef>> {
        self.inner.images.import(path).await
    }

    /// Loads the records from disk, and reconnects to the shims that are still running.
    async fn adopt(&self) -> Result<()> {
        let state = self.inner.load_state()?;
        let ids: Vec<String> = state.sandboxes.keys().cloned().collect();
        *self.inner.state.lock() = state;

        stream::iter(ids)
            .for_each_concurrent(CONCURRENT_ADOPTIONS, |id| async move { self.adopt_sandbox(&id).await })
            .await;
        self.remove_orphans().await;
        Ok(())
    }
}

impl EmbeddedRuntimeInner {
    pub(super) fn sandbox(&self, id: &str) -> Result<SandboxHandle> {
        self.state.lock().sandboxes.get(id).cloned().ok_or_else(|| Error::not_found("sandbox", id))
    }

    pub(super) fn container(&self, id: &str) -> Result<ContainerRecord> {
        self.state.lock().containers.get(id).cloned().ok_or_else(|| Error::not_found("container", id))
    }

    /// Returns a running container's record and the client for its shim.
    pub(super) fn running_container(&self, id: &ContainerId) -> Result<(ContainerRecord, ShimClient)> {
        let container = self.container(&id.0)?;
        if container.state() != ContainerState::Running {
            return Err(Error::Conflict(format!("container {id} is not running")));
        }
        let sandbox = self.sandbox(&container.sandbox)?;
        Ok((container, sandbox.shim))
    }

    /// Updates a sandbox's record in memory and on disk.
    pub(super) fn update_sandbox(&self, id: &str, change: impl FnOnce(&mut SandboxRecord)) -> Result<()> {
        let _guard = self.lock_record(id);
        let record = {
            let mut state = self.state.lock();
            let sandbox = state.sandboxes.get_mut(id).ok_or_else(|| Error::not_found("sandbox", id))?;
            change(&mut sandbox.record);
            sandbox.record.clone()
        };
        self.layout.save_sandbox(&record).map_err(Error::io(format!("save sandbox {id}")))
    }

    /// Updates a container's record in memory and on disk.
    pub(super) fn update_container(&self, id: &str, change: impl FnOnce(&mut ContainerRecord)) -> Result<()> {
        let _guard = self.lock_record(id);
        let record = {
            let mut state = self.state.lock();
            let container = state.containers.get_mut(id).ok_or_else(|| Error::not_found("container", id))?;
            change(container);
            container.clone()
        };
        self.layout.save_container(&record).map_err(Error::io(format!("save container {id}")))
    }

    fn lock_record(&self, id: &str) -> MutexGuard<'_, ()> {
        // IDs are random, so the sum of their bytes is good enough as a hash.
        let hash: usize = id.bytes().map(usize::from).sum();
        self.save_locks[hash % SAVE_LOCK_STRIPES].lock()
    }

    /// Records a container's exit status. Only the first report counts.
    pub(super) fn record_exit(&self, id: &str, end: ContainerTermination) {
        let mut is_first_report = false;
        let saved = self.update_container(id, |container| {
            if container.end.is_none() {
                container.end = Some(end);
                is_first_report = true;
            }
        });
        if let Err(error) = saved {
            tracing::warn!(container = id, %error, "failed to save the exit status, so a restart may lose it");
        }

        if is_first_report && let Ok(container) = self.container(id) {
            self.publish(&container.pod_uid, RuntimeEventKind::ContainerExited(ContainerId(id.to_owned())));
        }
    }

    /// Sends an event to the subscribers, and wakes the callers of [`wait_for_exit`](Self::wait_for_exit).
    pub(super) fn publish(&self, pod_uid: &str, kind: RuntimeEventKind) {
        self.changed.send_replace(());
        // Ignore a failure to send the runtime event, which only means that there are no subscribers.
        let _ = self.events.send(RuntimeEvent { pod_uid: pod_uid.to_owned(), kind });
    }

    /// Waits up to `timeout` for the container to stop running, and returns whether it did.
    pub(super) async fn wait_for_exit(&self, id: &str, timeout: Duration) -> bool {
        let mut changes = self.changed.subscribe();
        let ended = async {
            while self.container(id).is_ok_and(|container| container.state() == ContainerState::Running) {
                if changes.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::time::timeout(timeout, ended).await.is_ok()
    }
}

#[async_trait]
impl Runtime for EmbeddedRuntime {
    async fn info(&self) -> Result<RuntimeInfo> {
        let network = self.inner.config.network.ready().await?;
        Ok(RuntimeInfo {
            name: "embedded".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ready: true,
            network_ready: network.ready,
            reason: if network.ready { String::new() } else { "NetworkPluginNotReady".to_owned() },
            message: network.message,
        })
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
        self.create_sandbox(config).await
    }

    async fn stop_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.shut_down_sandbox(&id.0).await
    }

    async fn remove_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.delete_sandbox(&id.0).await
    }

    async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>> {
        let state = self.inner.state.lock();
        Ok(state
            .sandboxes
            .values()
            .filter(|sandbox| sandbox.record.may_match(filter))
            .map(|sandbox| sandbox.record.status())
            .filter(|status| filter.matches(status))
            .collect())
    }

    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        sandbox_config: &SandboxConfig,
    ) -> Result<ContainerId> {
        self.create_container_inner(&sandbox.0, config, sandbox_config).await
    }

    async fn start_container(&self, id: &ContainerId) -> Result<()> {
        self.start_container_inner(&id.0).await
    }

    async fn stop_container(&self, id: &ContainerId, grace: Duration, signal: Option<&str>) -> Result<()> {
        self.terminate_container(&id.0, grace, signal).await
    }

    async fn inspect_sandbox(&self, id: &SandboxId) -> Result<Option<SandboxConfig>> {
        Ok(Some(self.inner.sandbox(&id.0)?.record.config))
    }

    async fn inspect_container(&self, id: &ContainerId) -> Result<Option<ContainerConfig>> {
        Ok(Some(self.inner.container(&id.0)?.config))
    }

    async fn container_user(&self, id: &ContainerId) -> Result<Option<ContainerUser>> {
        Ok(self.inner.read_bundle_user(&self.inner.container(&id.0)?).await)
    }

    async fn remove_container(&self, id: &ContainerId) -> Result<()> {
        self.delete_container(&id.0).await
    }

    async fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>> {
        let state = self.inner.state.lock();
        Ok(state
            .containers
            .values()
            .filter(|container| container.may_match(filter))
            .map(ContainerRecord::status)
            .filter(|status| filter.matches(status))
            .collect())
    }

    fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        // The only error is that the subscriber has missed events.
        BroadcastStream::new(self.inner.events.subscribe())
            .map(|event| {
                event.unwrap_or(RuntimeEvent { pod_uid: String::new(), kind: RuntimeEventKind::Lagged })
            })
            .boxed()
    }

    fn images(&self) -> Arc<dyn ImageService> {
        Arc::new(EmbeddedImageService(self.inner.clone()))
    }

    fn streams(&self) -> Option<&dyn RuntimeStreams> {
        Some(self)
    }

    fn resize(&self) -> Option<&dyn RuntimeResize> {
        Some(self)
    }

    fn metrics(&self) -> Option<&dyn RuntimeMetrics> {
        Some(self)
    }

    async fn capabilities(&self, _handler: &str) -> Result<RuntimeCapabilities> {
        Ok(RuntimeCapabilities {
            users: true,
            restrictions: true,
            resource_limits: true,
            seccomp: true,
            apparmor: self.inner.apparmor,
            user_namespaces: kernel::has_user_namespaces() && !user_namespace::is_nested(),
            strict_groups: true,
            recursive_read_only: true,
            image_volumes: true,
            cdi_devices: true,
            cpusets: self.inner.hierarchies.enforces("cpuset"),
            hugepage_limits: true,
            handlers: Some(super::handler::HANDLERS.map(str::to_owned).to_vec()),
            cgroups: Some(CgroupDriver::Cgroupfs),
            ..RuntimeCapabilities::default()
        })
    }

    async fn set_pod_cidrs(&self, cidrs: &[ipnet::IpNet]) -> Result<()> {
        self.inner.config.network.configure(cidrs).await
    }
}

#[async_trait]
impl RuntimeResize for EmbeddedRuntime {
    async fn update_container(&self, id: &ContainerId, resources: &Resources) -> Result<()> {
        self.resize_container(id, resources).await
    }

    async fn update_sandbox(&self, id: &SandboxId, resources: &Resources) -> Result<()> {
        self.resize_sandbox(&id.0, resources).await
    }

    async fn container_resources(&self, id: &ContainerId) -> Result<Option<Resources>> {
        Ok(Some(self.inner.container(&id.0)?.config.linux.resources))
    }
}

/// An `ImageService` over the image store that keeps the layers used by containers when images are removed.
struct EmbeddedImageService(Arc<EmbeddedRuntimeInner>);

#[async_trait]
impl ImageService for EmbeddedImageService {
    async fn list(&self) -> Result<Vec<ImageStatus>> {
        self.0.images.list().await
    }

    async fn status(&self, image: &str) -> Result<Option<ImageStatus>> {
        self.0.images.status(image).await
    }

    async fn pull(&self, image: &str, auth: Option<&RegistryAuth>) -> Result<ImageRef> {
        self.0.images.pull(image, auth).await
    }

    async fn remove(&self, image: &str) -> Result<()> {
        self.0.images.remove(image).await?;
        self.prune().await
    }

    async fn prune(&self) -> Result<()> {
        let in_use = {
            let state = self.0.state.lock();
            let layers = state.containers.values().flat_map(ContainerRecord::layers);
            layers.map(|layer| ImageStore::layer_name(layer)).collect()
        };
        self.0.images.collect_garbage(in_use).await
    }

    async fn usage(&self) -> Result<ImageUsage> {
        self.0.images.usage().await
    }
}
