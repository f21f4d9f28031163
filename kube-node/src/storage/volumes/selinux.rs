//! Decides which CSI volumes are mounted with a pod's SELinux label (`-o context`), so that the container
//! runtime need not relabel every file.

use std::{collections::BTreeSet, path::Path};

use k8s_openapi::api::core::v1::{Pod, SELinuxOptions};
use kube_ctrl_informer::ServerVersionCache;
use kube_node_host::kernel;
use tokio::sync::OnceCell;

use super::{claim::BoundClaim, manager::VolumeManager, publishing::CsiPodVolume};
use crate::{
    Error, Result,
    pod::spec::{pod_ref, spec_of},
    state::metrics::{SeLinuxMetric, SeLinuxProblem, SeLinuxVolume},
};

/// The Kubernetes minor version from which volumes of all access modes are mounted with a label, and not only
/// `ReadWriteOncePod` volumes.
const ALL_ACCESS_MODES_SINCE: u32 = 37;
/// The label of container files if the host's policy names none.
const DEFAULT_FILE_LABEL: &str = "system_u:object_r:container_file_t:s0";

/// The host's SELinux configuration and the cluster's version, which decide how volumes are labelled.
#[derive(Debug, Default)]
pub(super) struct SeLinuxHost {
    /// The policy's label for container files, or `None` if SELinux is disabled.
    file_label: OnceCell<Option<String>>,
    version: ServerVersionCache,
}

impl SeLinuxHost {
    /// Creates a host with SELinux enabled, in a cluster of this minor version.
    #[cfg(test)]
    pub(super) fn fake(minor: u32) -> Self {
        let file_label = OnceCell::from(Some(DEFAULT_FILE_LABEL.to_owned()));
        Self { file_label, version: ServerVersionCache::with_minor(minor) }
    }

    async fn file_label(&self) -> Option<&str> {
        self.file_label.get_or_init(detect_file_label).await.as_deref()
    }
}

async fn detect_file_label() -> Option<String> {
    if !kernel::has_selinux() {
        return None;
    }
    let configured = read_file_label(Path::new("/etc/selinux")).await;
    Some(configured.unwrap_or_else(|| DEFAULT_FILE_LABEL.to_owned()))
}

/// Reads the label for container files from the configured policy in `dir`.
pub(super) async fn read_file_label(dir: &Path) -> Option<String> {
    let policy = read_setting(&dir.join("config"), "SELINUXTYPE").await?;
    read_setting(&dir.join(policy).join("contexts/lxc_contexts"), "file").await
}

/// Reads a value from a file of `key = value` lines. An unreadable file has no values.
async fn read_setting(file: &Path, key: &str) -> Option<String> {
    let text = tokio::fs::read_to_string(file).await.ok()?;
    let (_, value) =
        text.lines().filter_map(|line| line.split_once('=')).find(|(name, _)| name.trim() == key)?;
    Some(value.trim().trim_matches('"').to_owned())
}

/// The SELinux options of a pod's containers give no usable label for a volume.
#[derive(Debug, thiserror::Error)]
enum LabelError {
    #[error("volume {volume} is used with more than one SELinux label: {labels:?}")]
    Mismatch { volume: String, labels: BTreeSet<String> },
    #[error("{0:?} is not a valid SELinux label")]
    Invalid(String),
}

impl LabelError {
    fn problem(&self) -> SeLinuxProblem {
        match self {
            Self::Mismatch { .. } => SeLinuxProblem::PodMismatch,
            Self::Invalid(_) => SeLinuxProblem::InvalidLabel,
        }
    }
}

/// The SELinux label that a pod asks for on a volume.
struct RequestedLabel {
    volume: SeLinuxVolume,
    /// `None` if the volume's files are to be relabelled instead.
    label: Option<String>,
    /// Whether volumes of this access mode are mounted with their label. If not, it only counts in the metrics.
    is_enforced: bool,
}

impl RequestedLabel {
    /// Returns the label for the mount in the form of `vol_data.json`, where it is empty if there is none.
    fn to_recorded(&self) -> String {
        match &self.label {
            Some(label) if self.is_enforced => label.clone(),
            Some(_) | None => String::new(),
        }
    }
}

/// A volume is in use, or still staged, with another SELinux label than a pod needs.
#[derive(Debug, thiserror::Error)]
#[error("conflicting SELinux labels of volume {volume}: {used:?} and {requested:?}")]
pub(super) struct LabelConflict {
    pub(super) volume: String,
    pub(super) used: String,
    pub(super) requested: String,
}

impl VolumeManager {
    /// Records that a pod uses a volume, and returns the label to mount it with, if any.
    pub(super) async fn reserve_with_label(
        &self,
        csi_volume: &CsiPodVolume<'_>,
        target: &Path,
        is_exclusive: bool,
    ) -> Result<Option<String>> {
        let requested = self.requested_label(csi_volume).await?;
        let label = requested.as_ref().map(RequestedLabel::to_recorded);
        let reserved = self.drivers.reserve(&csi_volume.vol_data, target, is_exclusive, label).await?;

        if let Some(RequestedLabel { volume, label, .. }) = requested {
            let label = label.unwrap_or_default();
            let mut metrics = self.metrics.selinux();
            match reserved {
                Ok(_) => metrics.add_user(&volume, &pod_ref(csi_volume.pod_volume.pod).uid, &label),
                Err(_) => metrics.count(SeLinuxMetric::Error(SeLinuxProblem::VolumeMismatch), &volume),
            }
        }

        let recorded = reserved.map_err(|conflict| Error::Conflict(conflict.to_string()))?;
        Ok(Some(recorded).filter(|label| !label.is_empty()))
    }

    /// Returns `None` if labels do not apply to the volume.
    async fn requested_label(&self, csi_volume: &CsiPodVolume<'_>) -> Result<Option<RequestedLabel>> {
        let Some(bound) = csi_volume.bound.filter(|bound| !bound.is_block()) else { return Ok(None) };
        let Some(file_label) = self.selinux.file_label().await else { return Ok(None) };
        let access_mode = PvAccessMode::widest_of(bound);
        let volume = SeLinuxVolume {
            driver: csi_volume.source.driver.clone(),
            handle: csi_volume.source.volume_handle.clone(),
            access_mode: access_mode.map_or("", PvAccessMode::metric_label),
        };
        if !allows_context_mount(csi_volume, bound) {
            return Ok(Some(RequestedLabel { volume, label: None, is_enforced: false }));
        }
        let is_enforced = access_mode == Some(PvAccessMode::ReadWriteOncePod)
            || self.selinux.version.minor(&self.client).await? >= ALL_ACCESS_MODES_SINCE;

        let label = match volume_label(csi_volume.pod_volume.pod, csi_volume.pod_volume.name, file_label) {
            Ok(label) => label,
            Err(error) if is_enforced => {
                self.metrics.selinux().count(SeLinuxMetric::Error(error.problem()), &volume);
                return Err(Error::Invalid(error.to_string()));
            }
            // The mount would not use the label, so the problem is only counted.
            Err(error) => {
                self.metrics.selinux().count(SeLinuxMetric::Warning(error.problem()), &volume);
                None
            }
        };
        Ok(Some(RequestedLabel { volume, label, is_enforced }))
    }
}

/// Returns whether the driver, the pod and the PV's mount options all allow a mount with a label.
fn allows_context_mount(csi_volume: &CsiPodVolume<'_>, bound: &BoundClaim) -> bool {
    let spec = spec_of(csi_volume.pod_volume.pod);
    let policy = spec.security_context.as_ref().and_then(|it| it.se_linux_change_policy.as_deref());
    csi_volume.policy.0.se_linux_mount == Some(true)
        && policy != Some("Recursive")
        && !has_context_option(bound.mount_options())
}

/// The access modes of a PV, from the most restrictive to the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::enum_variant_names, reason = "these are the names in the API")]
enum PvAccessMode {
    ReadWriteOncePod,
    ReadWriteOnce,
    ReadOnlyMany,
    ReadWriteMany,
}

impl PvAccessMode {
    /// Returns the PV's least restrictive access mode.
    fn widest_of(bound: &BoundClaim) -> Option<Self> {
        bound.spec.access_modes.iter().flatten().filter_map(|name| Self::parse(name)).max()
    }

    fn parse(name: &str) -> Option<Self> {
        match name {
            "ReadWriteOncePod" => Some(Self::ReadWriteOncePod),
            "ReadWriteOnce" => Some(Self::ReadWriteOnce),
            "ReadOnlyMany" => Some(Self::ReadOnlyMany),
            "ReadWriteMany" => Some(Self::ReadWriteMany),
            _ => None,
        }
    }

    fn metric_label(self) -> &'static str {
        match self {
            Self::ReadWriteOncePod => "RWOP",
            Self::ReadWriteOnce => "RWO",
            Self::ReadOnlyMany => "ROX",
            Self::ReadWriteMany => "RWX",
        }
    }
}

pub(super) fn has_context_option(options: &[String]) -> bool {
    options.iter().any(|option| option.starts_with("context="))
}

/// Returns the file label on which the containers that mount `volume` agree. There is none if they set no level,
/// because the runtime then picks one.
fn volume_label(pod: &Pod, volume: &str, file_label: &str) -> Result<Option<String>, LabelError> {
    let spec = spec_of(pod);
    let pod_options = spec.security_context.as_ref().and_then(|context| context.se_linux_options.as_ref());
    let regular =
        crate::pod::spec::regular_containers(pod).map(|it| (&it.volume_mounts, &it.security_context));
    let ephemeral =
        spec.ephemeral_containers.iter().flatten().map(|it| (&it.volume_mounts, &it.security_context));

    let mut labels = BTreeSet::new();
    for (mounts, context) in regular.chain(ephemeral) {
        if !mounts.iter().flatten().any(|mount| mount.name == volume) {
            continue;
        }
        let own_options = context.as_ref().and_then(|context| context.se_linux_options.as_ref());
        if let Some(options) = own_options.or(pod_options) {
            labels.insert(with_options(file_label, options));
        }
    }
    if labels.len() > 1 {
        let labels = labels.into_iter().map(Option::unwrap_or_default).collect();
        return Err(LabelError::Mismatch { volume: volume.to_owned(), labels });
    }
    let Some(label) = labels.pop_first().flatten() else { return Ok(None) };

    // The label is quoted in the mount options, so that no character may end the quotes.
    if !label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.,:-".contains(&byte)) {
        return Err(LabelError::Invalid(label));
    }
    Ok(Some(label))
}

/// Applies a container's user and level to the policy's file label. Its role and type label only the process.
fn with_options(file_label: &str, options: &SELinuxOptions) -> Option<String> {
    let mut parts = file_label.split(':');
    let default_user = parts.next()?;
    let role = parts.next()?;
    let kind = parts.next()?;

    let user = options.user.as_deref().filter(|user| !user.is_empty()).unwrap_or(default_user);
    let level = options.level.as_deref().filter(|level| !level.is_empty())?;
    Some(format!("{user}:{role}:{kind}:{level}"))
}
