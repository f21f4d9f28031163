//! Detects the features of a CRI runtime. A runtime silently ignores protobuf fields that it does not know,
//! so support is never assumed.

use cri_client::v1;

use super::{CriRuntime, error::rpc_error};
use crate::seam::{Mount, RuntimeCapabilities};
use crate::{Error, Result};

/// The runtime's responses to the `Version` and `Status` RPCs.
pub(super) struct RuntimeFeatures {
    version: v1::VersionResponse,
    status: v1::StatusResponse,
}

impl CriRuntime {
    pub(super) async fn is_containerd(&self) -> Result<bool> {
        let version = self.client().version(v1::VersionRequest::default()).await.map_err(rpc_error)?;
        Ok(version.runtime_name == "containerd")
    }

    /// Queries the runtime's features. The result is not cached, because the runtime may restart with a
    /// different version.
    pub(super) async fn features(&self) -> Result<RuntimeFeatures> {
        let version = self.client().version(v1::VersionRequest::default()).await.map_err(rpc_error)?;
        let status = self.client().status(v1::StatusRequest::default()).await.map_err(rpc_error)?;
        Ok(RuntimeFeatures { version, status })
    }
}

impl RuntimeFeatures {
    /// Returns the capabilities of a runtime handler, without the cgroup driver. seccomp, AppArmor and SELinux count
    /// as supported: CRI has always had them, and runtimes reject settings that they cannot apply. So do CDI devices,
    /// for which CRI has no flag, although containerd before 1.7 silently ignores them.
    pub(super) fn capabilities(&self, handler: &str) -> RuntimeCapabilities {
        let handlers = &self.status.runtime_handlers;
        let handler = handlers.iter().find(|candidate| candidate.name == handler);
        let features = handler.and_then(|handler| handler.features).unwrap_or_default();
        let mut names: Vec<String> = handlers.iter().map(|handler| handler.name.clone()).collect();
        names.sort();

        RuntimeCapabilities {
            users: true,
            restrictions: true,
            resource_limits: true,
            seccomp: true,
            apparmor: true,
            selinux: true,
            user_namespaces: features.user_namespaces,
            strict_groups: self.status.features.is_some_and(|features| features.supplemental_groups_policy),
            recursive_read_only: features.recursive_read_only_mounts,
            image_volumes: self.has_image_volumes(),
            cdi_devices: true,
            cpusets: true,
            hugepage_limits: true,
            handlers: Some(names),
            shared: true,
            ..RuntimeCapabilities::default()
        }
    }

    /// Rejects a mount that needs a feature which the runtime lacks and would silently ignore.
    pub(super) fn check_mount(&self, mount: &Mount, handler: &str) -> Result<()> {
        if let Some(image) = &mount.image {
            if !self.has_image_volumes() {
                return Err(unsupported(mount, "image volumes"));
            }
            if !image.sub_path.is_empty() && !self.has_image_volume_sub_path() {
                return Err(unsupported(mount, "a subPath of image volumes"));
            }
        }
        if mount.recursive_read_only && !self.capabilities(handler).recursive_read_only {
            return Err(unsupported(mount, "recursive read-only mounts"));
        }
        Ok(())
    }

    /// Returns whether the runtime supports image volumes. CRI has no feature flag for them.
    fn has_image_volumes(&self) -> bool {
        match self.version.runtime_name.as_str() {
            "embedded" => true,
            "containerd" => self.runtime_version() >= RuntimeVersion { major: 2, minor: 1 },
            "cri-o" => self.runtime_version() >= RuntimeVersion { major: 1, minor: 31 },
            _ => false,
        }
    }

    /// Returns whether the runtime supports the `subPath` of image volumes. CRI has no feature flag for it.
    fn has_image_volume_sub_path(&self) -> bool {
        match self.version.runtime_name.as_str() {
            "embedded" => true,
            "containerd" => self.runtime_version() >= RuntimeVersion { major: 2, minor: 2 },
            "cri-o" => self.runtime_version() >= RuntimeVersion { major: 1, minor: 33 },
            _ => false,
        }
    }

    /// Returns the runtime's major and minor version. An unparsable one counts as the oldest.
    fn runtime_version(&self) -> RuntimeVersion {
        RuntimeVersion::parse(&self.version.runtime_version).unwrap_or_default()
    }
}

/// The part of a runtime's version that decides its features.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct RuntimeVersion {
    major: u32,
    minor: u32,
}

impl RuntimeVersion {
    /// Parses the first two numbers of a version such as `v2.1.4` or `1.33.0-dev`.
    fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.trim_start_matches('v').split(|c: char| !c.is_ascii_digit());
        let major = numbers.next()?.parse().ok()?;
        let minor = numbers.next()?.parse().ok()?;
        Some(Self { major, minor })
    }
}

fn unsupported(mount: &Mount, feature: &str) -> Error {
    let path = mount.container_path.display();
    Error::Invalid(format!("{path}: the runtime does not support {feature}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seam::ImageMount;

    fn containerd(version: &str, status: v1::StatusResponse) -> RuntimeFeatures {
        let version = v1::VersionResponse {
            runtime_name: "containerd".into(),
            runtime_version: version.into(),
            ..Default::default()
        };
        RuntimeFeatures { version, status }
    }

    #[test]
    fn capabilities_follow_runtime_handler_and_runtime_version() {
        let features =
            Some(v1::RuntimeHandlerFeatures { recursive_read_only_mounts: true, user_namespaces: true });
        let status = v1::StatusResponse {
            runtime_handlers: vec![v1::RuntimeHandler { name: String::new(), features }],
            features: Some(v1::RuntimeFeatures { supplemental_groups_policy: true }),
            ..Default::default()
        };
        let old = containerd("1.6.20~ds1", v1::StatusResponse::default());
        let new = containerd("v2.1.4", status);
        let flags = |found: RuntimeCapabilities| {
            [found.user_namespaces, found.recursive_read_only, found.strict_groups, found.image_volumes]
        };
        assert_eq!(
            [old.capabilities(""), new.capabilities(""), new.capabilities("kata")].map(flags),
            [[false; 4], [true; 4], [false, false, true, true]]
        );
        let image = |sub_path: &str| Mount {
            image: Some({
                let mut image = ImageMount::default();
                image.sub_path = sub_path.into();
                image
            }),
            ..Mount::default()
        };
        let mounts = [
            Mount::default(),
            Mount { recursive_read_only: true, ..Mount::default() },
            image(""),
            image("a"),
        ];
        assert_eq!(
            mounts.each_ref().map(|mount| old.check_mount(mount, "").is_ok()),
            [true, false, false, false]
        );
        assert_eq!(
            mounts.each_ref().map(|mount| new.check_mount(mount, "").is_ok()),
            [true, true, true, false]
        );
    }
}
