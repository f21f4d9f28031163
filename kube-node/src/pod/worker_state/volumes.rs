//! Whether a pod's volumes are mounted and up to date.

use jiff::Timestamp;

/// Whether the pod's volumes are mounted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum VolumeMountState {
    #[default]
    Unknown,
    Mounted,
    /// The persistent volumes of a suspended pod are unmounted, and it has kept its own.
    Released,
    Unmounted,
}

/// The state of a pod's volumes as a whole.
#[derive(Debug, Clone, Default)]
pub(crate) struct VolumeState {
    mount: VolumeMountState,
    /// The earliest time for the next attempt to mount or unmount.
    pub(crate) retry_at: Option<Timestamp>,
    /// Whether the source of a volume has changed since the last mount began.
    is_outdated: bool,
}

impl VolumeState {
    pub(crate) fn is_mounted(&self) -> bool {
        self.mount == VolumeMountState::Mounted
    }

    pub(crate) fn is_unmounted(&self) -> bool {
        self.mount == VolumeMountState::Unmounted
    }

    /// Returns whether no persistent volume is mounted.
    pub(crate) fn is_released(&self) -> bool {
        matches!(self.mount, VolumeMountState::Released | VolumeMountState::Unmounted)
    }

    /// Returns whether mounted volumes are outdated or due for their renewal at `resync_at`. Mounting them
    /// again updates their contents.
    pub(crate) fn needs_remount(&self, resync_at: Option<Timestamp>, now: Timestamp) -> bool {
        let is_due = self.is_outdated || resync_at.is_some_and(|at| now >= at);
        is_due && self.is_mounted() && self.retry_at.is_none_or(|at| now >= at)
    }

    /// Records a change of the pod that its volumes have to reflect.
    pub(crate) fn mark_outdated(&mut self) {
        self.is_outdated = true;
    }

    /// Records a change of an API object behind a volume, which may also be what a failed mount was missing.
    pub(crate) fn record_source_change(&mut self) {
        self.mark_outdated();
        self.retry_at = None;
    }

    /// Records the start of a mount. Any later change then triggers another one.
    pub(crate) fn begin_mount(&mut self) {
        self.is_outdated = false;
        if self.mount == VolumeMountState::Released {
            self.mount = VolumeMountState::Unknown;
        }
    }

    pub(crate) fn record_mounted(&mut self) {
        self.mount = VolumeMountState::Mounted;
        self.retry_at = None;
    }

    /// Records the start of a release. Even one that fails may unmount some volumes.
    pub(crate) fn begin_release(&mut self) {
        self.mount = VolumeMountState::Unknown;
    }

    pub(crate) fn record_released(&mut self) {
        self.mount = VolumeMountState::Released;
    }

    pub(crate) fn record_unmounted(&mut self) {
        self.mount = VolumeMountState::Unmounted;
    }

    pub(crate) fn record_failure(&mut self, retry_at: Timestamp) {
        self.mark_outdated();
        self.retry_at = Some(retry_at);
    }
}
