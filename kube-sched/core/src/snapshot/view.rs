//! A read-only view of one node in a snapshot.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Taint;

use super::{NodeId, Snapshot, TaintSet};
use crate::host_port::HostPort;
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::resources::{Amounts, amount_of};

/// The interned ID of a label key in a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LabelKey(pub(crate) u32);

/// The interned ID of a label value in a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LabelValue(pub(crate) u32);

/// A read-only handle to a node in a snapshot; it copies none of the node's data.
#[derive(Debug, Clone, Copy)]
pub struct NodeView<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) id: NodeId,
}

impl<'a> NodeView<'a> {
    /// The node's ID.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The parsed Node object, if the node exists.
    #[must_use]
    pub fn info(&self) -> Option<&'a Arc<NodeInfo>> {
        self.snapshot.infos.get(self.id.index())?.as_ref()
    }

    /// The node's name.
    #[must_use]
    pub fn name(&self) -> &'a str {
        self.info().map_or("", |info| &*info.name)
    }

    /// The node's allocatable resources.
    #[must_use]
    pub fn allocatable(&self) -> Amounts {
        self.snapshot.allocatable.at(self.id.index())
    }

    /// The total requests of the node's pods; `pods` is the number of pods.
    #[must_use]
    pub fn requested(&self) -> Amounts {
        self.snapshot.requested.at(self.id.index())
    }

    /// The total requests of the node's pods, with the non-zero defaults used for scoring.
    #[must_use]
    pub fn nonzero_requested(&self) -> Amounts {
        self.snapshot.nonzero.at(self.id.index())
    }

    /// The allocatable and requested amounts of a resource other than the four standard ones.
    #[must_use]
    pub fn extended(&self, name: &str) -> (i64, i64) {
        let allocatable = self.info().map_or(0, |info| amount_of(&info.allocatable.extended, name));
        let requested =
            self.snapshot.extended_requested.get(self.id.index()).map_or(0, |used| amount_of(used, name));
        (allocatable, requested)
    }

    /// Whether the node is cordoned.
    #[must_use]
    pub fn unschedulable(&self) -> bool {
        self.snapshot.unschedulable.at(self.id.index())
    }

    /// The node's taints.
    #[must_use]
    pub fn taints(&self) -> &'a [Taint] {
        self.snapshot.taints.value(self.taint_set()).map_or(&[], TaintSet::taints)
    }

    /// Returns the interned ID of the node's list of taints.
    pub(crate) fn taint_set(&self) -> u32 {
        self.snapshot.taint_sets.at(self.id.index())
    }

    /// The node's value for a label key.
    #[must_use]
    pub fn label(&self, key: LabelKey) -> Option<LabelValue> {
        let labels = self.snapshot.labels.get(self.id.index())?;
        let found = labels.binary_search_by_key(&key.0, |(key, _)| *key).ok()?;
        labels.get(found).map(|(_, value)| LabelValue(*value))
    }

    /// Returns the node's generation, which is renewed whenever the node or its pods change.
    pub(crate) fn stamp(&self) -> u64 {
        self.snapshot.stamps.at(self.id.index())
    }

    /// The host ports in use.
    #[must_use]
    pub(crate) fn ports(&self) -> &'a [HostPort] {
        self.snapshot.ports.get(self.id.index()).map_or(&[], |ports| ports)
    }

    /// The pods assigned to the node, in the order in which they were added.
    #[must_use]
    pub fn pods(&self) -> &'a [Arc<PodInfo>] {
        self.snapshot.pods.get(self.id.index()).map_or(&[], |pods| pods)
    }
}
