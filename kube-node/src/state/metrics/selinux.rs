//! Metrics of the SELinux labels of volumes. A warning is a problem that would fail the pod if its volume were
//! mounted with a label, so warnings show what breaks when that comes to apply to all access modes.

use std::collections::{BTreeMap, BTreeSet};

use kube_shared_telemetry::prometheus::{MetricType, TextEncoder};

use crate::pod::uid::PodUid;

/// A volume, as the SELinux metrics identify it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SeLinuxVolume {
    pub(crate) driver: String,
    pub(crate) handle: String,
    /// The abbreviation of the volume's widest access mode, such as `RWO`.
    pub(crate) access_mode: &'static str,
}

/// A reason why a volume cannot be mounted with a pod's SELinux label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SeLinuxProblem {
    /// A container's options do not make a valid label.
    InvalidLabel,
    /// The pod's containers have different labels.
    PodMismatch,
    /// Another pod uses the volume with a different label.
    VolumeMismatch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SeLinuxMetric {
    Admitted,
    Error(SeLinuxProblem),
    Warning(SeLinuxProblem),
}

impl SeLinuxMetric {
    fn name(self) -> &'static str {
        use SeLinuxProblem::{InvalidLabel, PodMismatch, VolumeMismatch};
        match self {
            Self::Admitted => "volume_manager_selinux_volumes_admitted_total",
            Self::Error(InvalidLabel) => "volume_manager_selinux_container_errors_total",
            Self::Warning(InvalidLabel) => "volume_manager_selinux_container_warnings_total",
            Self::Error(PodMismatch) => "volume_manager_selinux_pod_context_mismatch_errors_total",
            Self::Warning(PodMismatch) => "volume_manager_selinux_pod_context_mismatch_warnings_total",
            Self::Error(VolumeMismatch) => "volume_manager_selinux_volume_context_mismatch_errors_total",
            Self::Warning(VolumeMismatch) => "volume_manager_selinux_volume_context_mismatch_warnings_total",
        }
    }

    fn help(self) -> &'static str {
        match self {
            Self::Admitted => "[ALPHA] Volumes with a usable SELinux label",
            Self::Error(_) => "[ALPHA] SELinux label problems that failed a mount",
            Self::Warning(_) => "[ALPHA] SELinux label problems that would fail a mount with a label",
        }
    }

    fn has_plugin_label(self) -> bool {
        match self {
            Self::Admitted => true,
            Self::Error(problem) | Self::Warning(problem) => problem == SeLinuxProblem::VolumeMismatch,
        }
    }
}

type Labels = Vec<(&'static str, String)>;

/// The label of a volume's first user, and the UIDs of all pods that use it.
#[derive(Debug)]
struct VolumeUsers {
    label: String,
    pods: BTreeSet<PodUid>,
}

#[derive(Debug, Default)]
pub(crate) struct SeLinuxMetrics {
    counts: BTreeMap<SeLinuxMetric, BTreeMap<Labels, u64>>,
    volumes: BTreeMap<SeLinuxVolume, VolumeUsers>,
}

impl SeLinuxMetrics {
    pub(crate) fn count(&mut self, metric: SeLinuxMetric, volume: &SeLinuxVolume) {
        let mut labels = vec![("access_mode", volume.access_mode.to_owned())];
        if metric.has_plugin_label() {
            labels.push(("volume_plugin", format!("kubernetes.io/csi/{}", volume.driver)));
        }
        *self.counts.entry(metric).or_default().entry(labels).or_default() += 1;
    }

    /// Records that a pod may use a volume. `label` is the one that it would be mounted with if all access modes
    /// were.
    pub(crate) fn add_user(&mut self, volume: &SeLinuxVolume, pod_uid: &str, label: &str) {
        let users = self
            .volumes
            .entry(volume.clone())
            .or_insert_with(|| VolumeUsers { label: label.to_owned(), pods: BTreeSet::new() });
        let is_new_user = users.pods.insert(PodUid::from(pod_uid));
        if !is_new_user {
            return;
        }

        if users.label != label {
            self.count(SeLinuxMetric::Warning(SeLinuxProblem::VolumeMismatch), volume);
        } else if users.pods.len() == 1 && !label.is_empty() {
            self.count(SeLinuxMetric::Admitted, volume);
        }
    }

    /// Removes a pod from all volumes, and forgets the label of each volume that it was the last to use.
    pub(super) fn remove_user(&mut self, pod_uid: &str) {
        self.volumes.retain(|_, users| {
            users.pods.remove(pod_uid);
            !users.pods.is_empty()
        });
    }

    pub(super) fn render(&self, text: &mut TextEncoder) {
        for (metric, samples) in &self.counts {
            // Upstream declares these as gauges, although they only grow.
            text.family(metric.name(), MetricType::Gauge, metric.help());
            for (labels, count) in samples {
                let labels: Vec<_> = labels.iter().map(|(name, value)| (*name, value.as_str())).collect();
                text.sample(&labels, count);
            }
        }
    }
}
