//! Dispatches pods to pod workers.
//!
//! The kubelet's main loop owns the [`PodDispatcher`] and calls it for one event at a time, so decisions about
//! the node's resources need no locks. [`lifecycle`] has the states that a pod goes through. The other
//! submodules each add one job to the dispatcher.

mod handle;
mod lifecycle;
mod orphans;
mod resizing;
mod static_pods;
mod unreadable;
mod waiting;

use std::sync::Arc;

use futures::FutureExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
};

use self::{handle::PodWorkerHandle, lifecycle::PodLifecycles, orphans::PendingAdoption};
use super::{
    allocations::PodResourceAllocations, graceful_shutdown::ShutdownRequest, manifest::StaticPods,
    mirrors::MirrorPodManager, namespaced_name::NamespacedName,
};
use crate::{
    ShutdownPolicy,
    pod::{
        mirror::{is_mirror, is_static, without_source},
        plan::{grace_duration, termination_grace_seconds},
        termination::PodTermination,
        uid::{PodUid, PodUidSet, uid_of},
    },
    seam::{RuntimeEvent, RuntimeEventKind},
    state::{pod_table::PodTable, termination_stages::PodTerminationStage},
    worker::{ApiPodState, PodUpdate, PodWorkerContext, admission, supervise},
};

/// Runs one pod worker per pod.
pub(super) struct PodDispatcher {
    context: Arc<PodWorkerContext>,
    table: PodTable,
    pods: PodLifecycles,
    /// The workers' tasks. Each returns the UID of its pod.
    tasks: JoinSet<PodUid>,
    /// The pods seen so far in a list from the API server, while one is in progress.
    listing: Option<PodUidSet>,
    /// The static pods that should run, including those that wait for their predecessors.
    static_pods: StaticPods,
    /// Whether it is known which static pods from before the start have to be retained.
    knows_retained_pods: bool,
    mirrors: MirrorPodManager,
    allocations: PodResourceAllocations,
    /// `None` once an orphan cleanup has decided which pods of an earlier kubelet version to adopt.
    adoption: Option<PendingAdoption>,
}

impl PodDispatcher {
    /// Creates a dispatcher without workers. `unclaimed` has the pods that were on the node at startup without
    /// a record of which kubelet owns them.
    pub(super) fn new(
        context: Arc<PodWorkerContext>,
        table: PodTable,
        mirrors: MirrorPodManager,
        unclaimed: PodUidSet,
    ) -> Self {
        Self {
            context,
            table,
            pods: PodLifecycles::default(),
            tasks: JoinSet::new(),
            listing: None,
            static_pods: StaticPods::new(),
            knows_retained_pods: false,
            mirrors,
            allocations: PodResourceAllocations::default(),
            adoption: Some(PendingAdoption::new(unclaimed)),
        }
    }

    /// Marks the start of a pod list from the API server.
    pub(super) fn begin_list(&mut self) {
        self.listing = Some(PodUidSet::new());

        // The list reports again the pods that still exist and are still unreadable.
        for uid in self.pods.unreadable() {
            self.pods.clear_unreadable(&uid);
        }
    }

    /// Marks the end of a pod list, and treats the pods that it lacks as deleted.
    pub(super) fn end_list(&mut self) {
        let Some(listed) = self.listing.take() else { return };

        let mut deleted = Vec::new();
        for (uid, worker) in self.pods.workers() {
            // A static pod is never listed, since its mirror pod has a different UID.
            if worker.static_name().is_none() && !listed.contains(uid) {
                deleted.push(uid.clone());
            }
        }
        deleted.extend(self.pods.waiting().difference(&listed).cloned());
        for uid in &deleted {
            self.remove_pod(uid);
        }

        for mirror in self.mirrors.all() {
            if !listed.contains(uid_of(&mirror)) {
                self.delete(&mirror);
            }
        }

        // Resizes are deferred during a list, until the node's free capacity is known.
        self.retry_pending_resizes();
    }

    /// Handles an added or updated pod.
    pub(super) fn apply(&mut self, pod: Pod) {
        let uid = PodUid::of(&pod);
        self.mark_listed(&uid);

        if is_mirror(&pod) {
            if let Some(adoption) = &mut self.adoption {
                adoption.record_mirror(&pod);
            }
            self.mirrors.insert(pod.clone());
            self.handle_mirror_update(&pod);
            return;
        }

        let pod = Arc::new(without_source(pod));
        self.table.insert(uid, Arc::clone(&pod));
        self.handle_resize(&pod);
        self.dispatch_pod(&pod);
    }

    /// Handles a pod that is gone from the API server.
    pub(super) fn delete(&mut self, pod: &Pod) {
        if is_mirror(pod) {
            self.mirrors.remove(pod);
            self.handle_mirror_update(pod);
        } else {
            self.remove_pod(&PodUid::of(pod));
        }
    }

    /// Tells a pod's worker to terminate the pod permanently, as for an eviction.
    pub(super) fn terminate_pod(&self, uid: &PodUid, termination: PodTermination) {
        if let Some(worker) = self.pods.worker(uid.as_str()) {
            worker.terminate(termination);
        }
    }

    pub(super) fn handle_shutdown_request(&self, request: ShutdownRequest) {
        match request {
            ShutdownRequest::Terminate { uid, termination } => self.terminate_pod(&uid, termination),
            ShutdownRequest::Suspend { uid, grace } => {
                if let Some(worker) = self.pods.worker(uid.as_str()) {
                    worker.suspend(self.context.clock.now() + grace_duration(grace));
                }
            }
            ShutdownRequest::ResumeAll => {
                for (_, worker) in self.pods.workers() {
                    worker.resume();
                }
            }
        }
    }

    /// Wakes the worker of the pod that a runtime event concerns, or all workers if events were lost.
    pub(super) fn handle_runtime_event(&self, event: &RuntimeEvent) {
        if event.kind == RuntimeEventKind::Lagged {
            self.wake_all();
        } else if let Some(worker) = self.pods.worker(&event.pod_uid) {
            worker.wake();
        }
    }

    /// Wakes every worker to sync its pod.
    pub(super) fn wake_all(&self) {
        for (_, worker) in self.pods.workers() {
            worker.wake();
        }
    }

    /// Subscribes to device plugin updates, because device health is part of the pod status.
    pub(super) fn device_changes(&self) -> watch::Receiver<()> {
        self.context.devices.changes()
    }

    /// Waits for a worker to exit and releases its state. Stays pending if there are no workers.
    pub(super) async fn reap(&mut self) {
        match self.tasks.join_next().await {
            Some(Ok(uid)) => self.handle_worker_exit(&uid),
            Some(Err(error)) => {
                tracing::error!(%error, "a pod worker failed, and its pod is not synced any more")
            }
            None => std::future::pending().await,
        }
    }

    /// Aborts all workers. Their containers keep running with all their resources, for the next kubelet
    /// process to adopt.
    pub(super) async fn shutdown(mut self) {
        self.tasks.shutdown().await;
    }

    fn mark_listed(&mut self, uid: &PodUid) {
        if let Some(listing) = &mut self.listing {
            listing.insert(uid.clone());
        }
    }

    /// Stops a pod that was deleted from the API server, or whose manifest was removed.
    fn remove_pod(&mut self, uid: &PodUid) {
        self.pods.clear_unreadable(uid);
        self.pods.end_waiting(uid);
        let last_version = self.table.remove(uid.as_str());
        self.allocations.remove(uid.as_str());

        if let Some(worker) = self.pods.worker(uid.as_str()) {
            worker.send_state(ApiPodState::Deleted(self.context.clock.now()));
        }

        // The pod keeps its resources until its containers have exited.
        if !self.context.stages.is_running(uid.as_str()) {
            self.context.devices.release(uid.as_str());
        } else if let Some(pod) = last_version {
            self.pods.begin_termination(uid, pod);
        }
        self.retry_pending_resizes();
    }

    /// Runs admission for a pod and spawns its worker. A rejected pod gets one too, which reports the rejection.
    fn spawn(&mut self, uid: PodUid, pod: &Arc<Pod>, first_state: ApiPodState) {
        let admission = admission::admit(&self.context, pod, || self.other_active_pods(pod));

        let is_deleted = matches!(first_state, ApiPodState::Deleted(_));
        let (updates, mut receiver) = watch::channel(PodUpdate {
            resize_refusal: self.pending_resize_reason(pod),
            suspension_deadline: self.initial_suspension(pod),
            ..PodUpdate::from(first_state)
        });
        if is_deleted {
            receiver.mark_changed();
        }

        // The pod counts as running from here on, although its worker publishes a stage only in its first sync.
        self.context.stages.set(uid.clone(), PodTerminationStage::Running);

        let wakeup = Arc::new(Notify::new());
        let worker =
            supervise(Arc::clone(&self.context), Arc::clone(pod), admission, receiver, Arc::clone(&wakeup));
        let task_uid = uid.clone();
        self.tasks.spawn(worker.map(|()| task_uid));

        let static_name = if is_static(pod) { Some(NamespacedName::of(pod)) } else { None };
        self.pods.add_worker(uid, PodWorkerHandle::new(updates, wakeup, static_name));
    }

    /// Returns the suspension deadline of a pod that arrives during a node shutdown, and so must not start.
    fn initial_suspension(&self, pod: &Pod) -> Option<Timestamp> {
        let PodWorkerContext { config, shutting_down, clock, .. } = &*self.context;
        if config.shutdown_policy != ShutdownPolicy::Suspend || !*shutting_down.borrow() {
            return None;
        }
        Some(clock.now() + grace_duration(termination_grace_seconds(pod)))
    }

    fn handle_worker_exit(&mut self, uid: &PodUid) {
        self.pods.remove_worker(uid);
        self.context.stages.remove(uid);

        let uid = uid.as_str();
        if let Some(registry) = &self.context.pod_registry {
            registry.remove(uid);
        }
        self.context.limiter.release_pod(uid);
        self.context.devices.release(uid);
        self.context.claims.retain(|other| other != uid);

        // Other pods may have been waiting for this pod's name or resources.
        self.start_static_pods();
        self.retry_waiting_pods();
    }
}
