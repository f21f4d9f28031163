//! The kubelet's top-level type and main loop.

use futures::future::BoxFuture;
use std::{collections::BTreeMap, sync::Arc};

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube_api_trace::{Process, Tracer};
use kube_ctrl_informer::{Event, Source, seed_for};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::{
    PodTable,
    dispatch::PodDispatcher,
    eviction::{self, EvictionManager},
    graceful_shutdown::ShutdownManager,
    images::{ImageGcManager, ImageReclaimer},
    logs,
    manifest::{self, DesiredStaticPods, StaticPodSource},
    mirrors::MirrorPodManager,
    sockets,
};
use crate::{
    Clock, Result, cgroups,
    claims::DraManager,
    config::{Config, PodFilesMode},
    devices::DeviceManager,
    events::KubeletEventRecorder,
    image::ImagePullManager,
    metrics::KubeletMetrics,
    node::{MachineInfo, NodeStatusUpdater, cloud::NodeIpSource},
    objects::ReferencedObjectManager,
    ownership::PodOwnershipRecords,
    packed::CompressionDictionary,
    plugins::{PluginHandler, PluginWatcher},
    pod::status::PodStatusContext,
    podresources,
    podsapi::{self, PodRegistry, ProtobufEncoder},
    resource_managers::{self, ResourceManager},
    seam::{Runtime, ShutdownSource, StoragePlugin},
    server::{AllowedClients, KubeletServer},
    volumes::{AttachedVolumes, LocalVolumes, StoragePlugins, VolumeManager},
    worker::{PodTerminationTracker, PodWorkerContext},
};

/// Runs futures concurrently to completion. Only the woken future is polled, whereas `join!` would poll all
/// of them for every pod event.
macro_rules! together {
    ($($part:expr),+) => { FuturesUnordered::from_iter([$($part.map(drop).boxed()),+]).count().await };
}

/// A kubelet, which runs the pods that are bound to one node.
///
/// The kubelet registers the Node, maintains its status and Lease, and runs one worker per pod. Dropping it
/// or shutting it down leaves containers running, and the next kubelet on the same runtime adopts them.
///
/// # Example
/// A simulated node with a static pod:
///
/// ```
/// use std::sync::Arc;
/// use kube_node::seam::Runtime;
/// use kube_node::{Clock, Config, Kubelet, PodFilesMode, runtime::fake::FakeRuntime};
/// # use futures::StreamExt;
/// # use tokio_util::sync::CancellationToken;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let store = std::sync::Arc::new(kube_store::MemoryStore::new());
/// # let server = kube_api::ApiServer::builder(store).build().await?;
/// # let client = kube::Client::new(server.as_user(kube_api::User::admin()), "default");
/// let clock = Clock::system();
/// let runtime = Arc::new(FakeRuntime::new(clock, vec!["10.1.0.0/24".parse()?]));
/// let config = Config { node_name: "n1".into(), files: PodFilesMode::Skip, ..Config::default() };
/// let pod = serde_json::from_str(
///     r#"{"metadata": {"name": "web"}, "spec": {"containers": [{"name": "web", "image": "nginx"}]}}"#,
/// )?;
/// let kubelet = Kubelet::new(client, runtime.clone(), Vec::new(), clock, config)?.with_static_pods([pod])?;
///
/// let mut events = runtime.events();
/// tokio::spawn(kubelet.run(CancellationToken::new()));
/// tokio::time::timeout(std::time::Duration::from_secs(60), events.next()).await?;
/// assert_eq!(runtime.sandboxes(&Default::default()).await?[0].pod.name, "web-n1");
/// # Ok(())
/// # }
/// ```
///
/// # Node isolation
/// ConfigMap, Secret, projected and downward API volumes are always read-only in containers, regardless of
/// the mount's settings. In volumes that containers can write to, the kubelet trusts no file name, symlink or
/// file type. [`Config::root_dir`] is inaccessible to other users of the host.
///
/// # What the kubelet removes
/// The kubelet removes only what it created, and records its pods in `owners/` under [`Config::root_dir`]. It
/// leaves alone another kubelet's directories, logs and sockets, and its sandboxes in a
/// [shared](crate::seam::Isolation::shared) runtime.
///
/// # Static pods
/// Manifests in [`Config::static_pod_path`] and pods from [`Kubelet::with_static_pods`] run with or without an
/// API server, where each appears as a mirror pod. Changing a manifest replaces its pods, and removing it
/// terminates them. An invalid manifest leaves its pods unchanged and is reported as a node event. Deleting a
/// mirror pod does not stop the static pod. A restarted kubelet keeps a mirror pod's readiness until a probe
/// reports otherwise.
///
/// # Releasing a pod's resources
/// A pod's host ports, devices, CPU and memory are released when its containers have exited, even if the pod
/// was force-deleted from the API server earlier. The next pod waits for them, and an event reports the wait.
/// If a pod's worker panics, it is restarted with backoff, without affecting the containers.
///
/// # When pod status is reported
/// Status changes are reported immediately, with one exception: while a pod is starting, or stopping after
/// its deletion, updates are held back for half a second unless an error occurs. A pod that starts quickly
/// therefore never appears as `ContainerCreating`, and costs one write instead of two.
///
/// The Node status is checked every [`Config::status_check`], and restored if another client has changed it.
///
/// # Graceful node shutdown
/// A node shutdown kills the pods, unless [`Config::shutdown_grace`] gives them a grace period and the
/// kubelet has a shutdown source ([`Kubelet::with_shutdown_source`]): either the application's own trigger
/// ([`ShutdownSwitch`](crate::ShutdownSwitch)) or systemd-logind. The shutdown is then delayed until the API
/// server has the pods' final status. Static pods run again after the reboot.
#[doc(alias = "kubelet")]
pub struct Kubelet {
    client: Client,
    runtime: Arc<dyn Runtime>,
    plugins: StoragePlugins,
    local: Option<LocalVolumes>,
    config: Arc<Config>,
    clock: Clock,
    pub(super) table: PodTable,
    ready: watch::Sender<bool>,
    reconnected: watch::Sender<()>,
    attached: AttachedVolumes,
    ip_source: NodeIpSource,
    /// The static pods supplied by the embedding application.
    static_pods: Vec<Arc<Pod>>,
    /// The source of node shutdown notifications.
    shutdown_source: Option<Arc<dyn ShutdownSource>>,
    /// The pods for the Pods API, if it is served.
    pod_registry: Option<Arc<PodRegistry>>,
    emulated_minor: watch::Sender<Option<u32>>,
    claims: Arc<DraManager>,
    resource_manager: Arc<ResourceManager>,
    metrics: KubeletMetrics,
    pub(super) tracer: Tracer,
}

/// State shared between the kubelet's components.
struct KubeletSharedState {
    pressures: watch::Receiver<[bool; 3]>,
    devices: Arc<DeviceManager>,
    closing: watch::Receiver<bool>,
    ledger: PodOwnershipRecords,
}

impl std::fmt::Debug for Kubelet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Kubelet").field("config", &self.config).finish_non_exhaustive()
    }
}

fn new_tracer(config: &Config, clock: Clock) -> Result<Tracer> {
    let Some(tracing) = &config.tracing else { return Ok(Tracer::default()) };
    let mut process = Process::new("kubelet", clock);
    process.attributes.push(("host.name", config.node_name.clone()));
    Tracer::new(tracing, process).map_err(|error| crate::Error::Invalid(format!("tracing.{error}")))
}

impl Kubelet {
    /// Creates a kubelet without starting it. Fails with `Invalid` if the configuration is invalid or does not
    /// suit the host, or if the DRA claim checkpoint of an earlier kubelet cannot be read.
    pub fn new(
        client: Client,
        runtime: Arc<dyn Runtime>,
        plugins: Vec<Arc<dyn StoragePlugin>>,
        clock: Clock,
        config: Config,
    ) -> Result<Self> {
        config.validate()?;
        cgroups::check_host(&config)?;
        let resource_manager = Arc::new(ResourceManager::open(&config)?);
        let root = (config.files == PodFilesMode::Write).then_some(config.root_dir.as_path());
        let claims = Arc::new(DraManager::open(client.clone(), root)?);
        let (ready, _) = watch::channel(false);
        Ok(Self {
            tracer: new_tracer(&config, clock)?,
            client,
            runtime,
            plugins: StoragePlugins::new(plugins),
            local: None,
            config: Arc::new(config),
            clock,
            table: PodTable::default(),
            ready,
            reconnected: watch::Sender::default(),
            attached: AttachedVolumes::default(),
            ip_source: NodeIpSource::Configured,
            static_pods: Vec::new(),
            shutdown_source: None,
            pod_registry: None,
            emulated_minor: watch::Sender::default(),
            claims,
            resource_manager,
            metrics: KubeletMetrics::default(),
        })
    }

    /// Adds static pods, which run independently of the API server and get mirror pods like those in
    /// [`Config::static_pod_path`]. They take precedence over a manifest's pod of the same name, and run
    /// until a later kubelet is started without them.
    ///
    /// Fails with `Invalid` if a pod fails static pod validation.
    pub fn with_static_pods(mut self, pods: impl IntoIterator<Item = Pod>) -> Result<Self> {
        for pod in pods {
            self.static_pods.push(Arc::new(manifest::embedded_static_pod(pod, &self.config.node_name)?));
        }
        Ok(self)
    }

    /// Enables graceful node shutdown with notifications from `source`. During a shutdown the node reports
    /// NotReady, rejects new pods, and terminates its pods in priority order within
    /// [`Config::shutdown_grace`]. `source` is not used if no grace period is configured.
    #[must_use]
    pub fn with_shutdown_source(self, source: Arc<dyn ShutdownSource>) -> Self {
        Self { shutdown_source: Some(source), ..self }
    }

    /// Marks [`Config::node_ips`] as detected rather than chosen by the operator. An external cloud provider then
    /// does not get them in the annotation `alpha.kubernetes.io/provided-node-ip`.
    #[must_use]
    pub fn with_detected_node_ips(self) -> Self {
        Self { ip_source: NodeIpSource::Detected, ..self }
    }

    /// Adds local volumes as a storage plugin. A provisioner can create and delete them through
    /// [`server`](Self::server), with `PUT` and `DELETE` on `/volumes/NAME`.
    #[must_use]
    pub fn with_local_volumes(self, volumes: LocalVolumes) -> Self {
        self.plugins.add(Arc::new(volumes.clone()));
        Self { local: Some(volumes), ..self }
    }

    /// Serves the gRPC Pods API, unless the node is simulated. The caller supplies the encoder, whose schemas
    /// belong to the API server.
    #[doc(hidden)]
    #[must_use]
    pub fn with_pods_api(self, encoder: ProtobufEncoder) -> Self {
        let is_real = self.config.files == PodFilesMode::Write;
        Self { pod_registry: is_real.then(|| Arc::new(PodRegistry::new(encoder))), ..self }
    }

    /// Returns a watch channel that reports whether the node is registered and Ready.
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Returns the kubelet's HTTP server for this node's pods, which serves the clients in `allowed`.
    pub fn server(&self, allowed: AllowedClients) -> KubeletServer {
        let server = KubeletServer::new(Arc::clone(&self.runtime), self.clock, allowed)
            .with_tracer(self.tracer.clone());
        let storage = (self.plugins.clone(), self.local.clone());
        server.with_kubelet(
            self.table.clone(),
            Arc::clone(&self.config),
            self.metrics.clone(),
            &self.client,
            storage,
        )
    }

    /// Runs the kubelet until `shutdown` is cancelled. Containers keep running afterwards.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        // An async function is compiled in the crate that polls it. Boxing the future here compiles it once,
        // in this crate.
        Box::pin(self.run_components(shutdown))
    }

    async fn run_components(self, shutdown: CancellationToken) {
        shutdown.run_until_cancelled(crate::volumes::keep_private(&self.config)).await;
        let client = self.client.clone();
        let node = self.config.node_name.clone();
        let (events, write_events) = KubeletEventRecorder::new(client, self.clock, node, shutdown.clone());
        let machine = self.read_machine().await;
        let (pressures, pressures_rx) = watch::channel([false; 3]);
        let devices = Arc::new(DeviceManager::open(&self.config.root_dir));
        let (shutting_down_tx, closing) = watch::channel(false);
        let heartbeat = NodeStatusUpdater {
            client: self.client.clone(),
            runtime: Arc::clone(&self.runtime),
            config: Arc::clone(&self.config),
            ip_source: self.ip_source,
            machine: machine.clone(),
            clock: self.clock,
            events: events.clone(),
            pressures: pressures_rx.clone(),
            devices: Arc::clone(&devices),
            shutting_down: closing.clone(),
            attached: self.attached.clone(),
            ready: self.ready.clone(),
            emulated_minor: self.emulated_minor.clone(),
            reconnected: self.reconnected.clone(),
        };
        let pods = async {
            let Some(name) = shutdown.run_until_cancelled(self.wait_for_runtime()).await else { return };
            let (ledger, unclaimed) = PodOwnershipRecords::open(&self.config, &name).await;
            let shared = KubeletSharedState {
                pressures: pressures_rx,
                devices: Arc::clone(&devices),
                closing,
                ledger,
            };
            let context = Arc::new(self.worker_context(&machine, events, name, shared, &shutdown).await);
            let collector = self.image_gc_manager(&context);
            let table = self.table.clone();
            let mirrors = MirrorPodManager::default();
            let dispatcher = PodDispatcher::new(Arc::clone(&context), table, mirrors.clone(), unclaimed);
            let housekeeping = self.run_housekeeping(&context, mirrors, &machine, &shutdown);
            let (images, requests) = ImageReclaimer::new();
            let image_gc = shutdown.run_until_cancelled(collector.run(requests, &self.tracer));
            let (evictions_tx, evictions_rx) = mpsc::channel(eviction::QUEUE_CAPACITY);
            let node_shutdown = self.shutdown_manager(&context, evictions_tx.clone(), shutting_down_tx);
            let node_shutdown = shutdown.run_until_cancelled(node_shutdown.run());
            let evicting = self.eviction_manager(&context, images, evictions_tx, pressures);
            let evicting = shutdown.run_until_cancelled(evicting.run());
            let pods =
                self.run_pod_workers(dispatcher, evictions_rx, context.events.clone(), shutdown.clone());
            let serving = shutdown.run_until_cancelled(self.serve_plugins(&devices));
            together!(pods, housekeeping, image_gc, node_shutdown, evicting, serving);
        };
        together!(write_events, heartbeat.run(shutdown.clone()), pods);
        self.tracer.flush().await;
    }

    async fn read_machine(&self) -> MachineInfo {
        let root = self.config.root_dir.clone();
        let mut machine =
            tokio::task::spawn_blocking(move || MachineInfo::read(&root)).await.unwrap_or_default();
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
        let cgroup_sync =
            shutdown.run_until_cancelled(cgroups::run_reconciler(context, &self.table, machine.capacity));
        let unstaging = context.volumes.unstage_unused(self.config.relist, shutdown.clone());
        let node = &self.config.node_name;
        let mirroring = mirrors.run(&self.client, node, &context.events);
        let mirroring = shutdown.run_until_cancelled(mirroring);
        let rotating = logs::rotate(&*self.runtime, self.clock, &self.config);
        let rotating = futures::future::join(rotating, logs::keep_links(&*self.runtime, &self.config));
        let rotating = shutdown.run_until_cancelled(rotating);
        let pinning = shutdown.run_until_cancelled(resource_managers::run_reconciler(context, &self.table));
        together!(cgroup_sync, pinning, unstaging, mirroring, rotating);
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

    fn image_gc_manager(&self, context: &PodWorkerContext) -> ImageGcManager {
        ImageGcManager {
            runtime: Arc::clone(&self.runtime),
            clock: self.clock,
            config: Arc::clone(&self.config),
            events: context.events.clone(),
            pulls: context.pulls.clone(),
            records: BTreeMap::new(),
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
        let readings = eviction::HostStatsProvider::new(
            Arc::clone(&self.runtime),
            self.clock,
            Arc::clone(&config),
            table.clone(),
        );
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
            requests: evictions_tx,
            pressures,
        }
    }

    fn shutdown_manager(
        &self,
        context: &PodWorkerContext,
        evictions_tx: mpsc::Sender<eviction::EvictionRequest>,
        closing: watch::Sender<bool>,
    ) -> ShutdownManager {
        ShutdownManager {
            source: self.shutdown_source.clone(),
            config: Arc::clone(&self.config),
            clock: self.clock,
            events: context.events.clone(),
            table: self.table.clone(),
            stages: context.stages.clone(),
            requests: evictions_tx,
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
        KubeletSharedState { pressures, devices, closing, ledger }: KubeletSharedState,
        shutdown: &CancellationToken,
    ) -> PodWorkerContext {
        let objects =
            ReferencedObjectManager::new(self.client.clone(), &self.config.node_name, shutdown.clone());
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
            .with_events(events.clone())
            .with_metrics(self.metrics.volumes()),
            events,
            objects,
            pulls: ImagePullManager::open(&self.config, &name).await,
            facts: PodStatusContext { node_ips: self.config.node_ips.clone(), runtime_name: name },
            capacity: self.config.capacity.unwrap_or(machine.capacity),
            random: Mutex::new(fastrand::Rng::with_seed(self.config.seed)),
            pressures,
            devices,
            node_ready: self.ready.subscribe(),
            shutting_down: closing,
            emulated_minor: self.emulated_minor.subscribe(),
            stages: PodTerminationTracker::default(),
            pod_registry: self.pod_registry.clone(),
            metrics: self.metrics.clone(),
            model: CompressionDictionary::default(),
            claims: Arc::clone(&self.claims),
            resource_manager: Arc::clone(&self.resource_manager),
            ledger,
            cgroup_lock: Default::default(),
            config: Arc::clone(&self.config),
        }
    }

    /// Dispatches pod updates and runtime events to the pod workers until shutdown.
    async fn run_pod_workers(
        &self,
        mut dispatcher: PodDispatcher,
        evictions_rx: mpsc::Receiver<eviction::EvictionRequest>,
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
        let serving = async {
            together!(self.sync_loop(&mut dispatcher, manifests, evictions_rx), source.watch(statics))
        };
        shutdown.run_until_cancelled(serving).await;
        dispatcher.shutdown().await;
    }

    /// The kubelet's main event loop, like upstream's `syncLoop`. Never returns.
    async fn sync_loop(
        &self,
        dispatcher: &mut PodDispatcher,
        mut manifests: watch::Receiver<DesiredStaticPods>,
        mut evictions_rx: mpsc::Receiver<eviction::EvictionRequest>,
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
                Some((uid, ending)) = evictions_rx.recv() => dispatcher.terminate_pod(&uid, ending),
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
