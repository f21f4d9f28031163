//! Resource pools of devices, as drivers publish them in ResourceSlices.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::core::v1::NodeSelector;
use k8s_openapi::api::resource::v1::{Counter, Device as DeviceObject, DeviceTaint, ResourceSlice};
use kube_api_values::quantity::parse_nanos;

use super::attributes::DeviceFacts;
use crate::node::NodeInfo;
use crate::selector::term_matches;

/// Identifies a resource pool: pool names are scoped to their driver.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct PoolId {
    /// The name of the pool's driver.
    pub driver: Arc<str>,
    /// The pool's name.
    pub name: Arc<str>,
}

impl fmt::Display for PoolId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.driver, self.name)
    }
}

/// The nodes that can access a device.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum DeviceNodeAccess {
    /// Only the named node has access.
    Node(Arc<str>),
    /// The nodes that match this selector have access.
    Selector(Arc<NodeSelector>),
    /// All nodes have access.
    Everywhere,
    /// Each device has its own node selection.
    PerDevice,
    /// An unknown kind of node selection; no node has access.
    Unknown,
}

impl DeviceNodeAccess {
    fn new(node: Option<&String>, all: Option<bool>, selector: Option<&NodeSelector>) -> Self {
        if let Some(name) = node
            && !name.is_empty()
        {
            Self::Node(name.as_str().into())
        } else if all == Some(true) {
            Self::Everywhere
        } else if let Some(selector) = selector {
            Self::Selector(Arc::new(selector.clone()))
        } else {
            Self::Unknown
        }
    }

    /// Whether `node` has access to the device.
    #[must_use]
    pub(crate) fn is_reachable_from(&self, node: &NodeInfo) -> bool {
        match self {
            Self::Node(name) => *name == node.name,
            Self::Selector(selector) => node_selector_matches(selector, node),
            Self::Everywhere => true,
            Self::PerDevice | Self::Unknown => false,
        }
    }
}

/// Whether a `NodeSelector` matches a node.
pub(crate) fn node_selector_matches(selector: &NodeSelector, node: &NodeInfo) -> bool {
    selector.node_selector_terms.iter().any(|term| term_matches(term, &node.name, &node.labels))
}

/// Shared counters by counter set and name, in nano-units.
pub(crate) type Counters = BTreeMap<(Arc<str>, Arc<str>), i128>;

/// A parsed device from a ResourceSlice.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Device {
    /// The device's name, unique within its pool.
    pub name: Arc<str>,
    /// The driver, attributes and capacities that CEL selectors can read.
    pub facts: DeviceFacts,
    /// The nodes that can access the device, if its ResourceSlice uses per-device node selection.
    pub reachable: DeviceNodeAccess,
    /// The device's taints.
    pub taints: Vec<DeviceTaint>,
    /// The shared counters that the device consumes.
    pub consumes: Counters,
    /// Whether the device has binding conditions, which must be met after allocation.
    pub has_binding_conditions: bool,
}

impl Device {
    fn parse(driver: &Arc<str>, device: &DeviceObject) -> Self {
        let mut consumes = Counters::new();
        for consumption in device.consumes_counters.iter().flatten() {
            add_counters(&mut consumes, &consumption.counter_set, &consumption.counters);
        }

        Self {
            name: device.name.as_str().into(),
            facts: DeviceFacts::parse(driver, device),
            reachable: DeviceNodeAccess::new(
                device.node_name.as_ref(),
                device.all_nodes,
                device.node_selector.as_ref(),
            ),
            taints: device.taints.clone().unwrap_or_default(),
            consumes,
            has_binding_conditions: device.binding_conditions.as_ref().is_some_and(|all| !all.is_empty()),
        }
    }
}

/// Adds the counters of one set. A malformed quantity, which the API server would reject, counts as zero.
fn add_counters(all: &mut Counters, set: &str, counters: &BTreeMap<String, Counter>) {
    let set: Arc<str> = set.into();
    for (name, counter) in counters {
        let amount = parse_nanos(&counter.value.0).unwrap_or_default();
        all.insert((Arc::clone(&set), name.as_str().into()), amount);
    }
}

/// A parsed ResourceSlice.
#[doc(alias = "ResourceSlice")]
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Slice {
    /// The ResourceSlice's name.
    pub name: Arc<str>,
    /// The pool that the slice belongs to.
    pub pool: PoolId,
    /// The pool generation that the slice belongs to.
    pub generation: i64,
    /// The number of slices in that pool generation (`resourceSliceCount`).
    pub count: i64,
    /// The nodes that can access the slice's devices.
    pub reachable: DeviceNodeAccess,
    /// The devices in the slice.
    pub devices: Vec<Device>,
    /// The shared counters that the slice defines for its pool.
    pub counters: Counters,
}

impl Slice {
    /// Parses a ResourceSlice.
    #[must_use]
    pub(crate) fn parse(slice: &ResourceSlice) -> Self {
        let spec = &slice.spec;
        let driver: Arc<str> = spec.driver.as_str().into();
        let reachable =
            DeviceNodeAccess::new(spec.node_name.as_ref(), spec.all_nodes, spec.node_selector.as_ref());
        let per_device =
            reachable == DeviceNodeAccess::Unknown && spec.per_device_node_selection == Some(true);
        let mut counters = Counters::new();
        for set in spec.shared_counters.iter().flatten() {
            add_counters(&mut counters, &set.name, &set.counters);
        }

        Self {
            name: slice.metadata.name.as_deref().unwrap_or_default().into(),
            pool: PoolId { driver: Arc::clone(&driver), name: spec.pool.name.as_str().into() },
            generation: spec.pool.generation,
            count: spec.pool.resource_slice_count,
            reachable: if per_device { DeviceNodeAccess::PerDevice } else { reachable },
            devices: spec.devices.iter().flatten().map(|device| Device::parse(&driver, device)).collect(),
            counters,
        }
    }
}

/// A resource pool: the ResourceSlices of its newest generation, and older ones that the driver has not
/// removed yet.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Pool {
    slices: BTreeMap<Arc<str>, Arc<Slice>>,
    newest: i64,
    complete: bool,
    fault: Option<String>,
    counters: Counters,
}

impl Pool {
    /// The slices of the newest generation, sorted by name. Only these are used for allocation.
    pub(crate) fn slices(&self) -> impl Iterator<Item = &Arc<Slice>> {
        self.slices.values().filter(|slice| slice.generation == self.newest)
    }

    /// Whether all slices of the newest generation have been observed.
    #[must_use]
    pub(crate) fn is_complete(&self) -> bool {
        self.complete
    }

    /// Why the pool is invalid and cannot be allocated from, if so.
    #[must_use]
    pub(crate) fn fault(&self) -> Option<&str> {
        self.fault.as_deref()
    }

    /// The counters that the pool's devices share.
    #[must_use]
    pub(crate) fn counters(&self) -> &Counters {
        &self.counters
    }

    pub(super) fn insert(&mut self, slice: Arc<Slice>) {
        self.slices.insert(Arc::clone(&slice.name), slice);
        self.refresh();
    }

    pub(super) fn remove(&mut self, slice: &str) -> Option<Arc<Slice>> {
        let removed = self.slices.remove(slice);
        self.refresh();
        removed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }

    /// Returns a device name that occurs more than once in the pool, if any.
    fn find_duplicate_device(&self) -> Option<&Arc<str>> {
        let mut seen = BTreeSet::new();
        let mut names = self.slices().flat_map(|slice| &slice.devices).map(|device| &device.name);
        names.find(|name| !seen.insert(*name))
    }

    fn refresh(&mut self) {
        self.newest = self.slices.values().map(|slice| slice.generation).max().unwrap_or_default();
        let found = i64::try_from(self.slices().count()).unwrap_or(i64::MAX);
        let expected = self.slices().next().map_or(found, |slice| slice.count);
        self.complete = found == expected;
        self.fault = self.find_duplicate_device().map(|name| format!("duplicate device name {name}"));
        self.counters = self.slices().flat_map(|slice| slice.counters.clone()).collect();
    }
}
