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

impl AttachDetachController {
    /// Returns gauges for the volumes in use by pods, the desired attachments and the actual attachments.
    pub(super) fn volume_gauges(&self) -> Vec<MetricSample> {
        let mut counts = BTreeMap::<_, usize>::new();
        let mut count = |metric, label, label_value: &str, driver: String| {
            *counts.entry((metric, label, label_value.to_owned(), driver)).or_default() += 1;
        };
        for pod in self.pods.list().iter().filter(|pod| !pods::node_name(pod).is_empty()) {
            self.pod_volume_drivers(pod)
                .for_each(|driver| count(VOLUMES_IN_USE_METRIC, "node", pods::node_name(pod), driver));
        }
        for node in self.nodes.list() {
            let desired = self.desired_attachments(&node, node.metadata.name.as_deref().unwrap_or_default());
            let drivers = desired.values().filter_map(|desired| csi_driver(&desired.volume));
            drivers.for_each(|driver| count(TOTAL_VOLUMES_METRIC, "state", "desired_state_of_world", driver));
        }
        for attachment in self.attachments.list().iter().filter(|attachment| plan::is_attached(attachment)) {
            count(TOTAL_VOLUMES_METRIC, "state", "actual_state_of_world", attachment.spec.attacher.clone());
        }
        let tally = |((metric, label, label_value, driver), count): (
            (&'static str, &'static str, String, String),
            usize,
        )| {
            let plugin = if metric == VOLUMES_IN_USE_METRIC { "volume_plugin" } else { "plugin_name" };
            let driver = format!("kubernetes.io/csi:{driver}");
            MetricSample::of(metric, [(label, label_value.as_str()), (plugin, &driver)], count as f64)
        };
        counts.into_iter().map(tally).collect()
    }

    /// Returns the CSI driver name of each volume of a pod, once per volume.
    fn pod_volume_drivers(&self, pod: &Pod) -> impl Iterator<Item = String> {
        let inline = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let inline = inline.filter_map(|volume| Some(volume.csi.as_ref()?.driver.clone()));
        let claimed = storage::claims_of(pod).filter_map(|(claim, _)| self.bound_volume(&claim));
        inline.chain(claimed.filter_map(|volume| csi_driver(&volume)))
    }
}
