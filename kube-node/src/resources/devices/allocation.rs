//! A device plugin's answer to `Allocate`, and its effect on a container.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    path::PathBuf,
};

use serde::{Deserialize, Serialize};

use super::messages::{self, ContainerAllocateResponse, DevicePluginOptions};
use crate::seam::{self, ContainerConfig};

/// The devices that one plugin allocated to a container, with the settings needed to use them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeviceAllocation {
    pub(super) resource: String,
    pub(super) ids: Vec<String>,
    envs: Vec<(String, String)>,
    mounts: Vec<seam::Mount>,
    devices: Vec<seam::Device>,
    #[serde(default)]
    cdi_devices: Vec<String>,
    annotations: BTreeMap<String, String>,
    /// Whether the plugin requires a `PreStartContainer` call before every container start.
    #[serde(default)]
    pub(super) pre_start: bool,
}

impl DeviceAllocation {
    pub(super) fn new(
        resource: &str,
        ids: Vec<String>,
        from: ContainerAllocateResponse,
        options: DevicePluginOptions,
    ) -> Self {
        // The variables arrive in a hash map, whose order is random.
        let mut envs: Vec<_> = from.envs.into_iter().collect();
        envs.sort_unstable();

        Self {
            resource: resource.to_owned(),
            ids,
            envs,
            mounts: from.mounts.into_iter().map(mount).collect(),
            devices: from.devices.into_iter().map(device).collect(),
            cdi_devices: from.cdi_devices.into_iter().map(|device| device.name).collect(),
            annotations: from.annotations.into_iter().collect(),
            pre_start: options.pre_start_required,
        }
    }
}

/// The allocations of one container. Where they conflict the first wins, and the container's own settings win over
/// all of them.
#[derive(Debug, Default)]
pub(crate) struct ContainerDevices(pub(super) Vec<DeviceAllocation>);

impl ContainerDevices {
    /// Returns the plugins' environment variables followed by the container's `own`. They are added before the
    /// configuration is built, because `command`, `args` and `subPathExpr` may refer to them.
    pub(crate) fn environment(&self, own: Vec<(String, String)>) -> Vec<(String, String)> {
        let added = self.0.iter().flat_map(|allocation| &allocation.envs);
        prepend(added, own, |(name, _)| name.clone())
    }

    /// Adds the mounts, devices and annotations to a container's configuration.
    pub(crate) fn apply(&self, config: &mut ContainerConfig) {
        let mounts = self.0.iter().flat_map(|allocation| &allocation.mounts);
        config.mounts = prepend(mounts, mem::take(&mut config.mounts), |mount| mount.container_path.clone());

        let devices = self.0.iter().flat_map(|allocation| &allocation.devices);
        config.devices = prepend(devices, mem::take(&mut config.devices), path_in_container);

        let cdi_devices = self.0.iter().flat_map(|allocation| &allocation.cdi_devices);
        config.cdi_devices = prepend(cdi_devices, mem::take(&mut config.cdi_devices), String::clone);

        for (key, value) in self.0.iter().flat_map(|allocation| &allocation.annotations) {
            config.annotations.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

fn mount(from: messages::Mount) -> seam::Mount {
    seam::Mount {
        host_path: from.host_path.into(),
        container_path: from.container_path.into(),
        read_only: from.read_only,
        ..seam::Mount::default()
    }
}

fn device(from: messages::DeviceSpec) -> seam::Device {
    seam::Device {
        host_path: from.host_path.into(),
        container_path: from.container_path.into(),
        permissions: from.permissions,
    }
}

/// Returns a device's path in the container, which defaults to its path on the host.
fn path_in_container(device: &seam::Device) -> PathBuf {
    if device.container_path.is_empty() { device.host_path.clone() } else { device.container_path.clone() }
}

/// Puts the items of `added` before `own`, skipping any whose key is in `own` or in an earlier item.
fn prepend<'a, T: Clone + 'a, K: Ord>(
    added: impl Iterator<Item = &'a T>,
    own: Vec<T>,
    key: impl Fn(&T) -> K,
) -> Vec<T> {
    let mut keys: BTreeSet<K> = own.iter().map(&key).collect();
    let mut merged = Vec::with_capacity(own.len());
    for item in added {
        let is_new = keys.insert(key(item));
        if is_new {
            merged.push(item.clone());
        }
    }
    merged.extend(own);
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_allocation_wins_and_container_settings_come_last() {
        let allocation = |value: &str| DeviceAllocation {
            envs: vec![("A".into(), value.into()), ("OWN".into(), value.into())],
            mounts: vec![seam::Mount {
                host_path: value.into(),
                container_path: "/lib".into(),
                ..Default::default()
            }],
            ..DeviceAllocation::default()
        };
        let devices = ContainerDevices(vec![allocation("first"), allocation("second")]);
        let envs = devices.environment(vec![("OWN".into(), "kept".into())]);
        assert_eq!(
            envs,
            [("A", "first"), ("OWN", "kept")].map(|(name, value)| (name.to_owned(), value.to_owned()))
        );
        let mut config = ContainerConfig::default();
        devices.apply(&mut config);
        assert_eq!(config.mounts, allocation("first").mounts);
    }
}
