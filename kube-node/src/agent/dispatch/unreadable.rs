//! Handles pods from the API server that cannot be deserialized.

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube_ctrl_informer::UndecodableObject;

use super::PodDispatcher;
use crate::pod::{mirror::is_mirror, uid::PodUid};

impl PodDispatcher {
    /// Handles a pod that cannot be deserialized. A running pod continues with its last known spec until it
    /// is deleted. A pod whose spec was never readable is not started, and any containers from an earlier
    /// kubelet process are left alone until it is deleted.
    pub(in crate::agent) fn handle_unreadable(&mut self, object: &UndecodableObject) {
        let status: PodStatus = object.part("status");
        let mut pod = Pod { metadata: object.metadata.clone(), spec: None, status: Some(status) };
        let uid = PodUid::of(&pod);
        pod.spec = self.table.get(uid.as_str()).and_then(|cached| cached.spec.clone());

        // Stopping a pod needs no spec, and neither does tracking a mirror pod.
        if pod.spec.is_some() || pod.metadata.deletion_timestamp.is_some() || is_mirror(&pod) {
            self.apply(pod);
            return;
        }

        tracing::debug!(%uid, "not starting a pod whose spec cannot be deserialized");
        self.mark_listed(&uid);
        self.pods.mark_unreadable(&uid);
    }
}
