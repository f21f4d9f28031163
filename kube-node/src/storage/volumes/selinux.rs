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
        let read = || async {
            if !kernel::has_selinux() {
                return None;
            }
            Some(
                read_file_label(Path::new("/etc/selinux"))
                    .await
                    .unwrap_or_else(|| DEFAULT_FILE_LABEL.to_owned()),
            )
        };
        self.file_label.get_or_init(read).await.as_deref()
    }
}

/// Reads the label for container files from the configured policy in `dir`.
pub(super) async fn read_file_label(dir: &Path) -> Option<String> {
    let setting = |text: String, key: &str| {
        let mut settings = text.lines().filter_map(|line| line.split_once('='));
        settings
            .find(|(name, _)| name.trim() == key)
            .map(|(_, value)| value.trim().trim_matches('"').to_owned())
    };
    let policy = setting(tokio::fs::read_to_string(dir.join("config")).await.ok()?, "SELINUXTYPE")?;
    setting(tokio::fs::read_to_string(dir.join(policy).join("contexts/lxc_contexts")).await.ok()?, "file")
}

/// The SELinux label that a pod asks for on a volume.
struct RequestedLabel {
    volume: SeLinuxVolume,
    /// Empty if the volume's files are to be relabelled instead.
    label: String,
    /// Whether volumes of this access mode are mounted with their label.
    is_enforced: bool,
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
    /// Records that a pod uses a volume, and returns the label to mount it with, which may be empty.
    pub(super) async fn reserve_with_label(
        &self,
        csi_volume: &CsiPodVolume<'_>,
        target: &Path,
        is_exclusive: bool,
    ) -> Result<String> {
        let requested = self.requested_label(csi_volume).await?;
        let label =
            requested.as_ref().map(|it| if it.is_enforced { it.label.clone() } else { String::new() });
        let reserved = self.drivers.reserve(&csi_volume.vol_data, target, is_exclusive, label).await?;

        if let Some(RequestedLabel { volume, label, .. }) = requested {
            let mut metrics = self.metrics.selinux();
            match reserved {
                Ok(_) => metrics.add_user(&volume, &pod_ref(csi_volume.pod_volume.pod).uid, &label),
                Err(_) => metrics.count(SeLinuxMetric::Error(SeLinuxProblem::VolumeMismatch), &volume),
            }
        }
        reserved.map_err(|conflict| Error::Conflict(conflict.to_string()))
    }

    /// Returns `None` if labels do not apply to the volume.
    async fn requested_label(&self, csi_volume: &CsiPodVolume<'_>) -> Result<Option<RequestedLabel>> {
        let Some(bound) = csi_volume.bound.filter(|bound| !bound.is_block()) else { return Ok(None) };
        let Some(file_label) = self.selinux.file_label().await else { return Ok(None) };
        let volume = SeLinuxVolume {
            driver: csi_volume.source.driver.clone(),
            handle: csi_volume.source.volume_handle.clone(),
            access_mode: widest_access_mode(bound),
        };
        if !allows_context_mount(csi_volume, bound) {
            return Ok(Some(RequestedLabel { volume, label: String::new(), is_enforced: false }));
        }
        let is_enforced = volume.access_mode == "RWOP"
            || self.selinux.version.minor(&self.client).await? >= ALL_ACCESS_MODES_SINCE;
        let label = volume_label(csi_volume.pod_volume.pod, csi_volume.pod_volume.name, file_label);
        let label = label.or_else(|(problem, message)| {
            let metric =
                if is_enforced { SeLinuxMetric::Error(problem) } else { SeLinuxMetric::Warning(problem) };
            self.metrics.selinux().count(metric, &volume);
            if is_enforced { Err(Error::Invalid(message)) } else { Ok(String::new()) }
        })?;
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

fn widest_access_mode(bound: &BoundClaim) -> &'static str {
    let has = |name: &str| bound.spec.access_modes.iter().flatten().any(|mode| mode == name);
    [
        ("ReadWriteMany", "RWX"),
        ("ReadOnlyMany", "ROX"),
        ("ReadWriteOnce", "RWO"),
        ("ReadWriteOncePod", "RWOP"),
    ]
    .into_iter()
    .find_map(|(name, short)| has(name).then_some(short))
    .unwrap_or_default()
}

pub(super) fn has_context_option(options: &[String]) -> bool {
    options.iter().any(|option| option.starts_with("context="))
}

/// Returns the file label on which the containers that mount `volume` agree. It is empty if they set no level,
/// because the runtime then picks one.
fn volume_label(pod: &Pod, volume: &str, file_label: &str) -> Result<String, (SeLinuxProblem, String)> {
    let spec = spec_of(pod);
    let regular = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let ephemeral =
        spec.ephemeral_containers.iter().flatten().map(|it| (&it.volume_mounts, &it.security_context));
    let of_pod = spec.security_context.as_ref().and_then(|context| context.se_linux_options.as_ref());
    let labels: BTreeSet<String> = regular
        .map(|it| (&it.volume_mounts, &it.security_context))
        .chain(ephemeral)
        .filter(|(mounts, _)| mounts.iter().flatten().any(|mount| mount.name == volume))
        .filter_map(|(_, context)| context.as_ref().and_then(|it| it.se_linux_options.as_ref()).or(of_pod))
        .map(|options| with_options(file_label, options).unwrap_or_default())
        .collect();
    if labels.len() > 1 {
        let message = format!("volume {volume} is used with more than one SELinux label: {labels:?}");
        return Err((SeLinuxProblem::PodMismatch, message));
    }
    let label = labels.into_iter().next().unwrap_or_default();
    // The label is quoted in the mount options, so that no character may end the quotes.
    match label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.,:-".contains(&byte)) {
        true => Ok(label),
        false => Err((SeLinuxProblem::InvalidLabel, format!("{label:?} is not a valid SELinux label"))),
    }
}

/// Applies a container's user and level to the policy's file label. Its role and type label only the process.
fn with_options(file_label: &str, options: &SELinuxOptions) -> Option<String> {
    let mut parts = file_label.split(':');
    let default_user = parts.next()?;
    let role = parts.next()?;
    let kind = parts.next()?;
    let [user, level] =
        [&options.user, &options.level].map(|part| part.as_deref().filter(|part| !part.is_empty()));
    Some(format!("{}:{role}:{kind}:{}", user.unwrap_or(default_user), level?))
}
