//! What is remembered of one container or sandbox.

use jiff::Timestamp;

use super::load::Load;
use crate::seam::{ContainerState, ContainerStats, ContainerStatus, Resources};

#[derive(Debug)]
pub(super) struct Container {
    pub(super) status: ContainerStatus,
    pub(super) pod_uid: String,
    pub(super) resources: Resources,
    pub(super) cdi_devices: Vec<String>,
    pub(super) load: Load,
}

impl Container {
    /// CPU time that it seems to have used so far; nothing when it does not run.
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
