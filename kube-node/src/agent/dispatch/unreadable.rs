//! Handles pods from the API server that cannot be deserialized.

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube_ctrl_informer::UndecodableObject;

use super::{PodDispatcher, uid_of};
use crate::pod::mirror::is_mirror;

impl PodDispatcher {
    /// Handles a pod that cannot be deserialized. A running pod continues with its last known spec until it
    /// is deleted. A pod whose spec was never readable is not started, and any containers from an earlier
    /// kubelet process are left alone until it is deleted.
    pub(in crate::agent) fn handle_unreadable(&mut self, object: &UndecodableObject) {
        let status: PodStatus = object.part("status");
        let mut pod = Pod { metadata: object.metadata.clone(), spec: None, status: Some(status) };
        let uid = uid_of(&pod);
        pod.spec = self.table.get(&uid).and_then(|cached| cached.spec.clone());
        if pod.spec.is_some() || pod.metadata.deletion_timestamp.is_some() || is_mirror(&pod) {
            return self.apply(pod);
        }
        if let Some(listing) = &mut self.listing {
            listing.insert(uid.clone());
        }
        self.unreadable.insert(uid);
    }
}
