//! Gang scheduling state, and the subset of the snapshot that PreEnqueue plugins can read.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, LazyLock};

use crate::workload::{self, PodGroupPolicy, Workload};

use super::map::CowMap;
use super::{Devices, Snapshot};
use crate::pod::PodInfo;

/// The key of a Workload's pod group: `namespace/workload/group/replica`.
#[doc(alias = "PodGroup")]
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GangKey(Arc<str>);

impl GangKey {
    /// Returns the pod group that the pod's `workloadRef` names, if any.
    #[must_use]
    pub fn of(pod: &PodInfo) -> Option<Self> {
        let reference = workload::reference(pod)?;
        let replica = reference.pod_group_replica_key.as_deref().unwrap_or_default();
        let key = format!("{}/{}/{}/{replica}", pod.namespace(), reference.name, reference.pod_group);
        Some(Self(key.into()))
    }
}

/// The Workloads, and the member pods of their pod groups.
#[derive(Clone, Default)]
pub struct Gangs {
    /// The Workloads, by `namespace/name`.
    workloads: CowMap<Arc<str>, Arc<Workload>>,
    /// The keys of each group's pods, both assigned and pending.
    members: CowMap<GangKey, Arc<BTreeSet<Arc<str>>>>,
    /// The group of each member pod, by pod key.
    groups: CowMap<Arc<str>, GangKey>,
    /// The number of pods that belong to a group.
    count: usize,
}

impl fmt::Debug for Gangs {
    /// Prints only the number of member pods, because the full state can be very long.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gangs").field("count", &self.count).finish_non_exhaustive()
    }
}

impl Gangs {
    /// Adds or replaces the Workload `namespace/name`.
    pub fn upsert_workload(&mut self, key: &str, workload: Workload) {
        self.workloads.insert(key.into(), Arc::new(workload));
    }

    /// Removes a Workload.
    pub fn remove_workload(&mut self, key: &str) {
        self.workloads.remove(key);
    }

    /// The Workload with the key `namespace/name`.
    #[must_use]
    pub fn workload(&self, key: &str) -> Option<&Arc<Workload>> {
        self.workloads.get(key)
    }

    /// The scheduling policy of a Workload's pod group.
    #[must_use]
    pub fn policy<'a>(workload: &'a Workload, group: &str) -> Option<&'a PodGroupPolicy> {
        workload.spec.pod_groups.iter().find(|other| other.name == group).map(|group| &group.policy)
    }

    /// Adds a pod to its group, assigned or not. Returns whether it is a new member.
    pub fn join(&mut self, pod: &PodInfo) -> bool {
        let Some(group) = GangKey::of(pod) else { return false };
        if self.groups.get(&*pod.key) == Some(&group) {
            return false;
        }
        self.leave(&pod.key);
        self.count += 1;
        let mut members = self.members.remove(&group).unwrap_or_default();
        Arc::make_mut(&mut members).insert(Arc::clone(&pod.key));
        self.members.insert(group.clone(), members);
        self.groups.insert(Arc::clone(&pod.key), group);
        true
    }

    /// Removes the pod with this key from its group.
    pub fn leave(&mut self, pod: &str) {
        if self.count == 0 {
            return;
        }
        let Some(group) = self.groups.remove(pod) else { return };
        self.count -= 1;
        let Some(mut members) = self.members.remove(&group) else { return };
        Arc::make_mut(&mut members).remove(pod);
        if !members.is_empty() {
            self.members.insert(group, members);
        }
    }

    /// Whether the pod with this key is in a group.
    #[must_use]
    pub fn has(&self, pod: &str) -> bool {
        self.count > 0 && self.groups.get(pod).is_some()
    }

    /// The keys of a group's pods.
    pub fn members(&self, group: &GangKey) -> impl Iterator<Item = &Arc<str>> {
        self.members.get(group).into_iter().flat_map(|members| members.iter())
    }
}

/// The cluster state visible to PreEnqueue plugins.
#[derive(Debug, Clone)]
pub struct GateView {
    devices: Arc<Devices>,
    gangs: Arc<Gangs>,
}

impl Default for GateView {
    /// Returns the state of a cluster without devices or Workloads. It is shared, so this does not allocate.
    fn default() -> Self {
        static EMPTY: LazyLock<GateView> =
            LazyLock::new(|| GateView { devices: Arc::default(), gangs: Arc::default() });
        EMPTY.clone()
    }
}

impl GateView {
    /// The DRA state: devices and ResourceClaims.
    #[must_use]
    pub fn devices(&self) -> &Devices {
        &self.devices
    }

    /// Workloads and their pods.
    #[must_use]
    pub(crate) fn gangs(&self) -> &Gangs {
        &self.gangs
    }
}

impl Snapshot {
    /// Workloads and their pods.
    #[must_use]
    pub(crate) fn gangs(&self) -> &Gangs {
        &self.gangs
    }

    /// Returns mutable access to Workloads and their pods. Copies of the snapshot are unaffected.
    pub(crate) fn gangs_mut(&mut self) -> &mut Gangs {
        Arc::make_mut(&mut self.gangs)
    }

    /// The current state for PreEnqueue plugins; O(1).
    #[must_use]
    pub fn gate_view(&self) -> GateView {
        GateView { devices: Arc::clone(&self.devices), gangs: Arc::clone(&self.gangs) }
    }
}
