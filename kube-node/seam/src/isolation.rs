//! The users and SELinux labels of containers.

use serde::{Deserialize, Serialize};

/// The range of host UIDs and GIDs that a user namespace's IDs, starting at 0, are mapped to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IdRange {
    /// The host ID of the namespace's root user.
    pub host_id: u32,
    /// The number of IDs in the range.
    pub length: u32,
}

impl IdRange {
    /// Creates a range of `length` IDs starting at `host_id`.
    #[must_use]
    pub const fn new(host_id: u32, length: u32) -> Self {
        Self { host_id, length }
    }

    /// Maps an ID in the namespace to its host ID; returns `None` if it is out of range.
    pub fn map_to_host(self, id: u32) -> Option<u32> {
        if id >= self.length {
            return None;
        }
        self.host_id.checked_add(id)
    }
}

/// The user and groups of a container's initial process, including groups added by the image.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ContainerUser {
    /// The user ID.
    pub uid: u32,
    /// The primary group ID.
    pub gid: u32,
    /// All groups of the process.
    pub supplemental_groups: Vec<u32>,
}

/// An SELinux label. The runtime chooses the values of empty fields.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SeLinuxLabel {
    /// The SELinux user.
    pub user: String,
    /// The SELinux role.
    pub role: String,
    /// The SELinux type.
    pub kind: String,
    /// The MLS or MCS level, e.g. `s0:c1,c2`.
    pub level: String,
}
