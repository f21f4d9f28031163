//! Builds the kubelet's components, and runs them and the main loop.

use std::{collections::BTreeMap, sync::Arc};

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use k8s_openapi::api::core::v1::Pod;
use kube_ctrl_informer::{Event, Source, seed_for};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::Kubelet;
use crate::{
    agent::{
        dispatch::PodDispatcher,
        eviction::{self, EvictionManager},
        graceful_shutdown::{ShutdownManager, ShutdownRequest},
        images::{ImageGcManager, ImageReclaimer},
        logs,
        manifest::{DesiredStaticPods, StaticPodSource},
        mirrors::MirrorPodManager,
        sockets,
    },
    api::{podresources, podsapi},
    config::PodFilesMode,
    container::{image::ImagePullManager, ownership::PodOwnershipRecords},
    host::{
        blocking::keep_threads_alive,
        plugins::{PluginHandler, PluginWatcher},
    },
    node::{MachineInfo, NodeStatusUpdater},
    pod::{packed::CompressionDictionary, status::PodStatusContext},
    resources::{
        cgroups,
        container_manager::{ContainerManager, memory_enforcement, run_cgroup_reconciler},
        devices::DeviceManager,
    },
    state::{
        events::KubeletEventRecorder, objects::ReferencedObjectManager, pod_data::PodDataLimiter,
        termination_stages::PodTerminationTracker,
    },
    storage::volumes::{LocalVolumeTracker, VolumeManager},
    worker::PodWorkerContext,
};

/// Runs futures concurrently to completion. Only the woken future is polled, whereas `join!` would poll all
/// of them for every pod event.
macro_rules! together {
    ($($part:expr),+) => { FuturesUnordered::from_iter([$($part.map(drop).boxed()),+]).count().await };
}

/// State shared between the kubelet's components.
struct KubeletSharedState {
    pressures: watch::Receiver<[bool; 3]>,
    devices: Arc<DeviceManager>,
    closing: watch::Receiver<bool>,
    ownership: PodOwnershipRecords,
    local_volumes: LocalVolumeTracker,
}

/// The queues in which other components ask the main loop to stop pods.
struct TerminationRequests {
    evictions: mpsc::Receiver<eviction::EvictionRequest>,
    shutdowns: mpsc::Receiver<ShutdownRequest>,
}

impl Kubelet {
    pub(super) async fn run_components(self, shutdown: CancellationToken) {
        shutdown.run_until_cancelled(crate::storage::volumes::keep_private(&self.config)).await;
        let client = self.client.clone();
        let node = self.config.node_name.clone();
        let (events, write_events) = KubeletEventRecorder::new(client, self.clock, node, shutdown.clone());
        let machine = self.read_machine().await;
        let (pressures, pressures_rx) = watch::channel([false; 3]);
        let local_volumes = LocalVolumeTracker::open(&self.config).await;
        let devices = Arc::new(DeviceManager::open(&self.config.root_dir));
        let (shutting_down_tx, closing) = watch::channel(false);
        let heartbeat = NodeStatusUpdater {
            client: self.client.clone(),
            runtime: Arc::clone(&self.runtime),
            config: Arc::clone(&self.config),
            machine: machine.clone(),
            clock: self.clock,
            events: events.clone(),
            pressures: pressures_rx.clone(),
            local_volumes: local_volumes.clone(),
            devices: Arc::clone(&devices),
            shutting_down: closing.clone(),
            attached: self.attached.clone(),
            ready: self.ready.clone(),
            emulated_minor: self.emulated_minor.clone(),
            reconnected: self.reconnected.clone(),
        };
        let pods = async {
            let Some(name) = shutdown.run_until_cancelled(self.wait_for_runtime()).await else { return };
            let (ownership, unclaimed) = PodOwnershipRecords::open(&self.config, &name).await;
            let shared = KubeletSharedState {
                pressures: pressures_rx,
                devices: Arc::clone(&devices),
                closing,
                ownership,
                local_volumes,
            };
            let context = Arc::new(self.worker_context(&machine, events, name, shared, &shutdown).await);
            let collector = self.image_gc_manager(&context);
            let table = self.table.clone();
            let mirrors = MirrorPodManager::default();
            let dispatcher = PodDispatcher::new(Arc::clone(&context), table, mirrors.clone(), unclaimed);
            let housekeeping = self.run_housekeeping(&context, mirrors, &machine, &shutdown);
            let (images, reclaims) = ImageReclaimer::new();
            let image_gc = shutdown.run_until_cancelled(collector.run(reclaims, &self.tracer));
            let (evictions_tx, evictions_rx) = mpsc::channel(eviction::QUEUE_CAPACITY);
            let (shutdowns_tx, shutdowns_rx) = mpsc::channel(eviction::QUEUE_CAPACITY);
            let node_shutdown = self.shutdown_manager(&context, shutdowns_tx, shutting_down_tx);
            let requests = TerminationRequests { evictions: evictions_rx, shutdowns: shutdowns_rx };
            let node_shutdown = shutdown.run_until_cancelled(node_shutdown.run());
            let evicting = self.eviction_manager(&context, images, evictions_tx, pressures);
            let evicting = shutdown.run_until_cancelled(evicting.run());
            let pods = self.run_pod_workers(dispatcher, requests, context.events.clone(), shutdown.clone());
            let serving = shutdown.run_until_cancelled(self.serve_plugins(&devices));
            together!(pods, housekeeping, image_gc, node_shutdown, evicting, serving);
        };
        together!(write_events, heartbeat.run(shutdown.clone()), pods);
        self.tracer.flush().await;
    }

    async fn read_machine(&self) -> MachineInfo {
        let config = Arc::clone(&self.config);
        let read = move || {
            let mut machine = MachineInfo::read(&config.root_dir);
            if config.files == PodFilesMode::Write
                && let Some(ceiling) = cgroups::memory_ceiling(&config)
            {
                let memory = &mut machine.capacity.memory_bytes;
                *memory = i64::try_from(ceiling).unwrap_or(i64::MAX).min(*memory);
            }
            machine
        };
        let mut machine = tokio::task::spawn_blocking(read).await.unwrap_or_default();
        machine.memory_enforcement = memory_enforcement(&self.config, &*self.runtime).await;
        machine.capacity.cpu_millis =
            self.resource_manager.cpu_capacity().unwrap_or(machine.capacity.cpu_millis);
        machine
    }

    /// Runs the background loops that reconcile QoS cgroups, cpusets, staged volumes, mirror pods and container logs.
    async fn run_housekeeping(
        &self,
        context: &Arc<PodWorkerContext>,
        mirrors: MirrorPodManager,
        machine: &MachineInfo,
        shutdown: &CancellationToken,
    ) {
        let manager = &context.container_manager;
        let cgroup_sync =
            shutdown.run_until_cancelled(run_cgroup_reconciler(manager, &self.table, machine.capacity));
        let unstaging = context.volumes.unstage_unused(self.config.relist, shutdown.clone());
        let node = &self.config.node_name;
        let mirroring = mirrors.run(&self.client, node, &context.events);
        let mirroring = shutdown.run_until_cancelled(mirroring);
        let rotating = logs::rotate(&*self.runtime, self.clock, &self.config);
        let rotating = futures::future::join(rotating, logs::keep_links(&*self.runtime, &self.config));
        let rotating = shutdown.run_until_cancelled(rotating);
        let pinning = shutdown.run_until_cancelled(manager.run_cpuset_reconciler(&self.table));
        let threads = async {
            if self.config.files == PodFilesMode::Write {
                shutdown.run_until_cancelled(keep_threads_alive()).await;
            }
        };
        together!(cgroup_sync, pinning, unstaging, mirroring, rotating, threads);
    }

    /// Serves plugin registration for device plugins, DRA drivers and CSI drivers, and the PodResources and
    /// Pods APIs. Disabled on a simulated node. Never returns.
    async fn serve_plugins(&self, devices: &Arc<DeviceManager>) {
        if self.config.files == PodFilesMode::Skip || sockets::are_in_use(&self.config.root_dir).await {
            std::future::pending::<()>().await;
        }
        let root = &self.config.root_dir;
        let plugins: Arc<dyn PluginHandler> = Arc::new(Arc::clone(devices));
        let (csi, csi_node) =
            self.plugins.registration_handler(self.client.clone(), &self.config.node_name, root.clone());
        let registry = PluginWatcher::new(
            root,
            [("DevicePlugin", plugins), ("DRAPlugin", self.claims.plugin_handler()), ("CSIPlugin", csi)],
        );
        let pods = self.table.clone();
        let claims = Arc::clone(&self.claims);
        let resources = podresources::PodResourcesProviders {
            pods,
            devices: Arc::clone(devices),
            claims,
            resource_manager: Arc::clone(&self.resource_manager),
        };
        let pods_api =
            self.pod_registry.clone().map(|pods| podsapi::serve(root, pods, self.emulated_minor.subscribe()));
        tokio::join!(
            futures::future::OptionFuture::from(pods_api),
            devices.serve(),
            registry.run(),
            csi_node,
            self.claims.run_slice_cleanup(&self.config.node_name),
            podresources::serve(root, resources),
        );
    }

    fn container_manager(
        &self,
        machine: &MachineInfo,
        events: &KubeletEventRecorder,
        devices: &Arc<DeviceManager>,
    ) -> ContainerManager {
        ContainerManager {
            runtime: Arc::clone(&self.runtime),
            config: Arc::clone(&self.config),
            events: events.clone(),
            metrics: self.metrics.clone(),
            stages: PodTerminationTracker::default(),
            devices: Arc::clone(devices),
            resource_manager: Arc::clone(&self.resource_manager),
            capacity: self.config.capacity.unwrap_or(machine.capacity),
            memory_enforcement: machine.memory_enforcement,
            pids_ceiling: Default::default(),
            pid_headrooms: Default::default(),
            cgroup_lock: Default::default(),
        }
    }

    fn image_gc_manager(&self, context: &PodWorkerContext) -> ImageGcManager {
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

    fn eviction_manager(
        &self,
        context: &PodWorkerContext,
        images: ImageReclaimer,
        evictions_tx: mpsc::Sender<eviction::EvictionRequest>,
        pressures: watch::Sender<[bool; 3]>,
    ) -> EvictionManager {
        let config = Arc::clone(&self.config);
        let table = self.table.clone();
        let readings = eviction::HostStatsProvider::new(context, table.clone());
        let events = context.events.clone();
        EvictionManager {
            readings: Box::new(readings),
            runtime: Arc::clone(&self.runtime),
            stages: context.stages.clone(),
            metrics: self.metrics.clone(),
            config,
            clock: self.clock,
            events,
            table,
            images,
            volumes: context.local_volumes.clone(),
            ownership: context.ownership.clone(),
            requests: evictions_tx,
            pressures,
        }
    }

    fn shutdown_manager(
        &self,
        context: &PodWorkerContext,
        requests: mpsc::Sender<ShutdownRequest>,
        closing: watch::Sender<bool>,
    ) -> ShutdownManager {
        ShutdownManager {
            source: self.shutdown_source.clone(),
            config: Arc::clone(&self.config),
            clock: self.clock,
            events: context.events.clone(),
            table: self.table.clone(),
            stages: context.stages.clone(),
            requests,
            shutting_down: closing,
        }
    }

    /// Waits for the runtime to respond and returns its name. Until then the node is NotReady and runs no pods.
    async fn wait_for_runtime(&self) -> String {
        loop {
            match self.runtime.info().await {
                Ok(info) => return info.name,
                Err(error) => tracing::debug!(%error, "waiting for the container runtime"),
            }
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    }

    async fn worker_context(
        &self,
        machine: &MachineInfo,
        events: KubeletEventRecorder,
        name: String,
        KubeletSharedState { pressures, devices, closing, ownership, local_volumes }: KubeletSharedState,
        shutdown: &CancellationToken,
    ) -> PodWorkerContext {
        let objects =
            ReferencedObjectManager::new(self.client.clone(), &self.config.node_name, shutdown.clone());
        let container_manager = self.container_manager(machine, &events, &devices);
        let limiter = PodDataLimiter::new(&self.config);

        PodWorkerContext {
            tracer: self.tracer.clone(),
            client: self.client.clone(),
            runtime: Arc::clone(&self.runtime),
            clock: self.clock,
            volumes: VolumeManager::new(
                self.client.clone(),
                Arc::clone(&self.config),
                self.clock,
                objects.clone(),
                self.plugins.clone(),
            )
            .with_attached_volumes(self.attached.clone())
            .with_local_volumes(self.local.clone())
            .with_tracker(local_volumes.clone())
            .with_events(events.clone())
            .with_limiter(limiter.clone())
            .with_metrics(self.metrics.volumes()),
            local_volumes,
            events,
            objects,
            limiter,
            pulls: ImagePullManager::open(&self.config, &name).await,
            status_context: PodStatusContext { node_ips: self.config.node_ips.clone(), runtime_name: name },
            random: Mutex::new(fastrand::Rng::with_seed(self.config.seed)),
            pressures,
            devices,
            node_ready: self.ready.subscribe(),
            shutting_down: closing,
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

    /// Dispatches pod updates and runtime events to the pod workers until shutdown.
    async fn run_pod_workers(
        &self,
        mut dispatcher: PodDispatcher,
        requests: TerminationRequests,
        events: KubeletEventRecorder,
        shutdown: CancellationToken,
    ) {
        let config = Arc::clone(&self.config);
        let clock = self.clock;
        let given = self.static_pods.clone();
        let mut source =
            StaticPodSource { config, clock, events, embedded: given, cache: Default::default() };
        let (statics, mut manifests) = watch::channel(source.load().await);
        // Start static pods before contacting the API server: one of them may be the API server, and a mirror
        // pod without its static pod would be deleted.
        let first = manifests.borrow_and_update().clone();
        shutdown.run_until_cancelled(dispatcher.update_static_pods(first)).await;
        let serving =
            async { together!(self.sync_loop(&mut dispatcher, manifests, requests), source.watch(statics)) };
        shutdown.run_until_cancelled(serving).await;
        dispatcher.shutdown().await;
    }

    /// The kubelet's main event loop, like upstream's `syncLoop`. Never returns.
    async fn sync_loop(
        &self,
        dispatcher: &mut PodDispatcher,
        mut manifests: watch::Receiver<DesiredStaticPods>,
        mut requests: TerminationRequests,
    ) {
        let source = Source::all::<Pod>(self.client.clone(), seed_for(&self.config.node_name));
        let source = source.fields(format!("spec.nodeName={}", self.config.node_name));
        let watch_pods = || source.clone().events_from_text(crate::pod::read::decode_pod);
        let mut pods = watch_pods();
        let mut reconnected = self.reconnected.subscribe();
        let mut devices = dispatcher.device_changes();
        let mut claims = self.claims.health_changes();
        let mut runtime_events = self.runtime.events();
        let mut stages = dispatcher.stage_changes();
        let mut cleanup_ticks = tokio::time::interval(self.config.relist);
        cleanup_ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // Orphans are pods missing from a complete list, so orphan cleanup waits for the first list.
        let mut listed = false;
        loop {
            tokio::select! {
                // The order is fixed so that runs with one seed repeat.
                biased;
                Some(event) = pods.next() => match event {
                    Event::Begun => dispatcher.begin_list(),
                    Event::Applied(pod) => dispatcher.apply(pod),
                    Event::Unreadable(pod) => dispatcher.handle_unreadable(&pod),
                    Event::Deleted(metadata) => dispatcher.delete(&Pod { metadata: *metadata, ..Pod::default() }),
                    Event::Listed(_) => {
                        dispatcher.end_list();
                        listed = true;
                        cleanup_ticks.reset_immediately();
                    }
                    _ => {}
                },
                // Restart the pod watch after reconnecting to the API server: the pods may have been marked
                // not ready, and a dead watch would go unnoticed for minutes.
                Ok(()) = reconnected.changed() => pods = watch_pods(),
                Ok(()) = devices.changed() => dispatcher.wake_all(),
                Ok(()) = claims.changed() => dispatcher.wake_all(),
                Ok(()) = manifests.changed() => {
                    let desired = manifests.borrow_and_update().clone();
                    dispatcher.update_static_pods(desired).await;
                }
                Some((uid, ending)) = requests.evictions.recv() => dispatcher.terminate_pod(&uid, ending),
                Some(request) = requests.shutdowns.recv() => dispatcher.handle_shutdown_request(request),
                Some(event) = runtime_events.next() => dispatcher.handle_runtime_event(&event),
                () = dispatcher.reap() => {}
                Ok(()) = stages.changed() => dispatcher.release_terminated(),
                _ = cleanup_ticks.tick(), if listed => {
                    if let Err(error) = dispatcher.clean_up_orphans().await {
                        tracing::warn!(%error, "orphaned pod cleanup failed");
                    }
                }
            }
        }
    }
}
