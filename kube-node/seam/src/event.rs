//! Container runtime events.

use super::{ContainerId, SandboxId};

/// A container runtime event. It is only a hint to re-read the state, so lost or duplicate events are harmless.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuntimeEvent {
    /// The UID of the affected pod; empty for [`RuntimeEventKind::Lagged`].
    pub pod_uid: String,
    /// The kind of event.
    pub kind: RuntimeEventKind,
}

/// Kinds of [`RuntimeEvent`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RuntimeEventKind {
    /// A container was created.
    ContainerCreated(ContainerId),
    /// A container's process was started.
    ContainerStarted(ContainerId),
    /// A container's process exited on its own or was stopped.
    ContainerExited(ContainerId),
    /// A container was removed.
    ContainerRemoved(ContainerId),
    /// A sandbox became ready, stopped or was removed.
    SandboxChanged(SandboxId),
    /// Events were lost because the subscriber was slow or the connection broke. The subscriber must relist.
    Lagged,
}
