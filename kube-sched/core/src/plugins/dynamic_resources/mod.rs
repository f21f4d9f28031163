//! Dynamic resource allocation (DRA) for devices such as GPUs and NICs, which drivers publish and
//! ResourceClaims request.
//!
//! Devices and claims are stored in the [`Snapshot`](crate::Snapshot); see [`Devices`](crate::snapshot::Devices).

mod allocate;
mod args;
mod claims;
mod class_usage;
#[cfg(feature = "client")]
mod conditions;
mod extended;
mod filter;
mod hints;
mod post_filter;
#[cfg(feature = "client")]
mod pre_bind;
mod pre_filter;
mod reserve;
mod score;
mod selector;

#[cfg(test)]
mod extended_tests;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use args::DeviceFeatures;
pub(crate) use class_usage::ClassDevices;
pub use selector::{
    BuiltinSelectors, DeviceSelector, MAX_SELECTOR_COST, MAX_SELECTOR_LENGTH, SelectorCompiler,
};

use crate::framework::Plugin;
use selector::SelectorCache;

/// Dynamic resource allocation (DRA): filters for nodes with access to devices that satisfy the pod's ResourceClaims,
/// and allocates and reserves the claims before the pod is bound. Nodes that meet a request with an earlier one of its
/// `firstAvailable` alternatives score higher.
///
/// An extended resource that a DeviceClass provides is allocated from that class, on nodes that do not advertise it.
///
/// Unlike upstream, a device selector that fails during victim selection rejects only that node, and does not abort the
/// preemption. On a node with too few free devices for a request, the selector is not evaluated, so it cannot fail.
#[doc(alias = "DRA")]
#[derive(Debug, Clone)]
pub struct DynamicResources {
    /// The enabled feature gates.
    pub(crate) features: DeviceFeatures,
    /// The allocator's cost budget for one scheduling attempt, across all nodes.
    budget: u64,
    /// How long a pod waits for its devices' binding conditions.
    binding_timeout: Duration,
    selectors: Arc<SelectorCache>,
}

impl DynamicResources {
    /// The plugin's name.
    pub const NAME: &str = "DynamicResources";

    /// Uses a custom compiler for device selectors.
    #[must_use]
    pub fn with_selectors(mut self, compiler: Arc<dyn SelectorCompiler>) -> Self {
        self.selectors = Arc::new(SelectorCache::new(compiler));
        self
    }
}

impl Plugin for DynamicResources {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    crate::takes_part!(PreEnqueue, PreFilter, Filter, PostFilter, Score, Reserve, PreBind, QueueingHints);

    fn fork(self: Arc<Self>) -> Option<Arc<dyn Plugin>> {
        // Its reservations are in the snapshot.
        Some(self)
    }
}
