//! Queueing hints for pods that the `DynamicResources` plugin rejected.

use k8s_openapi::api::core::v1::PodResourceClaimStatus;

use super::{DynamicResources, claims, extended};
use crate::framework::{ClusterEvent, EventKind, Hint, QueueingHints};
use crate::pod::PodInfo;

impl QueueingHints for DynamicResources {
    fn events(&self) -> &'static [EventKind] {
        &[
            EventKind::NodeAdded,
            EventKind::NodeUpdated,
            EventKind::ClaimChanged,
            EventKind::DeviceClassChanged,
            EventKind::DevicesChanged,
            EventKind::PodUpdated,
            EventKind::PodRemoved,
            EventKind::Unknown,
        ]
    }

    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        let should_queue = match event {
            ClusterEvent::NodeUpdated { old, new } => {
                old.labels != new.labels || old.allocatable.extended != new.allocatable.extended
            }
            // Deallocated devices may unblock any pod.
            ClusterEvent::ClaimChanged { deallocated: true, .. } => true,
            ClusterEvent::ClaimChanged { key, created, status, .. } => {
                (*created || *status)
                    && (claims::uses(pod, key)
                        || extended::claim_key_of(pod).is_some_and(|own| *own == **key))
            }
            ClusterEvent::PodUpdated { old, new } => {
                new.uid == pod.uid && claim_statuses(old) != claim_statuses(new)
            }
            // A removed pod's claims are deallocated by the controller, but its in-flight allocations are
            // released immediately.
            ClusterEvent::PodRemoved(other) => {
                claims::has_claims(other) || !other.requests.extended.is_empty()
            }
            ClusterEvent::NodeAdded(_)
            | ClusterEvent::DeviceClassChanged
            | ClusterEvent::DevicesChanged
            | ClusterEvent::Unknown => true,
            _ => false,
        };
        if should_queue { Hint::Queue } else { Hint::Skip }
    }
}

fn claim_statuses(pod: &PodInfo) -> Option<&[PodResourceClaimStatus]> {
    pod.status.as_ref()?.resource_claim_statuses.as_deref()
}
