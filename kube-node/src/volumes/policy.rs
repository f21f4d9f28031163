//! What a CSIDriver object, or its absence, means for a volume.

use k8s_openapi::api::storage::v1::CSIDriverSpec;

use super::claim::Bound;
use crate::seam::AccessMode;
use crate::{Error, Result};

/// How the kubelet treats a driver.
#[derive(Debug)]
pub(super) struct Policy(pub(super) CSIDriverSpec);

impl Policy {
    /// Without a CSIDriver, one that has registered gets upstream's defaults, and a built-in one needs no attachment and always gets `fsGroup`.
    pub(super) fn new(spec: Option<CSIDriverSpec>, is_built_in: bool) -> Self {
        Self(spec.unwrap_or_else(|| CSIDriverSpec {
            attach_required: Some(!is_built_in),
            fs_group_policy: is_built_in.then(|| "File".to_owned()),
            ..CSIDriverSpec::default()
        }))
    }

    pub(super) fn attaches(&self) -> bool {
        self.0.attach_required != Some(false)
    }

    pub(super) fn republishes(&self) -> bool {
        self.0.requires_republish == Some(true)
    }

    /// Fails if the driver does not serve this lifecycle mode.
    pub(super) fn check_mode(&self, driver: &str, is_inline: bool) -> Result<()> {
        let (mode, default) = (if is_inline { "Ephemeral" } else { "Persistent" }, ["Persistent".to_owned()]);
        let modes =
            self.0.volume_lifecycle_modes.as_deref().filter(|modes| !modes.is_empty()).unwrap_or(&default);
        match modes.iter().any(|known| known == mode) {
            true => Ok(()),
            false => Err(Error::Failed(format!(
                "volume mode {mode:?} not supported by driver {driver} (only supports {modes:?})"
            ))),
        }
    }

    /// Whether the files of a volume may be given to the pod's `fsGroup`.
    pub(super) fn allows_chown(&self, fs_type: &str, bound: Option<&Bound>) -> bool {
        let is_once = |bound: &Bound| {
            bound.spec.access_modes.iter().flatten().any(|mode| mode.starts_with("ReadWriteOnce"))
        };
        match self.0.fs_group_policy.as_deref() {
            Some("None") => false,
            Some("File") => true,
            _ => !fs_type.is_empty() && bound.is_none_or(is_once),
        }
    }
}

/// The first of a PV's access modes, as upstream takes it.
pub(super) fn access_mode(bound: Option<&Bound>) -> AccessMode {
    match bound.and_then(|bound| bound.spec.access_modes.as_ref()?.first()).map(String::as_str) {
        Some("ReadWriteOncePod") => AccessMode::ReadWriteOncePod,
        Some("ReadOnlyMany") => AccessMode::ReadOnlyMany,
        Some("ReadWriteMany") => AccessMode::ReadWriteMany,
        _ => AccessMode::ReadWriteOnce,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fs_group_follows_the_policy() {
        for (policy, fs_type, mode, expected) in [
            (None, "ext4", "ReadWriteOnce", true),
            (None, "ext4", "ReadWriteOncePod", true),
            (None, "ext4", "ReadWriteMany", false),
            (None, "", "ReadWriteOnce", false),
            (Some("File"), "", "ReadWriteMany", true),
            (Some("None"), "ext4", "ReadWriteOnce", false),
        ] {
            let (mut bound, fs_group_policy) = (Bound::default(), policy.map(str::to_owned));
            bound.spec.access_modes = Some(vec![mode.to_owned()]);
            let rules = Policy(CSIDriverSpec { fs_group_policy, ..CSIDriverSpec::default() });
            assert_eq!(rules.allows_chown(fs_type, Some(&bound)), expected, "{policy:?} {fs_type} {mode}");
        }
    }
}
