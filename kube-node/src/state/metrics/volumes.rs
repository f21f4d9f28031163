//! Metrics of the volumes of pods and of the operations on them.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Volume;
use kube_shared_telemetry::prometheus::{Histogram, MetricType, TextEncoder};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::time::Instant;

use super::selinux::SeLinuxMetrics;
use crate::pod::uid::PodUid;

/// Upstream's bucket bounds, in seconds.
const BUCKETS: &[f64] = &[0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 25.0, 50.0, 120.0, 300.0, 600.0];

/// The volume metrics of one kubelet. Clones share the same metrics.
#[derive(Clone, Debug, Default)]
pub(crate) struct VolumeMetrics(Arc<Mutex<VolumeMetricsState>>);

#[derive(Debug, Default)]
struct VolumeMetricsState {
    /// The volumes by pod UID and name.
    pods: BTreeMap<PodUid, BTreeMap<String, VolumeState>>,
    operations: BTreeMap<OperationLabels, Histogram>,
    selinux: SeLinuxMetrics,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct OperationLabels {
    operation: &'static str,
    plugin: &'static str,
    status: OperationStatus,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum OperationStatus {
    Failure,
    Success,
}

impl OperationStatus {
    /// Returns the value of the `status` label.
    fn as_str(self) -> &'static str {
        match self {
            Self::Failure => "fail-unknown",
            Self::Success => "success",
        }
    }
}

#[derive(Debug)]
struct VolumeState {
    plugin: &'static str,
    is_mounted: bool,
}

impl VolumeMetrics {
    /// Runs and records the mount of one volume.
    pub(crate) async fn mount<T, E>(
        &self,
        pod_uid: &str,
        volume: &Volume,
        mount: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let plugin = plugin_name(volume);
        let started = Instant::now();
        // The volume counts as desired while the mount is still running.
        self.0.lock().track(pod_uid, volume);
        let result = mount.await;

        let mut state = self.0.lock();
        state.track(pod_uid, volume).is_mounted |= result.is_ok();
        state.observe("volume_mount", plugin, started, &result);
        result
    }

    /// Runs the unmount of all of a pod's volumes, and records it once for each.
    pub(crate) async fn unmount<E>(
        &self,
        pod_uid: &str,
        unmount: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let started = Instant::now();
        let result = unmount.await;
        let mut state = self.0.lock();
        state.selinux.remove_user(pod_uid);
        let Some(volumes) = state.pods.remove(pod_uid) else { return result };
        for volume in volumes.values() {
            state.observe("volume_unmount", volume.plugin, started, &result);
        }
        if result.is_err() {
            state.pods.insert(PodUid::from(pod_uid), volumes);
        }
        result
    }

    pub(crate) fn selinux(&self) -> MappedMutexGuard<'_, SeLinuxMetrics> {
        MutexGuard::map(self.0.lock(), |state| &mut state.selinux)
    }

    pub(crate) fn render(&self, text: &mut TextEncoder) {
        let state = self.0.lock();
        state.render_operations(text);
        state.render_volumes(text);
        state.selinux.render(text);
    }
}

impl VolumeMetricsState {
    /// Returns the state of a pod's volume, which starts as not mounted.
    fn track(&mut self, pod_uid: &str, volume: &Volume) -> &mut VolumeState {
        let new = VolumeState { plugin: plugin_name(volume), is_mounted: false };
        let volumes = self.pods.entry(PodUid::from(pod_uid)).or_default();
        volumes.entry(volume.name.clone()).or_insert(new)
    }

    fn observe<T, E>(
        &mut self,
        operation: &'static str,
        plugin: &'static str,
        started: Instant,
        result: &Result<T, E>,
    ) {
        let status = if result.is_ok() { OperationStatus::Success } else { OperationStatus::Failure };
        self.operations
            .entry(OperationLabels { operation, plugin, status })
            .or_insert_with(|| Histogram::new(BUCKETS))
            .observe_duration(started.elapsed());
    }

    fn render_operations(&self, text: &mut TextEncoder) {
        let mut errors = BTreeMap::<_, u64>::new();
        text.family(
            "storage_operation_duration_seconds",
            MetricType::Histogram,
            "[ALPHA] Time of volume operations",
        );
        for (OperationLabels { operation, plugin, status }, durations) in &self.operations {
            let labels = [("operation_name", *operation), ("volume_plugin", *plugin)];
            let histogram_labels = [labels, [("migrated", "false"), ("status", status.as_str())]].concat();
            text.histogram(&histogram_labels, durations);

            // An operation that has never failed still gets a series, at 0.
            let failures = errors.entry(labels).or_default();
            if *status == OperationStatus::Failure {
                *failures += durations.count();
            }
        }

        text.family(
            "storage_operation_errors_total",
            MetricType::Counter,
            "[ALPHA] Volume operations that failed",
        );
        for (labels, count) in &errors {
            text.sample(labels, count);
        }
    }

    fn render_volumes(&self, text: &mut TextEncoder) {
        let mut counts = BTreeMap::<_, usize>::new();
        for VolumeState { plugin, is_mounted } in self.pods.values().flat_map(BTreeMap::values) {
            *counts.entry((*plugin, "desired_state_of_world")).or_default() += 1;
            let mounted = counts.entry((*plugin, "actual_state_of_world")).or_default();
            if *is_mounted {
                *mounted += 1;
            }
        }

        text.family(
            "volume_manager_total_volumes",
            MetricType::Gauge,
            "[ALPHA] Volumes, desired and mounted",
        );
        for ((plugin, state), count) in counts {
            text.sample(&[("plugin_name", plugin), ("state", state)], count);
        }
    }
}

/// Returns upstream's plugin name. All claims share one name, because a claim's plugin is unknown until it is bound.
fn plugin_name(volume: &Volume) -> &'static str {
    match volume {
        Volume { config_map: Some(_), .. } => "kubernetes.io/configmap",
        Volume { csi: Some(_), .. } => "kubernetes.io/csi",
        Volume { downward_api: Some(_), .. } => "kubernetes.io/downward-api",
        Volume { empty_dir: Some(_), .. } => "kubernetes.io/empty-dir",
        Volume { host_path: Some(_), .. } => "kubernetes.io/host-path",
        Volume { nfs: Some(_), .. } => "kubernetes.io/nfs",
        Volume { projected: Some(_), .. } => "kubernetes.io/projected",
        Volume { secret: Some(_), .. } => "kubernetes.io/secret",
        Volume { persistent_volume_claim: Some(_), .. } | Volume { ephemeral: Some(_), .. } => {
            "persistent-volume-claim"
        }
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn volume_metrics_count_mounts_errors_and_volumes() {
        let metrics = VolumeMetrics::default();
        let volume = |name: &str| Volume {
            name: name.into(),
            empty_dir: Some(Default::default()),
            ..Volume::default()
        };
        metrics.mount("pod", &volume("a"), async { Ok::<_, ()>(()) }).await.unwrap();
        metrics.mount("pod", &volume("b"), async { Err::<(), _>(()) }).await.unwrap_err();
        let page =
            TextEncoder::render(|text| metrics.render(text)).replace("\"kubernetes.io/empty-dir\"", "…");
        for line in [
            r#"storage_operation_errors_total{operation_name="volume_mount",volume_plugin=…} 1"#,
            r#"volume_manager_total_volumes{plugin_name=…,state="actual_state_of_world"} 1"#,
            r#"volume_manager_total_volumes{plugin_name=…,state="desired_state_of_world"} 2"#,
        ] {
            assert!(page.lines().any(|found| found == line), "{line} in {page}");
        }
        metrics.unmount("pod", async { Ok::<_, ()>(()) }).await.unwrap();
        let page = TextEncoder::render(|text| metrics.render(text));
        assert!(page.contains("volume_unmount") && !page.contains("plugin_name"), "{page}");
    }
}
