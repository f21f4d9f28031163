//! The fake runtime's record of a container.

use jiff::Timestamp;

use super::{Script, load::SimulatedUsage};
use crate::seam::{ContainerState, ContainerStats, ContainerStatus, FsUsage, Resources};

#[derive(Debug)]
pub(super) struct FakeContainer {
    pub(super) status: ContainerStatus,
    pub(super) pod_uid: String,
    pub(super) resources: Resources,
    pub(super) cdi_devices: Vec<String>,
    /// The usage that applies unless a script sets one.
    pub(super) default_load: SimulatedUsage,
    pub(super) load: SimulatedUsage,
    /// The time of the last change of `load`.
    pub(super) load_since: Timestamp,
    /// The CPU time used until `load_since`.
    pub(super) earlier_cpu_nanos: u64,
}

impl FakeContainer {
    /// Returns the simulated CPU time used so far, or 0 if the container is not running.
    pub(super) fn cpu_nanos(&self, now: Timestamp) -> u64 {
        if self.status.state != ContainerState::Running {
            return 0;
        }
        self.earlier_cpu_nanos.saturating_add(self.load.cpu_nanos(self.load_since, now))
    }

    /// Applies the script's usage from `now` on.
    pub(super) fn set_usage(&mut self, script: &Script, now: Timestamp) {
        self.earlier_cpu_nanos = self.cpu_nanos(now);
        self.load_since = now;
        self.load.cpu_millis = script.cpu_millis.unwrap_or(self.default_load.cpu_millis);
        self.load.memory = script.memory_bytes.unwrap_or(self.default_load.memory);
    }

    pub(super) fn stats(&self, now: Timestamp) -> ContainerStats {
        ContainerStats {
            id: self.status.id.clone(),
            at: now,
            cpu_nanos: self.cpu_nanos(now),
            memory_working_set: self.load.memory,
            memory_rss: self.load.memory,
            writable_layer: FsUsage::default(),
            pids: 1,
        }
    }
}
