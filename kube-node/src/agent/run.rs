//! The kubelet itself.

use futures::future::BoxFuture;
use std::{collections::BTreeMap, sync::Arc};

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube_ctrl_informer::{Event, Source, seed_for};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::{
    PodTable,
    dispatch::Dispatcher,
    eviction::{self, Evictor},
    images::{Collector, Reclaim},
    logs,
    machine_end::MachineEnd,
    manifest::{self, Manifests, Statics},
    mirrors::Mirrors,
    sockets,
};
use crate::{
    Clock, Result, cgroups,
    claims::Claims,
    config::{Config, Files},
    devices::Devices,
    events::Recorder,
    image::Pulls,
    ledger::Ledger,
    metrics::Metrics,
    node::{Heartbeat, Machine, report_features},
    objects::Objects,
    packed::Model,
    plugins::{Handler, Registry},
    pod::status::NodeFacts,
    podresources,
    seam::{Runtime, ShutdownSource, StoragePlugin},
    server::{Allowed, KubeletServer},
    volumes::{Attached, LocalVolumes, Plugins, VolumeManager},
    worker::{Context, Stages},
};

/// Runs parts to their ends. Only the one that was woken is polled: `join!` would ask them all, for each of a pod's events.
macro_rules! together {
    ($($part:expr),+) => { FuturesUnordered::from_iter([$($part.map(drop).boxed()),+]).count().await };
}

/// Runs the pods that the API server gives to one node.
///
/// It registers the Node, keeps its status and Lease, and drives one worker per pod. Dropping or shutting it down leaves containers running; the next kubelet
/// over the same runtime adopts them.
#[doc(alias = "kubelet")]
pub struct Agent {
    client: Client,
    runtime: Arc<dyn Runtime>,
    plugins: Plugins,
    local: Option<LocalVolumes>,
    config: Arc<Config>,
    clock: Clock,
    pub(super) table: PodTable,
    ready: watch::Sender<bool>,
    returned: watch::Sender<()>,
    attached: Attached,
    /// Static pods of the program around this kubelet.
    given: Vec<Arc<Pod>>,
    /// The source of shutdown notifications.
    machine: Option<Arc<dyn ShutdownSource>>,
    claims: Arc<Claims>,
    metrics: Metrics,
}

/// What the parts of a kubelet tell each other.
struct Shared {
    pressures: watch::Receiver<[bool; 3]>,
    devices: Arc<Devices>,
    closing: watch::Receiver<bool>,
    ledger: Ledger,
}

impl std::fmt::Debug for Agent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Agent").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Agent {
    /// A kubelet that is not running yet. Fails with `Invalid` when the configuration cannot work, or when an earlier kubelet has left claims of devices that
    /// cannot be read.
    pub fn new(
        client: Client,
        runtime: Arc<dyn Runtime>,
        plugins: Vec<Arc<dyn StoragePlugin>>,
        clock: Clock,
        config: Config,
    ) -> Result<Self> {
        config.validate()?;
        let root = (config.files == Files::Write).then_some(config.root_dir.as_path());
        let claims = Arc::new(Claims::open(client.clone(), root)?);
        let (ready, _) = watch::channel(false);
        Ok(Self {
            client,
            runtime,
            plugins: Plugins::new(plugins),
            local: None,
            config: Arc::new(config),
            clock,
            table: PodTable::default(),
            ready,
            returned: watch::Sender::default(),
            attached: Attached::default(),
            given: Vec::new(),
            machine: None,
            claims,
            metrics: Metrics::default(),
        })
    }

    /// Runs these pods too, whatever the API server says, which shows them as it does those of [`Config::static_pod_path`]. They win over a
    /// file's pod of the same name, and run until another kubelet is told of others.
    ///
    /// Fails with `Invalid` for a pod that cannot run.
    pub fn with_static_pods(mut self, pods: impl IntoIterator<Item = Pod>) -> Result<Self> {
        for pod in pods {
            self.given.push(Arc::new(manifest::given(pod, &self.config.node_name)?));
        }
        Ok(self)
    }

    /// Hears from `source` when the node is shutting down. The node takes no more pods then and is not ready, and its pods end in order, within
    /// [`Config::shutdown_grace`]; without that nobody is asked.
    #[must_use]
    pub fn with_shutdown_source(self, source: Arc<dyn ShutdownSource>) -> Self {
        Self { machine: Some(source), ..self }
    }

    /// Adds these volumes as a storage plugin, and lets a provisioner create and delete them through [`server`](Self::server), with `PUT`
    /// and `DELETE` of `/volumes/NAME`.
    #[must_use]
    pub fn with_local_volumes(self, volumes: LocalVolumes) -> Self {
        self.plugins.add(Arc::new(volumes.clone()));
        Self { local: Some(volumes), ..self }
    }

    /// Whether the node is registered and reports Ready; follows changes.
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// The node's HTTP interface for those who are `allowed`, which knows its pods.
    pub fn server(&self, allowed: Allowed) -> KubeletServer {
        let server = KubeletServer::new(Arc::clone(&self.runtime), self.clock, allowed);
        let storage = (self.plugins.clone(), self.local.clone());
        server.with_agent(
            self.table.clone(),
            Arc::clone(&self.config),
            self.metrics.clone(),
            &self.client,
            storage,
        )
    }

    /// Runs until shutdown; containers stay.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        // An async function's code belongs to whoever polls it: boxed here, it is compiled in this crate, once.
        Box::pin(self.live(shutdown))
    }

    async fn live(self, shutdown: CancellationToken) {
        shutdown.run_until_cancelled(crate::volumes::keep_private(&self.config)).await;
        let (events, write_events) =
            Recorder::new(self.client.clone(), self.clock, self.config.node_name.clone(), shutdown.clone());
        let root = self.config.root_dir.clone();
        let machine = tokio::task::spawn_blocking(move || Machine::read(&root)).await.unwrap_or_default();
        let (pressures, pressed) = watch::channel([false; 3]);
        let devices = Arc::new(Devices::open(&self.config.root_dir));
        let (closes, closing) = watch::channel(false);
        let heartbeat = Heartbeat {
            client: self.client.clone(),
            runtime: Arc::clone(&self.runtime),
            config: Arc::clone(&self.config),
            machine: machine.clone(),
            clock: self.clock,
            events: events.clone(),
            pressures: pressed.clone(),
            devices: Arc::clone(&devices),
            closing: closing.clone(),
            attached: self.attached.clone(),
            ready: self.ready.clone(),
            returned: self.returned.clone(),
        };
        let pods = async {
            let Some(name) = shutdown.run_until_cancelled(self.runtime_name()).await else { return };
            let (ledger, unclaimed) = Ledger::open(&self.config, &name).await;
            let shared = Shared { pressures: pressed, devices: Arc::clone(&devices), closing, ledger };
            let context = Arc::new(self.context(&machine, events, name, shared, &shutdown).await);
            let collector = self.collector(&context);
            let (table, mirrors) = (self.table.clone(), Mirrors::default());
            let dispatcher = Dispatcher::new(Arc::clone(&context), table, mirrors.clone(), unclaimed);
            let unstaging = context.volumes.unstage_unused(self.config.relist, shutdown.clone());
            let node = &self.config.node_name;
            let mirroring = mirrors.keep(&self.client, node, &context.events);
            let mirroring = shutdown.run_until_cancelled(mirroring);
            let rotating = logs::rotate(&*self.runtime, self.clock, &self.config);
            let rotating = futures::future::join(rotating, logs::keep_links(&*self.runtime, &self.config));
            let rotating = shutdown.run_until_cancelled(rotating);
            let (images, requests) = Reclaim::new();
            let collecting = shutdown.run_until_cancelled(collector.run(requests));
            let (orders, ordered) = mpsc::channel(eviction::BACKLOG);
            let ending = self.machine_end(&context, orders.clone(), closes);
            let ending = shutdown.run_until_cancelled(ending.run());
            let evicting = self.evictor(&context, images, orders, pressures);
            let evicting = shutdown.run_until_cancelled(evicting.run());
            let pods = self.pods(dispatcher, ordered, context.events.clone(), shutdown.clone());
            let serving = shutdown.run_until_cancelled(self.serve_devices(&devices));
            let limiting =
                shutdown.run_until_cancelled(cgroups::keep(&context, &self.table, machine.capacity));
            together!(pods, limiting, unstaging, mirroring, rotating, collecting, ending, evicting, serving);
        };
        let features = report_features(&self.client, &*self.runtime, &self.config, self.ready());
        together!(
            write_events,
            heartbeat.run(shutdown.clone()),
            shutdown.run_until_cancelled(features),
            pods
        );
    }

    /// Lets device plugins, DRA drivers and CSI drivers register, where containers are real, and serves pod resources. Does not return.
    async fn serve_devices(&self, devices: &Arc<Devices>) {
        if self.config.files == Files::Skip || sockets::are_taken(&self.config.root_dir).await {
            std::future::pending::<()>().await;
        }
        let root = &self.config.root_dir;
        let plugins: Arc<dyn Handler> = Arc::new(Arc::clone(devices));
        let (csi, csi_node) =
            self.plugins.registrar(self.client.clone(), &self.config.node_name, root.clone());
        let registry = Registry::new(
            root,
            [("DevicePlugin", plugins), ("DRAPlugin", self.claims.handler()), ("CSIPlugin", csi)],
        );
        let (pods, claims) = (self.table.clone(), Arc::clone(&self.claims));
        let resources = podresources::Sources { pods, devices: Arc::clone(devices), claims };
        tokio::join!(
            devices.serve(),
            registry.follow(),
            csi_node,
            self.claims.keep_slices(&self.config.node_name),
            podresources::serve(root, resources),
        );
    }

    fn collector(&self, context: &Context) -> Collector {
        Collector {
            runtime: Arc::clone(&self.runtime),
            clock: self.clock,
            config: Arc::clone(&self.config),
            events: context.events.clone(),
            pulls: context.pulls.clone(),
            seen: BTreeMap::new(),
        }
    }

    fn evictor(
        &self,
        context: &Context,
        images: Reclaim,
        orders: mpsc::Sender<eviction::Order>,
        pressures: watch::Sender<[bool; 3]>,
    ) -> Evictor {
        let (config, table) = (Arc::clone(&self.config), self.table.clone());
        let readings =
            eviction::Machine::new(Arc::clone(&self.runtime), self.clock, Arc::clone(&config), table.clone());
        let events = context.events.clone();
        Evictor {
            readings: Box::new(readings),
            runtime: Arc::clone(&self.runtime),
            stages: context.stages.clone(),
            metrics: self.metrics.clone(),
            config,
            clock: self.clock,
            events,
            table,
            images,
            orders,
            pressures,
        }
    }

    fn machine_end(
        &self,
        context: &Context,
        orders: mpsc::Sender<eviction::Order>,
        closing: watch::Sender<bool>,
    ) -> MachineEnd {
        MachineEnd {
            source: self.machine.clone(),
            config: Arc::clone(&self.config),
            clock: self.clock,
            events: context.events.clone(),
            table: self.table.clone(),
            stages: context.stages.clone(),
            orders,
            closing,
        }
    }

    /// The runtime's name, once it answers; until then the node is not Ready and runs no pod.
    async fn runtime_name(&self) -> String {
        loop {
            match self.runtime.info().await {
                Ok(info) => return info.name,
                Err(error) => tracing::debug!(%error, "waiting for the container runtime"),
            }
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    }

    async fn context(
        &self,
        machine: &Machine,
        events: Recorder,
        name: String,
        Shared { pressures, devices, closing, ledger }: Shared,
        shutdown: &CancellationToken,
    ) -> Context {
        let objects = Objects::new(self.client.clone(), &self.config.node_name, shutdown.clone());
        Context {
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
            .waiting_for(self.attached.clone()),
            events,
            objects,
            pulls: Pulls::open(&self.config, &name).await,
            facts: NodeFacts { node_ips: self.config.node_ips.clone(), runtime: name },
            capacity: self.config.capacity.unwrap_or(machine.capacity),
            random: Mutex::new(fastrand::Rng::with_seed(self.config.seed)),
            pressures,
            devices,
            closing,
            stages: Stages::default(),
            metrics: self.metrics.clone(),
            model: Model::default(),
            claims: Arc::clone(&self.claims),
            ledger,
            resizing: Default::default(),
            config: Arc::clone(&self.config),
        }
    }

    /// Feeds pods and runtime events to workers.
    async fn pods(
        &self,
        mut dispatcher: Dispatcher,
        ordered: mpsc::Receiver<eviction::Order>,
        events: Recorder,
        shutdown: CancellationToken,
    ) {
        let (config, clock, given) = (Arc::clone(&self.config), self.clock, self.given.clone());
        let mut source = Manifests { config, clock, events, given, known: Default::default() };
        let (statics, mut manifests) = watch::channel(source.look().await);
        // Before the API server is asked: a static pod may be what brings it up, and a mirror without its pod would be deleted.
        let first = manifests.borrow_and_update().clone();
        if let Some(Err(error)) = shutdown.run_until_cancelled(dispatcher.stop_predecessors(&first)).await {
            tracing::warn!(%error, "failed to look for earlier versions of static pods");
        }
        dispatcher.statics(first);
        let serving =
            async { together!(self.dispatch(&mut dispatcher, manifests, ordered), source.follow(statics)) };
        shutdown.run_until_cancelled(serving).await;
        dispatcher.finish().await;
    }

    /// Does not return.
    async fn dispatch(
        &self,
        dispatcher: &mut Dispatcher,
        mut manifests: watch::Receiver<Statics>,
        mut ordered: mpsc::Receiver<eviction::Order>,
    ) {
        let source = Source::all::<Pod>(self.client.clone(), seed_for(&self.config.node_name));
        let source = source.fields(format!("spec.nodeName={}", self.config.node_name));
        let follow = || source.clone().events_from_text(crate::pod::read::read);
        let (mut pods, mut returned, mut devices) =
            (follow(), self.returned.subscribe(), dispatcher.devices());
        let mut happenings = self.runtime.events();
        let mut stages = dispatcher.stages();
        let mut audits = tokio::time::interval(self.config.relist);
        audits.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // What is not in a complete listing is a stray; before the first one, nothing is.
        let mut listed = false;
        loop {
            tokio::select! {
                Some(event) = pods.next() => match event {
                    Event::Begun => dispatcher.begin_list(),
                    Event::Applied(pod) => dispatcher.apply(pod),
                    Event::Unreadable(pod) => dispatcher.unreadable(&pod),
                    Event::Deleted(metadata) => dispatcher.delete(&Pod { metadata: *metadata, ..Pod::default() }),
                    Event::Listed(_) => {
                        dispatcher.end_list();
                        listed = true;
                        audits.reset_immediately();
                    }
                    _ => {}
                },
                // Its pods may have been marked as not ready, and a dead watch would not tell for minutes.
                Ok(()) = returned.changed() => pods = follow(),
                Ok(()) = devices.changed() => dispatcher.poke_all(),
                Ok(()) = manifests.changed() => dispatcher.statics(manifests.borrow_and_update().clone()),
                Some((uid, ending)) = ordered.recv() => dispatcher.end(&uid, ending),
                Some(event) = happenings.next() => dispatcher.runtime_event(&event),
                () = dispatcher.reap() => {}
                Ok(()) = stages.changed() => dispatcher.make_room(),
                _ = audits.tick(), if listed => {
                    if let Err(error) = dispatcher.audit().await {
                        tracing::warn!(%error, "orphaned pod cleanup failed");
                    }
                }
            }
        }
    }
}
