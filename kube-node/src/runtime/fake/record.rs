//! The fake runtime's record of a container.

use jiff::Timestamp;

use super::load::SimulatedUsage;
use crate::seam::{ContainerState, ContainerStats, ContainerStatus, Resources};

#[derive(Debug)]
pub(super) struct FakeContainer {
    pub(super) status: ContainerStatus,
    pub(super) pod_uid: String,
    pub(super) resources: Resources,
    pub(super) cdi_devices: Vec<String>,
    pub(super) load: SimulatedUsage,
}

impl FakeContainer {
    /// Returns the simulated CPU time used so far, or 0 if the container is not running.
    pub(super) fn cpu_nanos(&self, now: Timestamp) -> u64 {
        let since = self.status.started_at.filter(|_| self.status.state == ContainerState::Running);
        since.map_or(0, |since| self.load.cpu_nanos(since, now))
    }

    pub(super) fn stats(&self, now: Timestamp) -> ContainerStats {
        ContainerStats {
            id: self.status.id.clone(),
            at: now,
            cpu_nanos: self.cpu_nanos(now),
            memory_working_set: self.load.memory,
            memory_rss: self.load.memory,
            fs_used: 0,
            pids: 1,
        }
    }
}
