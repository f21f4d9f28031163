//! How a CSIDriver object, or its absence, affects a volume.

use k8s_openapi::api::storage::v1::CSIDriverSpec;

use super::claim::BoundClaim;
use crate::{Error, Result, seam::AccessMode};

/// The effective CSIDriver spec of a driver.
#[derive(Debug)]
pub(super) struct CsiDriverPolicy(pub(super) CSIDriverSpec);

impl CsiDriverPolicy {
    /// Without a CSIDriver object, a registered driver gets upstream's defaults, and a built-in plugin needs
    /// no attachment and always has `fsGroup` applied.
    pub(super) fn new(spec: Option<CSIDriverSpec>, is_built_in: bool) -> Self {
        Self(spec.unwrap_or_else(|| CSIDriverSpec {
            attach_required: Some(!is_built_in),
            fs_group_policy: is_built_in.then(|| "File".to_owned()),
            ..CSIDriverSpec::default()
        }))
    }

    pub(super) fn requires_attach(&self) -> bool {
        self.0.attach_required != Some(false)
    }

    pub(super) fn requires_republish(&self) -> bool {
        self.0.requires_republish == Some(true)
    }

    /// Fails if the driver does not support the volume's lifecycle mode.
    pub(super) fn check_mode(&self, driver: &str, is_inline: bool) -> Result<()> {
        let mode = if is_inline { "Ephemeral" } else { "Persistent" };
        let default = ["Persistent".to_owned()];
        let modes =
            self.0.volume_lifecycle_modes.as_deref().filter(|modes| !modes.is_empty()).unwrap_or(&default);
        if !modes.iter().any(|supported| supported == mode) {
            return Err(Error::Failed(format!(
                "volume mode {mode:?} not supported by driver {driver} (only supports {modes:?})"
            )));
        }
        Ok(())
    }

    /// Returns whether `fsGroupPolicy` allows applying the pod's `fsGroup` to the volume.
    pub(super) fn allows_chown(&self, fs_type: &str, bound: Option<&BoundClaim>) -> bool {
        match self.0.fs_group_policy.as_deref() {
            Some("None") => false,
            Some("File") => true,
            // The default policy is `ReadWriteOnceWithFSType`.
            _ => !fs_type.is_empty() && bound.is_none_or(is_read_write_once),
        }
    }
}

/// Returns whether a PV has the access mode `ReadWriteOnce` or `ReadWriteOncePod`.
fn is_read_write_once(bound: &BoundClaim) -> bool {
    bound.spec.access_modes.iter().flatten().any(|mode| mode.starts_with("ReadWriteOnce"))
}

/// Returns the first of a PV's access modes, as upstream does.
pub(super) fn access_mode(bound: Option<&BoundClaim>) -> AccessMode {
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
    fn fs_group_follows_csi_driver_policy() {
        for (policy, fs_type, mode, expected) in [
            (None, "ext4", "ReadWriteOnce", true),
            (None, "ext4", "ReadWriteOncePod", true),
            (None, "ext4", "ReadWriteMany", false),
            (None, "", "ReadWriteOnce", false),
            (Some("File"), "", "ReadWriteMany", true),
            (Some("None"), "ext4", "ReadWriteOnce", false),
        ] {
            let mut bound = BoundClaim::default();
            let fs_group_policy = policy.map(str::to_owned);
            bound.spec.access_modes = Some(vec![mode.to_owned()]);
            let rules = CsiDriverPolicy(CSIDriverSpec { fs_group_policy, ..CSIDriverSpec::default() });
            assert_eq!(rules.allows_chown(fs_type, Some(&bound)), expected, "{policy:?} {fs_type} {mode}");
        }
    }
}
