//! The rotation and retention that upstream's `--audit-log-*` flags imply from 1.36 on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use kube_api_schema::Level;

/// Settings of an audit log that take effect only if the cluster turns out to be at 1.36 or later, which is not known
/// when the log is opened. The default retention limits never delete files that were rotated before they first
/// applied. Clones share the version.
#[derive(Debug, Clone, Default)]
pub struct VersionedLogDefaults {
    /// The maximum number of rotated files, or 0 for no limit.
    pub max_backups: usize,
    /// The maximum age of rotated files in days, or 0 for no limit.
    pub max_age_days: u32,
    /// Whether the log is never rotated.
    pub never_rotates: bool,
    is_in_effect: Arc<AtomicBool>,
}

impl VersionedLogDefaults {
    /// Reports the cluster's version, once it is known.
    pub fn set_level(&self, level: Level) {
        self.is_in_effect.store(level >= Level::V1_36, Relaxed);
    }

    pub(super) fn disables_rotation(&self) -> bool {
        self.never_rotates && self.is_in_effect.load(Relaxed)
    }

    pub(super) fn limits_retention(&self) -> bool {
        (self.max_backups > 0 || self.max_age_days > 0) && self.is_in_effect.load(Relaxed)
    }
}
