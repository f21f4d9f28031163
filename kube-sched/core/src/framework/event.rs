//! Cluster events, the input of queueing hints.

use std::sync::Arc;

use crate::node::NodeInfo;
use crate::pod::PodInfo;

/// A cluster change that may make pending pods schedulable.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum ClusterEvent {
    /// A node was added.
    NodeAdded(Arc<NodeInfo>),
    /// A node changed in a way that affects scheduling.
    NodeUpdated {
        /// The object before the update.
        old: Arc<NodeInfo>,
        /// The object after the update.
        new: Arc<NodeInfo>,
    },
    /// A node was deleted.
    NodeRemoved(Arc<NodeInfo>),
    /// A pod was assigned to a node, by this scheduler or another.
    PodPlaced(Arc<PodInfo>),
    /// An assigned pod's metadata, spec or requests changed.
    PlacedPodUpdated {
        /// The object before the update.
        old: Arc<PodInfo>,
        /// The object after the update.
        new: Arc<PodInfo>,
    },
    /// An assigned pod was deleted or finished.
    PodRemoved(Arc<PodInfo>),
    /// The unschedulable pod itself was updated.
    PodUpdated {
        /// The object before the update.
        old: Arc<PodInfo>,
        /// The object after the update.
        new: Arc<PodInfo>,
    },
    /// A storage object was added, updated or deleted.
    StorageChanged {
        /// The `namespace/name` key, if the object is a PVC.
        claim: Option<Arc<str>>,
    },
    /// A ResourceClaim was added or updated.
    ClaimChanged {
        /// The claim's `namespace/name` key.
        key: Arc<str>,
        /// Whether the claim is new.
        created: bool,
        /// Whether the claim was deallocated.
        deallocated: bool,
        /// Whether the claim's status changed.
        status: bool,
    },
    /// A DeviceClass was added or updated.
    DeviceClassChanged,
    /// The devices in a driver's ResourceSlices changed.
    DevicesChanged,
    /// A pod was added to a Workload's pod group, whether or not it is assigned to a node.
    GangMemberArrived(Arc<PodInfo>),
    /// A Workload was added or updated.
    WorkloadChanged {
        /// The Workload's `namespace/name` key.
        key: Arc<str>,
    },
    /// A wildcard event that no plugin may ignore, such as an informer restart.
    Unknown,
}

/// Upstream's event label for the addition of an unscheduled pod.
pub const POD_ADDED: &str = "UnschedulablePodAdd";

/// The kinds of [`ClusterEvent`]s.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum EventKind {
    /// A node was added.
    NodeAdded,
    /// A node changed.
    NodeUpdated,
    /// A node was deleted.
    NodeRemoved,
    /// A pod was assigned to a node.
    PodPlaced,
    /// An assigned pod's metadata, spec or requests changed.
    PlacedPodUpdated,
    /// An assigned pod was deleted.
    PodRemoved,
    /// The unschedulable pod itself was updated.
    PodUpdated,
    /// A storage object changed.
    StorageChanged,
    /// A ResourceClaim changed.
    ClaimChanged,
    /// A DeviceClass changed.
    DeviceClassChanged,
    /// The devices in a ResourceSlice changed.
    DevicesChanged,
    /// A member of a pod group was added.
    GangMemberArrived,
    /// A Workload changed.
    WorkloadChanged,
    /// A wildcard event that no plugin may ignore.
    Unknown,
}

impl EventKind {
    /// All event kinds.
    // A new variant must be added here: the scheduling queue has an array of this length, indexed by discriminant.
    pub const ALL: &[Self] = &[
        Self::NodeAdded,
        Self::NodeUpdated,
        Self::NodeRemoved,
        Self::PodPlaced,
        Self::PlacedPodUpdated,
        Self::PodRemoved,
        Self::PodUpdated,
        Self::StorageChanged,
        Self::ClaimChanged,
        Self::DeviceClassChanged,
        Self::DevicesChanged,
        Self::GangMemberArrived,
        Self::WorkloadChanged,
        Self::Unknown,
    ];
}

impl ClusterEvent {
    /// Returns the kind of this event.
    #[must_use]
    pub fn kind(&self) -> EventKind {
        match self {
            Self::NodeAdded(_) => EventKind::NodeAdded,
            Self::NodeUpdated { .. } => EventKind::NodeUpdated,
            Self::NodeRemoved(_) => EventKind::NodeRemoved,
            Self::PodPlaced(_) => EventKind::PodPlaced,
            Self::PlacedPodUpdated { .. } => EventKind::PlacedPodUpdated,
            Self::PodRemoved(_) => EventKind::PodRemoved,
            Self::PodUpdated { .. } => EventKind::PodUpdated,
            Self::StorageChanged { .. } => EventKind::StorageChanged,
            Self::ClaimChanged { .. } => EventKind::ClaimChanged,
            Self::DeviceClassChanged => EventKind::DeviceClassChanged,
            Self::DevicesChanged => EventKind::DevicesChanged,
            Self::GangMemberArrived(_) => EventKind::GangMemberArrived,
            Self::WorkloadChanged { .. } => EventKind::WorkloadChanged,
            Self::Unknown => EventKind::Unknown,
        }
    }

    /// The event's label value in upstream's metrics.
    #[must_use]
    pub fn label(&self) -> &'static str {
        match self.kind() {
            EventKind::NodeAdded => "NodeAdd",
            EventKind::NodeUpdated => "NodeUpdate",
            EventKind::NodeRemoved => "NodeDelete",
            EventKind::PodPlaced => "AssignedPodAdd",
            EventKind::PlacedPodUpdated => "AssignedPodUpdate",
            EventKind::PodRemoved => "AssignedPodDelete",
            EventKind::PodUpdated => "UnschedulablePodUpdate",
            EventKind::StorageChanged => "StorageChange",
            EventKind::ClaimChanged => "ResourceClaimUpdate",
            EventKind::DeviceClassChanged => "DeviceClassUpdate",
            EventKind::DevicesChanged => "ResourceSliceUpdate",
            EventKind::GangMemberArrived => POD_ADDED,
            EventKind::WorkloadChanged => "WorkloadAdd",
            EventKind::Unknown => "Unknown",
        }
    }

    /// Returns the new state of the node, for a node add or update event.
    #[must_use]
    pub fn node(&self) -> Option<&Arc<NodeInfo>> {
        match self {
            Self::NodeAdded(node) | Self::NodeUpdated { new: node, .. } => Some(node),
            _ => None,
        }
    }
}
