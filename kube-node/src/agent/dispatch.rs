//! Dispatches pods to pod workers.

mod orphans;
mod resizing;
mod unreadable;
mod waiting;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
};

use super::{
    allocations::PodResourceAllocations,
    graceful_shutdown::ShutdownRequest,
    manifest::StaticPods,
    mirrors::{MirrorPodManager, name_of},
};
use crate::{
    ShutdownPolicy,
    container::ownership::PodUidSet,
    pod::{
        mirror::{is_mirror, is_static, static_uid, with_mirror_status, without_source},
        phase::is_pod_terminal,
        plan::{grace_duration, termination_grace_seconds},
        stored::CompressiblePod,
        termination::PodTermination,
    },
    seam::{RuntimeEvent, RuntimeEventKind},
    state::{pod_table::PodTable, termination_stages::PodTerminationStage},
    worker::{ApiPodState, PodUpdate, PodWorkerContext, admission, supervise},
};

struct PodWorkerHandle {
    updates: watch::Sender<PodUpdate>,
    wakeup: Arc<Notify>,
    /// The namespace and name of the pod, if it is a static pod.
    static_name: Option<(String, String)>,
}

impl PodWorkerHandle {
    /// Sends the pod's latest state to its worker. A worker that has exited ignores it.
    fn send_update(&self, latest: ApiPodState) {
        self.updates.send_modify(|update| update.state = latest);
    }

    fn set_suspension(&self, deadline: Option<Timestamp>) {
        self.updates.send_modify(|update| update.suspension_deadline = deadline);
    }
}

/// Runs one pod worker per pod.
pub(super) struct PodDispatcher {
    context: Arc<PodWorkerContext>,
    table: PodTable,
    workers: BTreeMap<String, PodWorkerHandle>,
    tasks: JoinSet<String>,
    /// The UIDs of the pods seen so far in a list that is in progress.
    listing: Option<BTreeSet<String>>,
    /// The UIDs of pods that have no worker because they cannot be deserialized.
    unreadable: BTreeSet<String>,
    /// Pods that were deleted from the API server but still have running containers.
    deleted: BTreeMap<String, CompressiblePod>,
    /// The UIDs of pods that get no worker until terminating pods release their resources.
    waiting: BTreeSet<String>,
    static_pods: StaticPods,
    /// The UIDs of static pods from before the start whose manifests may be among the unreadable ones. They run
    /// without a worker. `None` until the runtime has been asked.
    retained: Option<PodUidSet>,
    mirrors: MirrorPodManager,
    allocations: PodResourceAllocations,
    /// The UIDs of pods that were on the node at startup without a record of which kubelet owns them. Kept
    /// until the first orphan cleanup.
    unclaimed: Option<PodUidSet>,
    /// The UIDs of static pods whose mirror pods show that they belong to this node, kept until the first
    /// orphan cleanup.
    mirrored: PodUidSet,
}

fn uid_of(pod: &Pod) -> String {
    pod.metadata.uid.clone().unwrap_or_default()
}

impl PodDispatcher {
    pub(super) fn new(
        context: Arc<PodWorkerContext>,
        table: PodTable,
        mirrors: MirrorPodManager,
        unclaimed: PodUidSet,
    ) -> Self {
        Self {
            context,
            table,
            workers: BTreeMap::new(),
            tasks: JoinSet::new(),
            listing: None,
            unreadable: BTreeSet::new(),
            deleted: BTreeMap::new(),
            waiting: BTreeSet::new(),
            static_pods: StaticPods::new(),
            retained: None,
            mirrors,
            allocations: PodResourceAllocations::default(),
            unclaimed: Some(unclaimed),
            mirrored: PodUidSet::new(),
        }
    }

    /// Replaces the set of static pods, stopping removed pods and starting new ones.
    fn set_static_pods(&mut self, pods: StaticPods) {
        self.mirrors.set_static_pods(pods.clone());
        self.static_pods = pods;
        let desired: BTreeSet<String> = self.static_pods.values().map(|pod| uid_of(pod)).collect();
        let gone = self.workers.iter().filter(|(uid, h)| h.static_name.is_some() && !desired.contains(*uid));
        let gone: Vec<String> = gone.map(|(uid, _)| uid.clone()).collect();
        gone.iter().for_each(|uid| self.remove_pod(uid));
        self.start_static_pods();
    }

    /// Starts the static pods that have no worker. A pod whose manifest has changed waits for the old pod to
    /// terminate, because both may use the same host port.
    fn start_static_pods(&mut self) {
        let busy: BTreeSet<_> = self.workers.values().filter_map(|h| h.static_name.clone()).collect();
        let waiting = self.static_pods.iter().filter(|(name, _)| !busy.contains(*name));
        for pod in waiting.map(|(_, pod)| Arc::clone(pod)).collect::<Vec<_>>() {
            let uid = uid_of(&pod);
            let pod = Arc::new(with_mirror_status(&pod, self.mirrors.mirror_of(&pod).as_deref()));
            self.table.insert(&uid, Arc::clone(&pod));
            self.spawn(&uid, &pod, ApiPodState::Pod(self.allocated_pod(&pod)));
        }
    }

    /// Handles an update or deletion of a static pod's mirror pod.
    fn handle_mirror_update(&self, mirror: &Pod) {
        let Some(pod) = self.static_pods.get(&name_of(mirror)) else { return };
        let pod = Arc::new(with_mirror_status(pod, self.mirrors.mirror_of(pod).as_deref()));
        if let Some(handle) = self.workers.get(&uid_of(&pod)) {
            handle.send_update(ApiPodState::Pod(CompressiblePod::new(pod)));
        }
    }

    /// Marks the start of a pod list from the API server. Pods that are missing from the completed list are
    /// treated as deleted.
    pub(super) fn begin_list(&mut self) {
        self.listing = Some(BTreeSet::new());
        self.unreadable.clear();
    }

    pub(super) fn end_list(&mut self) {
        let Some(listed) = self.listing.take() else { return };
        let gone = self.workers.iter().filter(|(uid, h)| h.static_name.is_none() && !listed.contains(*uid));
        let waiting = self.waiting.iter().filter(|uid| !listed.contains(*uid));
        let gone: Vec<String> = gone.map(|(uid, _)| uid).chain(waiting).cloned().collect();
        gone.iter().for_each(|uid| self.remove_pod(uid));
        for mirror in self.mirrors.all().iter().filter(|pod| !listed.contains(&uid_of(pod))) {
            self.delete(mirror);
        }
        self.retry_pending_resizes();
    }

    /// Handles an added or updated pod.
    pub(super) fn apply(&mut self, pod: Pod) {
        let uid = uid_of(&pod);
        if let Some(listing) = &mut self.listing {
            listing.insert(uid.clone());
        }
        if is_mirror(&pod) {
            self.mirrored.extend(static_uid(&pod).filter(|_| self.unclaimed.is_some()).map(str::to_owned));
            self.mirrors.insert(pod.clone());
            return self.handle_mirror_update(&pod);
        }
        let pod = Arc::new(without_source(pod));
        self.table.insert(&uid, Arc::clone(&pod));
        self.handle_resize(&pod);
        self.dispatch_pod(&pod);
    }

    pub(super) fn delete(&mut self, pod: &Pod) {
        if is_mirror(pod) {
            self.mirrors.remove(pod);
            return self.handle_mirror_update(pod);
        }
        self.remove_pod(&uid_of(pod));
    }

    fn remove_pod(&mut self, uid: &str) {
        self.unreadable.remove(uid);
        let pod = self.table.remove(uid);
        self.allocations.remove(uid);
        if let Some(handle) = self.workers.get(uid) {
            handle.send_update(ApiPodState::Deleted(self.context.clock.now()));
        }
        self.track_deleted(uid, pod);
        self.retry_pending_resizes();
    }

    /// Tells a pod's worker to terminate the pod permanently, as for an eviction.
    pub(super) fn terminate_pod(&self, uid: &str, termination: PodTermination) {
        if let Some(handle) = self.workers.get(uid) {
            handle.updates.send_modify(|update| update.termination = Some(termination));
        }
    }

    pub(super) fn handle_shutdown_request(&self, request: ShutdownRequest) {
        match request {
            ShutdownRequest::Terminate { uid, termination } => self.terminate_pod(&uid, termination),
            ShutdownRequest::Suspend { uid, grace } => {
                if let Some(handle) = self.workers.get(&uid) {
                    handle.set_suspension(Some(self.context.clock.now() + grace_duration(grace)));
                }
            }
            ShutdownRequest::ResumeAll => {
                for handle in self.workers.values() {
                    handle.set_suspension(None);
                }
            }
        }
    }

    /// Returns the suspension deadline of a pod that arrives during a node shutdown, and so must not start.
    fn initial_suspension(&self, pod: &Pod) -> Option<Timestamp> {
        let PodWorkerContext { config, shutting_down, clock, .. } = &*self.context;
        if config.shutdown_policy != ShutdownPolicy::Suspend || !*shutting_down.borrow() {
            return None;
        }
        Some(clock.now() + grace_duration(termination_grace_seconds(pod)))
    }

    fn spawn(&mut self, uid: &str, pod: &Arc<Pod>, first: ApiPodState) {
        let admission = admission::admit(&self.context, pod, || self.other_active_pods(pod));
        let (updates, mut receiver) = watch::channel(PodUpdate {
            resize_refusal: self.pending_resize_reason(pod),
            suspension_deadline: self.initial_suspension(pod),
            ..PodUpdate::from(first)
        });
        if matches!(&receiver.borrow().state, ApiPodState::Deleted(_)) {
            receiver.mark_changed();
        }

        self.context.stages.set(uid, PodTerminationStage::Running);

        let wakeup = Arc::new(Notify::new());
        let run =
            supervise(Arc::clone(&self.context), Arc::clone(pod), admission, receiver, Arc::clone(&wakeup));
        let result = uid.to_owned();
        self.tasks.spawn(futures::FutureExt::map(run, |()| result));

        let static_name = is_static(pod).then(|| name_of(pod));
        self.workers.insert(uid.to_owned(), PodWorkerHandle { updates, wakeup, static_name });
    }

    /// Wakes the worker of the pod that a runtime event concerns, or all workers if events were lost.
    pub(super) fn handle_runtime_event(&self, event: &RuntimeEvent) {
        if event.kind == RuntimeEventKind::Lagged {
            self.wake_all();
        } else if let Some(handle) = self.workers.get(&event.pod_uid) {
            handle.wakeup.notify_one();
        }
    }

    /// Wakes every worker to sync its pod.
    pub(super) fn wake_all(&self) {
        self.workers.values().for_each(|h| h.wakeup.notify_one());
    }

    /// Subscribes to device plugin updates, because device health is part of the pod status.
    pub(super) fn device_changes(&self) -> watch::Receiver<()> {
        self.context.devices.changes()
    }

    /// Waits for a worker to exit and releases its state. Stays pending if there are no workers.
    pub(super) async fn reap(&mut self) {
        match self.tasks.join_next().await {
            Some(Ok(uid)) => {
                self.workers.remove(&uid);
                self.context.stages.remove(&uid);
                if let Some(registry) = &self.context.pod_registry {
                    registry.remove(&uid);
                }
                self.deleted.remove(&uid);
                self.context.limiter.release_pod(&uid);
                self.context.devices.release(&uid);
                self.context.claims.retain(|other| other != uid);
                self.start_static_pods();
                self.retry_waiting_pods();
            }
            Some(Err(error)) => tracing::error!(%error, "a pod worker failed"),
            None => std::future::pending().await,
        }
    }

    /// Aborts all workers. Their containers keep running with all their resources, for the next kubelet
    /// process to adopt.
    pub(super) async fn shutdown(mut self) {
        self.tasks.shutdown().await;
    }
}
