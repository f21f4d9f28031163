//! What is remembered of one container or sandbox.

use jiff::Timestamp;

use super::{load::Load, tags::Tags};
use crate::seam::{ContainerState, ContainerStats, ContainerStatus, Resources, SandboxStatus};

#[derive(Debug)]
pub(super) struct Container {
    /// Without what `tags` has.
    pub(super) status: ContainerStatus,
    pub(super) tags: Tags,
    pub(super) pod_uid: String,
    pub(super) resources: Resources,
    pub(super) cdi_devices: Vec<String>,
    pub(super) load: Load,
}

#[derive(Debug)]
pub(super) struct Sandbox {
    /// Without what `tags` has.
    pub(super) status: SandboxStatus,
    pub(super) tags: Tags,
}

impl Sandbox {
    pub(super) fn shown(&self) -> SandboxStatus {
        let (labels, annotations) = self.tags.read();
        SandboxStatus { labels, annotations, ..self.status.clone() }
    }
}

impl Container {
    pub(super) fn shown(&self) -> ContainerStatus {
        let (labels, annotations) = self.tags.read();
        ContainerStatus { labels, annotations, ..self.status.clone() }
    }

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
