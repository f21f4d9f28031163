//! A device plugin's answer to `Allocate`, and its effect on a container.

use std::collections::{BTreeMap, BTreeSet};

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
        let mount = |mount: messages::Mount| seam::Mount {
            host_path: mount.host_path.into(),
            container_path: mount.container_path.into(),
            read_only: mount.read_only,
            ..seam::Mount::default()
        };
        let device = |device: messages::DeviceSpec| seam::Device {
            host_path: device.host_path.into(),
            container_path: device.container_path.into(),
            permissions: device.permissions,
        };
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
        use std::mem::take;
        let all = || self.0.iter();
        let mounts = all().flat_map(|it| &it.mounts);
        let devices = all().flat_map(|it| &it.devices);
        config.mounts = prepend(mounts, take(&mut config.mounts), |mount| mount.container_path.clone());
        config.devices = prepend(devices, take(&mut config.devices), |device| {
            let has_path = !device.container_path.as_os_str().is_empty();
            if has_path { device.container_path.clone() } else { device.host_path.clone() }
        });
        config.cdi_devices =
            prepend(all().flat_map(|it| &it.cdi_devices), take(&mut config.cdi_devices), String::clone);
        for (key, value) in all().flat_map(|it| &it.annotations) {
            config.annotations.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// Puts those of `added` whose key is new before `own`.
fn prepend<'a, T: Clone + 'a, K: Ord>(
    added: impl Iterator<Item = &'a T>,
    own: Vec<T>,
    key: impl Fn(&T) -> K,
) -> Vec<T> {
    let mut keys: BTreeSet<K> = own.iter().map(&key).collect();
    added.filter(|item| keys.insert(key(item))).cloned().chain(own).collect()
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
