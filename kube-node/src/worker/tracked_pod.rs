//! A worker's copy of its pod.

use std::sync::{Arc, LazyLock};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube_ctrl_informer::ObjectIdentity;

use crate::{
    pod::{
        mirror::{is_mirror, is_static, with_mirror_status},
        observed::{ObservedPod, is_alive},
        packed::CompressionDictionary,
        plan::PodSyncInput,
        resize::is_resized,
        spec::{PodContainer, containers},
        status::merge::merge_update,
        stored::CompressiblePod,
        worker_state::PodWorkerState,
    },
    storage::volumes::{used_volumes, uses_downward_api},
};

/// The empty Pod that all pod workers share while their own pod is compressed.
static PLACEHOLDER_POD: LazyLock<Arc<Pod>> = LazyLock::new(Arc::default);

/// A pod with two statuses: the one that its worker has computed, and the one that the API server has.
pub(super) struct TrackedPod {
    /// Has the worker's status. While that equals the API server's, this shares the allocation of `reported`.
    current: Arc<Pod>,
    reported: Arc<Pod>,
    containers: Arc<Vec<PodContainer>>,
    /// When the pod disappeared from the API server.
    deleted_at: Option<Timestamp>,
}

/// The effects of a pod update on the other parts of its worker.
#[derive(Debug, Default)]
pub(super) struct PodChange {
    /// The pod has got its `deletionTimestamp`.
    pub(super) is_deletion_requested: bool,
    pub(super) outdates_volumes: bool,
    /// The worker has taken over the status that an earlier kubelet reported for its static pod.
    pub(super) adopts_status: bool,
    pub(super) is_resized: bool,
    /// The containers before the update, if it changed the spec.
    pub(super) previous_containers: Option<Arc<Vec<PodContainer>>>,
}

impl TrackedPod {
    pub(super) fn new(pod: Arc<Pod>) -> Self {
        Self {
            containers: Arc::new(containers(&pod)),
            current: Arc::clone(&pod),
            reported: pod,
            deleted_at: None,
        }
    }

    /// Returns the pod with the status that the worker has computed.
    pub(super) fn current(&self) -> &Arc<Pod> {
        &self.current
    }

    /// Returns the pod with the status that the API server has.
    pub(super) fn reported(&self) -> &Arc<Pod> {
        &self.reported
    }

    pub(super) fn containers(&self) -> &Arc<Vec<PodContainer>> {
        &self.containers
    }

    pub(super) fn container(&self, name: &str) -> Option<&PodContainer> {
        self.containers.iter().find(|container| container.name() == name)
    }

    pub(super) fn deleted_at(&self) -> Option<Timestamp> {
        self.deleted_at
    }

    /// Returns the inputs of the pod's plan and status.
    pub(super) fn input<'a>(
        &'a self,
        observed: &'a ObservedPod,
        state: &'a PodWorkerState,
        now: Timestamp,
    ) -> PodSyncInput<'a> {
        PodSyncInput { pod: &self.current, containers: &self.containers, observed, state, now }
    }

    /// Returns whether no kubelet has reported a status for the pod yet.
    pub(super) fn is_new(&self) -> bool {
        self.current.status.as_ref().is_none_or(|status| status.start_time.is_none())
    }

    /// Returns whether the API server has the status that the worker has computed.
    pub(super) fn is_fully_reported(&self) -> bool {
        Arc::ptr_eq(&self.current, &self.reported)
    }

    /// Returns whether the worker has seen the resourceVersion of this encoded pod, or a later one.
    pub(super) fn has_version_of(&self, pod: &str) -> bool {
        let Ok(version) = ObjectIdentity::of(pod).version.parse::<u64>() else { return false };
        resource_version(&self.current).is_some_and(|seen| seen >= version)
    }

    pub(super) fn mark_deleted(&mut self, at: Timestamp) {
        self.deleted_at.get_or_insert(at);
    }

    /// Sets the worker's status. A decoded pod takes 10 KB or more, so it is copied only if the status differs
    /// from the API server's.
    pub(super) fn set_status(&mut self, status: PodStatus) {
        if self.reported.status.as_ref() == Some(&status) {
            self.current = Arc::clone(&self.reported);
        } else if self.current.status.as_ref() != Some(&status) {
            Arc::make_mut(&mut self.current).status = Some(status);
        }
    }

    /// Applies a new version of the pod.
    pub(super) fn apply(&mut self, pod: Arc<Pod>, observed: &ObservedPod) -> PodChange {
        if Arc::ptr_eq(&pod, &self.reported) {
            return PodChange::default();
        }

        // For a static pod, the response is its mirror pod, of which only the status is used.
        let pod = if is_mirror(&pod) { Arc::new(with_mirror_status(&self.current, Some(&pod))) } else { pod };

        // The response to a status patch may overtake the watch, so ignore older versions.
        if let Some(new) = resource_version(&pod)
            && let Some(old) = resource_version(&self.current)
            && new < old
        {
            return PodChange::default();
        }

        let change = self.change_to(&pod, observed);
        if change.previous_containers.is_some() {
            self.containers = Arc::new(containers(&pod));
        }

        // The worker's status may not have been reported yet, so it is merged into the new version.
        let local = if change.adopts_status { None } else { self.current.status.clone() };
        let status = merge_update(local, &self.reported, &pod);
        self.current = Arc::clone(&pod);
        self.reported = pod;
        self.set_status(status);
        change
    }

    /// Applies the response to a status patch. Its spec is ignored, because spec changes and allocated
    /// resources come only through the kubelet's updates.
    pub(super) fn apply_patch_response(&mut self, response: Pod, observed: &ObservedPod) -> PodChange {
        if response.metadata.generation == self.current.metadata.generation {
            return self.apply(Arc::new(Pod { spec: self.current.spec.clone(), ..response }), observed);
        }

        // The metadata of another generation would not match the worker's spec, so only the version and the
        // status are taken.
        Arc::make_mut(&mut self.current).metadata.resource_version = response.metadata.resource_version;
        self.reported = Arc::new(Pod { status: response.status, ..Pod::clone(&self.current) });
        PodChange::default()
    }

    /// Drops the decoded pod in favour of `stored`, if that is the same pod and its status is fully reported.
    /// If this returns `true`, nothing but [`unpack`](Self::unpack) may follow.
    pub(super) fn pack(&mut self, stored: &CompressiblePod, dictionary: &CompressionDictionary) -> bool {
        let is_packed = self.is_fully_reported() && stored.pack(&self.reported, dictionary);
        if is_packed {
            self.current = PLACEHOLDER_POD.clone();
            self.reported = PLACEHOLDER_POD.clone();
            self.containers = Arc::default();
        }
        is_packed
    }

    pub(super) fn unpack(&mut self, stored: &CompressiblePod) {
        *self = Self { deleted_at: self.deleted_at, ..Self::new(stored.get()) };
    }

    fn change_to(&self, pod: &Pod, observed: &ObservedPod) -> PodChange {
        let old = &self.current.metadata;
        let new = &pod.metadata;
        let has_new_spec = self.current.spec != pod.spec;
        let is_relabelled = old.labels != new.labels || old.annotations != new.annotations;

        let outdates_downward_api = (has_new_spec || is_relabelled) && uses_downward_api(pod);
        // A new ephemeral container may be the first to mount a volume.
        let uses_other_volumes = has_new_spec && used_volumes(pod).ne(used_volumes(&self.current));

        PodChange {
            is_deletion_requested: old.deletion_timestamp.is_none() && new.deletion_timestamp.is_some(),
            outdates_volumes: outdates_downward_api || uses_other_volumes,
            adopts_status: self.is_first_mirror(pod, observed),
            is_resized: has_new_spec && is_resized(&self.current, pod),
            previous_containers: if has_new_spec { Some(Arc::clone(&self.containers)) } else { None },
        }
    }

    /// Returns whether this is the first mirror pod that a static pod's worker sees, and an earlier kubelet
    /// reported a container there that is still running.
    fn is_first_mirror(&self, pod: &Pod, observed: &ObservedPod) -> bool {
        // A static pod gets its resourceVersion from its mirror pod.
        if !is_static(pod) || resource_version(&self.current).is_some() {
            return false;
        }

        let reported = pod.status.as_ref().and_then(|status| status.container_statuses.as_deref());
        reported
            .unwrap_or_default()
            .iter()
            .filter_map(|status| status.container_id.as_deref())
            .any(|container_id| is_container_alive(observed, container_id))
    }
}

/// Returns whether the container with this `containerID`, of the form `RUNTIME://ID`, is alive.
fn is_container_alive(observed: &ObservedPod, container_id: &str) -> bool {
    observed
        .containers()
        .iter()
        .any(|container| is_alive(container) && container_id.ends_with(&format!("//{}", container.id)))
}

/// Returns a pod's resourceVersion as a number.
fn resource_version(pod: &Pod) -> Option<u64> {
    pod.metadata.resource_version.as_deref()?.parse().ok()
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;

    pub(in crate::worker) fn pod(version: u32, image: &str) -> Arc<Pod> {
        let metadata = json!({"name": "p", "resourceVersion": version.to_string()});
        let spec = json!({"containers": [{"name": "c", "image": image}]});
        Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": spec, "status": {}})).unwrap())
    }

    pub(in crate::worker) fn running() -> PodStatus {
        PodStatus { phase: Some("Running".to_owned()), ..PodStatus::default() }
    }

    #[test]
    fn pod_update_keeps_the_unreported_status() {
        let mut tracked = TrackedPod::new(pod(1, "old"));
        tracked.set_status(running());

        let change = tracked.apply(pod(2, "new"), &ObservedPod::default());
        assert_eq!(change.previous_containers.unwrap()[0].spec.image.as_deref(), Some("old"));
        assert_eq!(tracked.containers()[0].spec.image.as_deref(), Some("new"));
        assert_eq!(tracked.current().status.as_ref().unwrap().phase, running().phase);
        assert!(!tracked.is_fully_reported());
    }

    #[test]
    fn older_pod_version_is_ignored() {
        let mut tracked = TrackedPod::new(pod(10, "new"));
        assert!(tracked.apply(pod(9, "old"), &ObservedPod::default()).previous_containers.is_none());
        assert_eq!(tracked.current(), &pod(10, "new"));
    }
}
