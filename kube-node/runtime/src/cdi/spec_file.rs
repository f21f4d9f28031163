//! The CDI spec file format.

use std::path::PathBuf;

use serde::{Deserialize, de::IgnoredAny};

/// A CDI spec, which describes the devices of one kind.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct CdiSpec {
    /// The device kind, as `VENDOR/CLASS`.
    pub(super) kind: String,
    pub(super) devices: Vec<CdiDevice>,
    /// The edits for every container that requests any of this spec's devices.
    #[serde(default)]
    pub(super) container_edits: ContainerEdits,
}

/// A device in a CDI spec.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct CdiDevice {
    pub(super) name: String,
    #[serde(default)]
    pub(super) container_edits: ContainerEdits,
}

/// The changes that CDI makes to a container's OCI spec (`containerEdits`).
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct ContainerEdits {
    /// Environment variables as `NAME=value`.
    pub(crate) env: Vec<String>,
    pub(crate) device_nodes: Vec<DeviceNode>,
    pub(crate) mounts: Vec<CdiMount>,
    pub(crate) hooks: Vec<CdiHook>,
    pub(crate) additional_gids: Vec<u32>,
    device_cgroup_rules: Option<IgnoredAny>,
    net_devices: Option<IgnoredAny>,
    intel_rdt: Option<IgnoredAny>,
}

impl ContainerEdits {
    /// Appends the edits of `other`.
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

    /// Returns the name of the first field that is set but not supported by this runtime.
    pub(super) fn unsupported_field(&self) -> Option<&'static str> {
        let fields = [
            ("deviceCgroupRules", self.device_cgroup_rules),
            ("netDevices", self.net_devices),
            ("intelRdt", self.intel_rdt),
        ];
        fields.into_iter().find_map(|(name, value)| value.map(|_| name))
    }
}

/// A device node that CDI adds to a container. Unset fields (empty or 0) default to the host device's values.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct DeviceNode {
    /// The device's path in the container.
    pub(crate) path: PathBuf,
    /// The device's path on the host. Defaults to `path`.
    pub(crate) host_path: Option<PathBuf>,
    /// The device type: `c`, `u` or `b`.
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) major: u32,
    pub(crate) minor: u32,
    pub(crate) file_mode: Option<u32>,
    /// The cgroup permissions: any of `r`, `w` and `m`. Empty means all, and `none` means no access.
    pub(crate) permissions: String,
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
}

/// A mount that CDI adds to a container.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CdiMount {
    pub(crate) host_path: PathBuf,
    pub(crate) container_path: PathBuf,
    #[serde(default)]
    pub(crate) options: Vec<String>,
    #[serde(rename = "type", default)]
    pub(crate) kind: String,
}

/// An OCI hook that runs during container creation.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CdiHook {
    /// The OCI hook name, such as `createContainer`.
    pub(crate) hook_name: String,
    pub(crate) path: PathBuf,
    /// The arguments, including `argv[0]`.
    #[serde(default)]
    pub(crate) args: Vec<String>,
    #[serde(default)]
    pub(crate) env: Vec<String>,
    /// The hook's timeout in seconds.
    #[serde(default)]
    pub(crate) timeout: Option<u64>,
}
