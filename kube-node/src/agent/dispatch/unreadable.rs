//! Pods from the API server that cannot be deserialized.

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube_ctrl_informer::Unreadable;

use super::{Dispatcher, uid_of};
use crate::pod::mirror::is_mirror;

impl Dispatcher {
    /// A pod is there and cannot be read. One that runs here goes on as it was specified before, and ends when it is deleted. One that nobody here
    /// has been able to read does not begin; what may run of it from the time of an earlier kubelet is left alone until it is deleted.
    pub(in crate::agent) fn unreadable(&mut self, object: &Unreadable) {
        let status: PodStatus = object.part("status");
        let mut pod = Pod { metadata: object.metadata.clone(), spec: None, status: Some(status) };
        let uid = uid_of(&pod);
        pod.spec = self.table.get(&uid).and_then(|known| known.spec.clone());
        if pod.spec.is_some() || pod.metadata.deletion_timestamp.is_some() || is_mirror(&pod) {
            return self.apply(pod);
        }
        if let Some(listing) = &mut self.listing {
            listing.insert(uid.clone());
        }
        self.unreadable.insert(uid);
    }
}
