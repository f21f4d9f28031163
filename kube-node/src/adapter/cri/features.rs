//! What a runtime can do. One that does not know a field of the protocol skips it without a word, so nothing is assumed.

use cri_client::v1;
use kube_node_host::kernel::Version;

use super::{CriRuntime, error::call};
use crate::seam::{Isolation, Mount};
use crate::{Error, Result};

/// The protocol has no flag for image volumes: the first versions of runtimes that mount them, and parts of them.
const IMAGE_VOLUMES: [(&str, Version, Version); 3] = [
    ("embedded", Version(0, 0), Version(0, 0)),
    ("containerd", Version(2, 1), Version(2, 2)),
    ("cri-o", Version(1, 31), Version(1, 33)),
];

/// What a runtime says of itself.
pub(super) struct Features {
    version: v1::VersionResponse,
    status: v1::StatusResponse,
}

impl CriRuntime {
    /// Asked for each time: the runtime may come back as another version.
    pub(super) async fn features(&self) -> Result<Features> {
        let version = self.client().version(v1::VersionRequest::default()).await.map_err(call)?;
        Ok(Features {
            version,
            status: self.client().status(v1::StatusRequest::default()).await.map_err(call)?,
        })
    }
}

impl Features {
    pub(super) fn handlers(&self) -> Vec<String> {
        let mut names: Vec<String> =
            self.status.runtime_handlers.iter().map(|handler| handler.name.clone()).collect();
        names.sort();
        names
    }

    /// Profiles and labels are as old as the protocol, and runtimes refuse those that they cannot apply.
    pub(super) fn isolation(&self, handler: &str) -> Isolation {
        let handler = self.status.runtime_handlers.iter().find(|known| known.name == handler);
        let features = handler.and_then(|handler| handler.features).unwrap_or_default();
        let mut isolation = Isolation::default();
        isolation.seccomp = true;
        isolation.apparmor = true;
        isolation.selinux = true;
        isolation.handlers = true;
        isolation.user_namespaces = features.user_namespaces;
        isolation.recursive_read_only = features.recursive_read_only_mounts;
        isolation.strict_groups =
            self.status.features.is_some_and(|features| features.supplemental_groups_policy);
        isolation.image_volumes = self.image_volumes().0;
        isolation.cgroups = None;
        isolation.shared = true;
        isolation
    }

    /// Refuses a mount that the runtime would make otherwise than it is meant.
    pub(super) fn check(&self, mount: &Mount, handler: &str) -> Result<()> {
        let (images, parts) = self.image_volumes();
        let lacking = match &mount.image {
            Some(_) if !images => "image volumes",
            Some(image) if !parts && !image.sub_path.as_os_str().is_empty() => "a subPath of image volumes",
            _ if mount.recursive_read_only && !self.isolation(handler).recursive_read_only => {
                "recursive read-only mounts"
            }
            _ => return Ok(()),
        };
        Err(Error::Invalid(format!(
            "{}: the runtime does not support {lacking}",
            mount.container_path.display()
        )))
    }

    /// Whether it mounts images, and parts of them.
    fn image_volumes(&self) -> (bool, bool) {
        let version: Version =
            self.version.runtime_version.trim_start_matches('v').parse().unwrap_or_default();
        let known = IMAGE_VOLUMES.iter().find(|(name, ..)| *name == self.version.runtime_name);
        known.map_or((false, false), |(_, whole, parts)| (version >= *whole, version >= *parts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seam::ImageMount;

    fn containerd(version: &str, status: v1::StatusResponse) -> Features {
        let version = v1::VersionResponse {
            runtime_name: "containerd".into(),
            runtime_version: version.into(),
            ..Default::default()
        };
        Features { version, status }
    }

    #[test]
    fn a_runtime_gives_what_it_says_for_the_handler() {
        let features =
            Some(v1::RuntimeHandlerFeatures { recursive_read_only_mounts: true, user_namespaces: true });
        let status = v1::StatusResponse {
            runtime_handlers: vec![v1::RuntimeHandler { name: String::new(), features }],
            features: Some(v1::RuntimeFeatures { supplemental_groups_policy: true }),
            ..Default::default()
        };
        let (old, new) =
            (containerd("1.6.20~ds1", v1::StatusResponse::default()), containerd("v2.1.4", status));
        let gives = |given: Isolation| {
            [given.user_namespaces, given.recursive_read_only, given.strict_groups, given.image_volumes]
        };
        assert_eq!(
            [old.isolation(""), new.isolation(""), new.isolation("kata")].map(gives),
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
        assert_eq!(mounts.each_ref().map(|mount| old.check(mount, "").is_ok()), [true, false, false, false]);
        assert_eq!(mounts.each_ref().map(|mount| new.check(mount, "").is_ok()), [true, true, true, false]);
    }
}
