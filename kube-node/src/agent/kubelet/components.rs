//! Builds the kubelet's components from the state that they share.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::Kubelet;
use crate::{
    agent::{
        eviction::{EvictionManager, EvictionRequest, HostStatsProvider},
        graceful_shutdown::{ShutdownManager, ShutdownRequest},
        images::{ImageGcManager, ImageReclaimer},
    },
    config::{Config, PodFilesMode},
    container::{image::ImagePullManager, ownership::PodOwnershipRecords},
    node::{MachineInfo, NodeStatusUpdater},
    pod::{packed::CompressionDictionary, pressure::NodePressure, status::PodStatusContext},
    resources::{
        cgroups,
        container_manager::{ContainerManager, memory_enforcement},
        devices::DeviceManager,
    },
    state::{
        events::KubeletEventRecorder, objects::ReferencedObjectManager, pod_data::PodDataLimiter,
        termination_stages::PodTerminationTracker,
    },
    storage::volumes::{LocalVolumeTracker, LocalVolumes, VolumeManager},
    worker::PodWorkerContext,
};

/// The state that both the Node's status and the pods depend on. It exists before the runtime responds.
pub(super) struct NodeState {
    pub(super) machine: MachineInfo,
    pub(super) events: KubeletEventRecorder,
    pub(super) local_volumes: LocalVolumeTracker,
    pub(super) devices: Arc<DeviceManager>,
    /// Written by the eviction manager.
    pressures: watch::Sender<NodePressure>,
    /// Written by the shutdown manager.
    shutting_down: watch::Sender<bool>,
}

impl Kubelet {
    pub(super) async fn open_node_state(&self, events: KubeletEventRecorder) -> NodeState {
        let machine = self.read_machine().await;
        let local_volumes = LocalVolumeTracker::open(&self.config).await;
        NodeState {
            machine,
            events,
            local_volumes,
            devices: Arc::new(DeviceManager::open(&self.config.root_dir)),
            pressures: watch::Sender::new(NodePressure::NONE),
            shutting_down: watch::Sender::new(false),
        }
    }

    pub(super) fn node_status_updater(&self, node: &NodeState) -> NodeStatusUpdater {
        NodeStatusUpdater {
            client: self.client.clone(),
            runtime: Arc::clone(&self.runtime),
            config: Arc::clone(&self.config),
            machine: node.machine.clone(),
            clock: self.clock,
            events: node.events.clone(),
            pressures: node.pressures.subscribe(),
            local_volumes: node.local_volumes.clone(),
            devices: Arc::clone(&node.devices),
            shutting_down: node.shutting_down.subscribe(),
            attached: self.attached.clone(),
            ready: self.ready.clone(),
            emulated_minor: self.emulated_minor.clone(),
            reconnected: self.reconnected.clone(),
        }
    }

    pub(super) async fn worker_context(
        &self,
        node: &NodeState,
        runtime_name: String,
        ownership: PodOwnershipRecords,
        shutdown: &CancellationToken,
    ) -> PodWorkerContext {
        let objects =
            ReferencedObjectManager::new(self.client.clone(), &self.config.node_name, shutdown.clone());
        let container_manager = self.container_manager(node);
        let limiter = PodDataLimiter::new(&self.config);
        let volumes = self.volume_manager(node, objects.clone(), limiter.clone());
        let pulls = ImagePullManager::open(&self.config, &runtime_name).await;

        PodWorkerContext {
            tracer: self.tracer.clone(),
            client: self.client.clone(),
            runtime: Arc::clone(&self.runtime),
            clock: self.clock,
            volumes,
            local_volumes: node.local_volumes.clone(),
            events: node.events.clone(),
            objects,
            limiter,
            pulls,
            status_context: PodStatusContext { node_ips: self.config.node_ips.clone(), runtime_name },
            random: Mutex::new(fastrand::Rng::with_seed(self.config.seed)),
            pressures: node.pressures.subscribe(),
            devices: Arc::clone(&node.devices),
            node_ready: self.ready.subscribe(),
            shutting_down: node.shutting_down.subscribe(),
            emulated_minor: self.emulated_minor.subscribe(),
            stages: container_manager.stages.clone(),
            pod_registry: self.pod_registry.clone(),
            metrics: self.metrics.clone(),
            dictionary: CompressionDictionary::default(),
            claims: Arc::clone(&self.claims),
            container_manager,
            ownership,
            config: Arc::clone(&self.config),
        }
    }

    pub(super) fn image_gc_manager(&self, context: &PodWorkerContext) -> ImageGcManager {
        ImageGcManager {
            runtime: Arc::clone(&self.runtime),
            clock: self.clock,
            config: Arc::clone(&self.config),
            events: context.events.clone(),
            pulls: context.pulls.clone(),
            records: BTreeMap::new(),
            volumes: context.local_volumes.clone(),
        }
    }

    pub(super) fn eviction_manager(
        &self,
        node: &NodeState,
        context: &PodWorkerContext,
        images: ImageReclaimer,
        requests: mpsc::Sender<EvictionRequest>,
    ) -> EvictionManager {
        EvictionManager {
            stats: Box::new(HostStatsProvider::new(context, self.table.clone())),
            runtime: Arc::clone(&self.runtime),
            stages: context.stages.clone(),
            metrics: self.metrics.clone(),
            config: Arc::clone(&self.config),
            clock: self.clock,
            events: context.events.clone(),
            table: self.table.clone(),
            images,
            volumes: context.local_volumes.clone(),
            trash: self.local.as_ref().map(LocalVolumes::trash),
            ownership: context.ownership.clone(),
            requests,
            pressures: node.pressures.clone(),
        }
    }

    pub(super) fn shutdown_manager(
        &self,
        node: &NodeState,
        context: &PodWorkerContext,
        requests: mpsc::Sender<ShutdownRequest>,
    ) -> ShutdownManager {
        ShutdownManager {
            source: self.shutdown_source.clone(),
            config: Arc::clone(&self.config),
            clock: self.clock,
            events: context.events.clone(),
            table: self.table.clone(),
            stages: context.stages.clone(),
            requests,
            shutting_down: node.shutting_down.clone(),
        }
    }

    async fn read_machine(&self) -> MachineInfo {
        let config = Arc::clone(&self.config);
        let mut machine = tokio::task::spawn_blocking(move || read_host(&config)).await.unwrap_or_default();
        machine.memory_enforcement = memory_enforcement(&self.config, &*self.runtime).await;
        if let Some(cpu_millis) = self.resource_manager.cpu_capacity() {
            machine.capacity.cpu_millis = cpu_millis;
        }
        machine
    }

    fn container_manager(&self, node: &NodeState) -> ContainerManager {
        ContainerManager {
            runtime: Arc::clone(&self.runtime),
            config: Arc::clone(&self.config),
            events: node.events.clone(),
            metrics: self.metrics.clone(),
            stages: PodTerminationTracker::default(),
            devices: Arc::clone(&node.devices),
            resource_manager: Arc::clone(&self.resource_manager),
            capacity: self.config.capacity.unwrap_or(node.machine.capacity),
            memory_enforcement: node.machine.memory_enforcement,
            pids_ceiling: Default::default(),
            pid_headrooms: Default::default(),
            cgroup_lock: Default::default(),
        }
    }

    fn volume_manager(
        &self,
        node: &NodeState,
        objects: ReferencedObjectManager,
        limiter: PodDataLimiter,
    ) -> VolumeManager {
        VolumeManager::new(
            self.client.clone(),
            Arc::clone(&self.config),
            self.clock,
            objects,
            self.plugins.clone(),
        )
        .with_attached_volumes(self.attached.clone())
        .with_local_volumes(self.local.clone())
        .with_tracker(node.local_volumes.clone())
        .with_events(node.events.clone())
        .with_limiter(limiter)
        .with_metrics(self.metrics.volumes())
    }
}

/// Reads the host's capacity and identity. Does blocking I/O.
fn read_host(config: &Config) -> MachineInfo {
    let mut machine = MachineInfo::read(&config.root_dir);

    // A cgroup above the pods may allow them less memory than the host has.
    if config.files == PodFilesMode::Write
        && let Some(ceiling) = cgroups::memory_ceiling(config)
    {
        let ceiling = i64::try_from(ceiling).unwrap_or(i64::MAX);
        machine.capacity.memory_bytes = machine.capacity.memory_bytes.min(ceiling);
    }
    machine
}
