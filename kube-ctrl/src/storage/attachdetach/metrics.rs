//! Volume count gauges of the attach/detach controller, labelled with upstream's plugin names.

use super::{AttachDetachController, plan};
use crate::metrics::MetricSample;
use crate::objects::pods::{self, Pod};
use crate::objects::storage;
use k8s_openapi::api::core::v1::PersistentVolume;
use std::collections::BTreeMap;

const VOLUMES_IN_USE_METRIC: &str = "storage_count_attachable_volumes_in_use";
const TOTAL_VOLUMES_METRIC: &str = "attachdetach_controller_total_volumes";

fn csi_driver(volume: &PersistentVolume) -> Option<String> {
    Some(volume.spec.as_ref()?.csi.as_ref()?.driver.clone())
}

fn plugin_name(driver: &str) -> String {
    format!("kubernetes.io/csi:{driver}")
}

impl AttachDetachController {
    /// Returns gauges for the volumes in use by pods, the desired attachments and the actual attachments.
    pub(super) fn volume_gauges(&self) -> Vec<MetricSample> {
        let mut in_use = BTreeMap::<(String, String), usize>::new();
        for pod in self.pods.list() {
            let node = pods::node_name(&pod);
            if node.is_empty() {
                continue;
            }
            for driver in self.pod_volume_drivers(&pod) {
                *in_use.entry((node.to_owned(), driver)).or_default() += 1;
            }
        }

        let mut totals = BTreeMap::<(&str, String), usize>::new();
        for node in self.nodes.list() {
            let desired = self.desired_attachments(&node, node.metadata.name.as_deref().unwrap_or_default());
            for driver in desired.values().filter_map(|desired| csi_driver(&desired.volume)) {
                *totals.entry(("desired_state_of_world", driver)).or_default() += 1;
            }
        }
        for attachment in self.attachments.list() {
            if plan::is_attached(&attachment) {
                *totals.entry(("actual_state_of_world", attachment.spec.attacher.clone())).or_default() += 1;
            }
        }

        let mut samples = Vec::new();
        for ((state, driver), count) in totals {
            let labels = [("state", state), ("plugin_name", &plugin_name(&driver))];
            samples.push(MetricSample::of(TOTAL_VOLUMES_METRIC, labels, count as f64));
        }
        for ((node, driver), count) in in_use {
            let labels = [("node", node.as_str()), ("volume_plugin", &plugin_name(&driver))];
            samples.push(MetricSample::of(VOLUMES_IN_USE_METRIC, labels, count as f64));
        }
        samples
    }

    /// Returns the CSI driver name of each volume of a pod, once per volume.
    fn pod_volume_drivers(&self, pod: &Pod) -> impl Iterator<Item = String> {
        let inline = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let inline = inline.filter_map(|volume| Some(volume.csi.as_ref()?.driver.clone()));
        let claimed = storage::claims_of(pod).filter_map(|claim| self.bound_volume(&claim.key));
        inline.chain(claimed.filter_map(|volume| csi_driver(&volume)))
    }
}
