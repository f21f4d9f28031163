//! The CDI spec file format.

use std::path::PathBuf;

use serde::{Deserialize, de::IgnoredAny};

/// Devices of one kind.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Document {
    /// `VENDOR/CLASS`.
    pub(super) kind: String,
    pub(super) devices: Vec<Device>,
    /// What containers need that have any of the devices.
    #[serde(default)]
    pub(super) container_edits: Edits,
}

/// A device.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Device {
    pub(super) name: String,
    #[serde(default)]
    pub(super) container_edits: Edits,
}

/// What changes in a container.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct Edits {
    /// As `NAME=value`.
    pub(crate) env: Vec<String>,
    pub(crate) device_nodes: Vec<DeviceNode>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) hooks: Vec<Hook>,
    pub(crate) additional_gids: Vec<u32>,
    device_cgroup_rules: Option<IgnoredAny>,
    net_devices: Option<IgnoredAny>,
    intel_rdt: Option<IgnoredAny>,
}

impl Edits {
    /// Adds what others say.
    pub(super) fn append(&mut self, other: &Self) {
        self.env.extend(other.env.iter().cloned());
        self.device_nodes.extend(other.device_nodes.iter().cloned());
        self.mounts.extend(other.mounts.iter().cloned());
        self.hooks.extend(other.hooks.iter().cloned());
        self.additional_gids.extend(&other.additional_gids);
        self.device_cgroup_rules = self.device_cgroup_rules.or(other.device_cgroup_rules);
        self.net_devices = self.net_devices.or(other.net_devices);
        self.intel_rdt = self.intel_rdt.or(other.intel_rdt);
    }

    /// What they ask for that containers here cannot have.
    pub(super) fn unsupported(&self) -> Option<&'static str> {
        let fields = [
            ("deviceCgroupRules", self.device_cgroup_rules),
            ("netDevices", self.net_devices),
            ("intelRdt", self.intel_rdt),
        ];
        fields.into_iter().find_map(|(name, value)| value.map(|_| name))
    }
}

/// A device node. What is not said (empty, 0) is as on the host.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct DeviceNode {
    /// In the container.
    pub(crate) path: PathBuf,
    /// On the host; unset for the same path.
    pub(crate) host_path: Option<PathBuf>,
    /// `c`, `u` or `b`.
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) major: u32,
    pub(crate) minor: u32,
    pub(crate) file_mode: Option<u32>,
    /// Out of `r`, `w` and `m`, all when empty; `none` for a node that can't be used.
    pub(crate) permissions: String,
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
}

/// A mount.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Mount {
    pub(crate) host_path: PathBuf,
    pub(crate) container_path: PathBuf,
    #[serde(default)]
    pub(crate) options: Vec<String>,
    #[serde(rename = "type", default)]
    pub(crate) kind: String,
}

/// A program to run while the container is made.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Hook {
    /// When, by OCI's names.
    pub(crate) hook_name: String,
    pub(crate) path: PathBuf,
    /// With the program's own name.
    #[serde(default)]
    pub(crate) args: Vec<String>,
    #[serde(default)]
    pub(crate) env: Vec<String>,
    /// Seconds.
    #[serde(default)]
    pub(crate) timeout: Option<u64>,
}
