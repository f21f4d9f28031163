//! The container manager, which applies the node's resource policies to pods, like upstream's `cm` package.

mod assignment;
mod cgroup_reconciler;
mod cpusets;
mod limits;
mod pid_limits;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
};

use super::{devices::DeviceManager, resource_managers::ResourceManager};
use crate::{
    config::{Capacity, Config, MemoryEnforcement},
    seam::Runtime,
    state::{
        events::KubeletEventRecorder, metrics::KubeletMetrics, termination_stages::PodTerminationTracker,
    },
};

pub(crate) use cgroup_reconciler::{memory_enforcement, run_cgroup_reconciler};
pub(crate) use limits::check_runtime_support;

/// Assigns CPUs, memory and devices to pods, computes their cgroup settings, and keeps those applied.
pub(crate) struct ContainerManager {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) config: Arc<Config>,
    pub(crate) events: KubeletEventRecorder,
    pub(crate) metrics: KubeletMetrics,
    pub(crate) stages: PodTerminationTracker,
    pub(crate) devices: Arc<DeviceManager>,
    pub(crate) resource_manager: Arc<ResourceManager>,
    /// The capacity that the node reports.
    pub(crate) capacity: Capacity,
    pub(crate) memory_enforcement: MemoryEnforcement,
    /// The PIDs that the host has for `kubepods`. The cgroup reconciler sets this, unless PIDs cannot be limited.
    pub(crate) pids_ceiling: AtomicU64,
    /// The PIDs that each pod of a namespace may still take, on a node that has few.
    pub(crate) pid_headrooms: parking_lot::Mutex<BTreeMap<String, u64>>,
    /// Pod workers hold this lock shared while they change their pod's cgroup. The cgroup reconciler holds it
    /// exclusively.
    pub(crate) cgroup_lock: tokio::sync::RwLock<()>,
}
