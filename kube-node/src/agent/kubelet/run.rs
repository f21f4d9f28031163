//! Runs the kubelet's components and its main loop. They all share the task that polls [`Kubelet::run`].

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt, StreamExt,
    future::OptionFuture,
    stream::{BoxStream, FuturesUnordered},
};
use k8s_openapi::api::core::v1::Pod;
use kube_ctrl_informer::{Event, Source, seed_for};
use tokio::{
    sync::{mpsc, watch},
    time::MissedTickBehavior,
};
use tokio_util::sync::CancellationToken;

use super::{Kubelet, components::NodeState};
use crate::{
    agent::{
        dispatch::PodDispatcher,
        eviction::{self, EvictionRequest},
        graceful_shutdown::ShutdownRequest,
        images::ImageReclaimer,
        logs,
        manifest::{DesiredStaticPods, StaticPodSource},
        mirrors::MirrorPodManager,
        sockets,
    },
    api::{podresources, podsapi},
    config::PodFilesMode,
    container::ownership::PodOwnershipRecords,
    host::{
        blocking::keep_threads_alive,
        plugins::{PluginHandler, PluginWatcher},
    },
    node::MachineInfo,
    pod::read::decode_pod,
    resources::{container_manager::run_cgroup_reconciler, devices::DeviceManager},
    state::events::KubeletEventRecorder,
    storage::volumes::keep_private,
    worker::PodWorkerContext,
};

/// The delay between attempts to reach the runtime at startup.
const RUNTIME_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs futures concurrently to completion. Only the woken future is polled, whereas `join!` would poll all
/// of them for every pod event.
macro_rules! join_unordered {
    ($($future:expr),+) => { FuturesUnordered::from_iter([$($future.map(drop).boxed()),+]).count().await };
}

/// The queues in which other components ask the main loop to stop pods.
struct TerminationRequests {
    evictions: mpsc::Receiver<EvictionRequest>,
    shutdowns: mpsc::Receiver<ShutdownRequest>,
}

impl Kubelet {
    pub(super) async fn run_components(self, shutdown: CancellationToken) {
        shutdown.run_until_cancelled(keep_private(&self.config)).await;

        let node_name = self.config.node_name.clone();
        let (events, write_events) =
            KubeletEventRecorder::new(self.client.clone(), self.clock, node_name, shutdown.clone());
        let node = self.open_node_state(events).await;

        // The Node is registered without waiting for the runtime, so that it can report why it is not Ready.
        let heartbeat = self.node_status_updater(&node);
        join_unordered!(write_events, heartbeat.run(shutdown.clone()), self.run_pods(node, &shutdown));
        self.tracer.flush().await;
    }

    /// Waits for the runtime, and then runs every component that needs it.
    async fn run_pods(&self, node: NodeState, shutdown: &CancellationToken) {
        let Some(runtime_name) = shutdown.run_until_cancelled(self.wait_for_runtime()).await else { return };
        let (ownership, unclaimed) = PodOwnershipRecords::open(&self.config, &runtime_name).await;
        let context = Arc::new(self.worker_context(&node, runtime_name, ownership, shutdown).await);

        let (image_reclaimer, reclaim_requests) = ImageReclaimer::new();
        let (evictions_tx, evictions_rx) = mpsc::channel(eviction::QUEUE_CAPACITY);
        let (shutdowns_tx, shutdowns_rx) = mpsc::channel(eviction::QUEUE_CAPACITY);
        let requests = TerminationRequests { evictions: evictions_rx, shutdowns: shutdowns_rx };

        let mirrors = MirrorPodManager::default();
        let dispatcher =
            PodDispatcher::new(Arc::clone(&context), self.table.clone(), mirrors.clone(), unclaimed);
        let image_gc = self.image_gc_manager(&context);
        let shutdown_manager = self.shutdown_manager(&node, &context, shutdowns_tx);
        let eviction_manager = self.eviction_manager(&node, &context, image_reclaimer, evictions_tx);

        join_unordered!(
            self.run_pod_workers(dispatcher, requests, context.events.clone(), shutdown),
            self.run_housekeeping(&context, mirrors, &node.machine, shutdown),
            shutdown.run_until_cancelled(image_gc.run(reclaim_requests, &self.tracer)),
            shutdown.run_until_cancelled(shutdown_manager.run()),
            shutdown.run_until_cancelled(eviction_manager.run()),
            shutdown.run_until_cancelled(self.serve_plugins(&node.devices))
        );
    }

    /// Waits for the runtime to respond and returns its name. Until then the node is NotReady and runs no pods.
    async fn wait_for_runtime(&self) -> String {
        loop {
            match self.runtime.info().await {
                Ok(info) => return info.name,
                Err(error) => tracing::debug!(%error, "waiting for the container runtime"),
            }
            tokio::time::sleep(RUNTIME_POLL_INTERVAL).await;
        }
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
        let container_logs = futures::future::join(
            logs::rotate(&*self.runtime, self.clock, &self.config),
            logs::run_symlink_sync(&*self.runtime, &self.config),
        );
        let blocking_threads = async {
            if self.config.files == PodFilesMode::Write {
                shutdown.run_until_cancelled(keep_threads_alive()).await;
            }
        };

        join_unordered!(
            shutdown.run_until_cancelled(run_cgroup_reconciler(manager, &self.table, machine.capacity)),
            shutdown.run_until_cancelled(manager.run_cpuset_reconciler(&self.table)),
            context.volumes.unstage_unused(self.config.relist, shutdown.clone()),
            shutdown.run_until_cancelled(mirrors.run(&self.client, &self.config.node_name, &context.events)),
            shutdown.run_until_cancelled(container_logs),
            blocking_threads
        );
    }

    /// Serves plugin registration for device plugins, DRA drivers and CSI drivers, and the PodResources and
    /// Pods APIs. Disabled on a simulated node. Never returns.
    async fn serve_plugins(&self, devices: &Arc<DeviceManager>) {
        let root = &self.config.root_dir;
        if self.config.files == PodFilesMode::Skip || sockets::are_in_use(root).await {
            std::future::pending::<()>().await;
        }

        let device_handler: Arc<dyn PluginHandler> = Arc::new(Arc::clone(devices));
        let (csi_handler, csi_node_updates) =
            self.plugins.registration_handler(self.client.clone(), &self.config.node_name, root.clone());
        let plugin_watcher = PluginWatcher::new(
            root,
            [
                ("DevicePlugin", device_handler),
                ("DRAPlugin", self.claims.plugin_handler()),
                ("CSIPlugin", csi_handler),
            ],
        );

        let providers = podresources::PodResourcesProviders {
            pods: self.table.clone(),
            devices: Arc::clone(devices),
            claims: Arc::clone(&self.claims),
            resource_manager: Arc::clone(&self.resource_manager),
        };
        let pods_api =
            self.pod_registry.clone().map(|pods| podsapi::serve(root, pods, self.emulated_minor.subscribe()));

        tokio::join!(
            OptionFuture::from(pods_api),
            devices.serve(),
            plugin_watcher.run(),
            csi_node_updates,
            self.claims.run_slice_cleanup(&self.config.node_name),
            podresources::serve(root, providers),
        );
    }

    /// Dispatches pod updates and runtime events to the pod workers until shutdown.
    async fn run_pod_workers(
        &self,
        mut dispatcher: PodDispatcher,
        requests: TerminationRequests,
        events: KubeletEventRecorder,
        shutdown: &CancellationToken,
    ) {
        let mut source = StaticPodSource {
            config: Arc::clone(&self.config),
            clock: self.clock,
            events,
            embedded: self.static_pods.clone(),
            cache: Default::default(),
        };
        let (manifests_tx, mut manifests) = watch::channel(source.load().await);

        // Start static pods before contacting the API server: one of them may be the API server, and a mirror
        // pod without its static pod would be deleted.
        let initial = manifests.borrow_and_update().clone();
        shutdown.run_until_cancelled(dispatcher.update_static_pods(initial)).await;

        let main_loop = async {
            join_unordered!(self.sync_loop(&mut dispatcher, manifests, requests), source.watch(manifests_tx))
        };
        shutdown.run_until_cancelled(main_loop).await;
        dispatcher.shutdown().await;
    }

    /// Lists and then watches the pods that are bound to this node.
    fn watch_pods(&self) -> BoxStream<'static, Event<Pod>> {
        let node = &self.config.node_name;
        Source::all::<Pod>(self.client.clone(), seed_for(node))
            .fields(format!("spec.nodeName={node}"))
            .events_from_text(decode_pod)
    }

    /// The kubelet's main event loop, like upstream's `syncLoop`. Never returns.
    async fn sync_loop(
        &self,
        dispatcher: &mut PodDispatcher,
        mut manifests: watch::Receiver<DesiredStaticPods>,
        mut requests: TerminationRequests,
    ) {
        let mut pods = self.watch_pods();
        let mut reconnected = self.reconnected.subscribe();
        let mut devices = dispatcher.device_changes();
        let mut claims = self.claims.health_changes();
        let mut runtime_events = self.runtime.events();
        let mut stages = dispatcher.stage_changes();

        // Orphans are pods missing from a complete list, so orphan cleanup waits for the first list.
        let mut listed = false;
        let mut cleanup_ticks = tokio::time::interval(self.config.relist);
        cleanup_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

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
                Ok(()) = reconnected.changed() => pods = self.watch_pods(),
                Ok(()) = devices.changed() => dispatcher.wake_all(),
                Ok(()) = claims.changed() => dispatcher.wake_all(),
                Ok(()) = manifests.changed() => {
                    let desired = manifests.borrow_and_update().clone();
                    dispatcher.update_static_pods(desired).await;
                }
                Some(request) = requests.evictions.recv() => {
                    dispatcher.terminate_pod(&request.uid, request.termination);
                }
                Some(request) = requests.shutdowns.recv() => dispatcher.handle_shutdown_request(request),
                Some(event) = runtime_events.next() => dispatcher.handle_runtime_event(&event),
                () = dispatcher.reap() => {}
                Ok(()) = stages.changed() => dispatcher.release_terminated(),
                _ = cleanup_ticks.tick(), if listed => {
                    if let Err(error) = dispatcher.clean_up_orphans().await {
                        tracing::warn!(%error, "orphaned pod cleanup failed, retrying later");
                    }
                }
            }
        }
    }
}
