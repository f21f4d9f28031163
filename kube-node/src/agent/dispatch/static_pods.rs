//! Starts, replaces and stops static pods as their manifests change.
//!
//! A changed manifest gives a pod with the same name and a new UID. That pod waits for its predecessor to be
//! removed, because both may need the same host ports and files.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::core::v1::Pod;

use super::{PodDispatcher, orphans::orphan_pod};
use crate::{
    Result,
    agent::{
        manifest::{DesiredStaticPods, StaticPods},
        namespaced_name::NamespacedName,
    },
    pod::{
        mirror::{FILE_SOURCE, SOURCE_ANNOTATION, is_static, with_mirror_status},
        stored::CompressiblePod,
        uid::{PodUid, PodUidSet, uid_of},
    },
    seam::{SandboxFilter, SandboxState, SandboxStatus},
    worker::ApiPodState,
};

/// The grace period for a replaced static pod, whose original manifest is no longer available.
const REPLACED_STATIC_POD_GRACE_SECONDS: i64 = 10;

impl PodDispatcher {
    /// Applies the manifests, also to the static pods that were running before the kubelet started.
    pub(in crate::agent) async fn update_static_pods(&mut self, desired: DesiredStaticPods) {
        // Pods from before the start have no worker, so they can only be found in the runtime.
        let may_have_earlier_pods = !self.knows_retained_pods || !self.pods.retained().is_empty();
        if may_have_earlier_pods {
            match self.stop_replaced_static_pods(&desired).await {
                Ok(retained) => self.set_retained(&retained),
                Err(error) => tracing::warn!(
                    %error,
                    "failed to look for earlier versions of static pods, applying the manifests anyway"
                ),
            }
        }

        // If all manifests are readable, a pod that none of them defines is an orphan.
        if desired.is_complete {
            self.set_retained(&PodUidSet::new());
        }

        self.set_static_pods(desired.pods);
        self.mirrors.set_retained(self.pods.retained());
    }

    /// Starts the static pods whose name and UID no worker uses. The worker of an orphan has only the UID, since
    /// it does not know that its pod is static.
    pub(super) fn start_static_pods(&mut self) {
        let names_in_use: BTreeSet<&NamespacedName> =
            self.pods.workers().filter_map(|(_, worker)| worker.static_name()).collect();
        let startable: Vec<Arc<Pod>> = self
            .static_pods
            .iter()
            .filter(|(name, pod)| !names_in_use.contains(*name) && !self.pods.has_worker(uid_of(pod)))
            .map(|(_, pod)| Arc::clone(pod))
            .collect();

        for pod in startable {
            let uid = PodUid::of(&pod);
            let pod = self.with_mirrored_status(&pod);
            self.table.insert(uid.clone(), Arc::clone(&pod));
            self.spawn(uid, &pod, ApiPodState::Pod(self.allocated_pod(&pod)));
        }
    }

    /// Handles an update or deletion of a static pod's mirror pod.
    pub(super) fn handle_mirror_update(&self, mirror: &Pod) {
        let Some(pod) = self.static_pods.get(&NamespacedName::of(mirror)) else { return };
        let Some(worker) = self.pods.worker(uid_of(pod)) else { return };

        // If the manifest has returned, the worker still removes the earlier pod, which has to stay deleted.
        if self.table.get_stored(uid_of(pod)).is_none() {
            return;
        }
        worker.send_state(ApiPodState::Pod(CompressiblePod::new(self.with_mirrored_status(pod))));
    }

    /// Returns a static pod with the status that the API server has in its mirror pod.
    fn with_mirrored_status(&self, pod: &Pod) -> Arc<Pod> {
        Arc::new(with_mirror_status(pod, self.mirrors.mirror_of(pod).as_deref()))
    }

    fn set_retained(&mut self, uids: &PodUidSet) {
        self.pods.set_retained(uids);
        self.knows_retained_pods = true;
    }

    /// Replaces the set of static pods, stopping removed pods and starting new ones.
    fn set_static_pods(&mut self, pods: StaticPods) {
        self.mirrors.set_static_pods(pods.clone());
        self.static_pods = pods;

        let desired: PodUidSet = self.static_pods.values().map(|pod| PodUid::of(pod)).collect();
        let removed: Vec<PodUid> = self
            .pods
            .workers()
            .filter(|(uid, worker)| worker.static_name().is_some() && !desired.contains(*uid))
            .map(|(uid, _)| uid.clone())
            .collect();
        for uid in &removed {
            tracing::debug!(%uid, "stopping a static pod whose manifest has changed or is gone");
            self.remove_pod(uid);
        }

        self.start_static_pods();
    }

    /// Stops static pods whose manifests changed while the kubelet was down. Orphan cleanup would come too late
    /// for their successors, since it needs the API server. Returns the pods that an unreadable manifest may
    /// define.
    async fn stop_replaced_static_pods(&mut self, desired: &DesiredStaticPods) -> Result<PodUidSet> {
        let mut retained = PodUidSet::new();
        if desired.pods.is_empty() && desired.is_complete {
            return Ok(retained);
        }

        let inventory = self.inventory().await?;
        let own_pods = self.runtime_pods(&inventory).await?;
        for sandbox in self.context.runtime.sandboxes(&SandboxFilter::default()).await? {
            let pod = placeholder_for(&sandbox);
            let uid = PodUid::of(&pod);
            if !is_static(&pod) || !own_pods.contains_key(&uid) || self.pods.has_worker(uid.as_str()) {
                continue;
            }

            let Some(current) = desired.pods.get(&NamespacedName::of(&pod)) else {
                // Unless an unreadable manifest may define it, the pod is left to the orphan cleanup.
                if !desired.is_complete && runs_from_manifest(&sandbox) {
                    tracing::warn!(
                        pod = pod.metadata.name,
                        "keeping a static pod until all manifests are readable"
                    );
                    retained.insert(uid);
                }
                continue;
            };

            let has_manifest_changed = current.metadata.uid != pod.metadata.uid;
            if has_manifest_changed {
                tracing::debug!(pod = %sandbox.pod, "stopping an earlier version of a static pod");
                self.spawn(uid, &Arc::new(pod), ApiPodState::Deleted(self.context.clock.now()));
            }
        }
        Ok(retained)
    }
}

/// Builds a placeholder for a sandbox's pod. It has the sandbox's config source, so that the worker of a static
/// pod occupies that pod's name.
fn placeholder_for(sandbox: &SandboxStatus) -> Pod {
    let mut pod = orphan_pod(sandbox.pod.clone());
    if let Some(source) = sandbox.annotations.get(SOURCE_ANNOTATION) {
        pod.metadata.annotations = Some(BTreeMap::from([(SOURCE_ANNOTATION.to_owned(), source.clone())]));
    }
    pod.metadata.deletion_grace_period_seconds = Some(REPLACED_STATIC_POD_GRACE_SECONDS);
    pod
}

/// Returns whether a sandbox is running, and was created for a pod from a manifest file.
fn runs_from_manifest(sandbox: &SandboxStatus) -> bool {
    let source = sandbox.annotations.get(SOURCE_ANNOTATION);
    source.is_some_and(|source| source == FILE_SOURCE) && sandbox.state == SandboxState::Ready
}
