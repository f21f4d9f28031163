//! How many volumes there are at nodes, by upstream's names for drivers.

use super::{AttachDetachController, plan};
use crate::metrics::Tally;
use crate::pods::{self, Pod};
use crate::storage;
use k8s_openapi::api::core::v1::PersistentVolume;
use std::collections::BTreeMap;

const IN_USE: &str = "storage_count_attachable_volumes_in_use";
const TOTAL: &str = "attachdetach_controller_total_volumes";

fn driver(volume: &PersistentVolume) -> Option<String> {
    Some(volume.spec.as_ref()?.csi.as_ref()?.driver.clone())
}

impl AttachDetachController {
    /// The volumes that pods use, those that are to be attached, and those that are.
    pub(super) fn levels(&self) -> Vec<Tally> {
        let mut counts = BTreeMap::<_, usize>::new();
        let mut count = |metric, label, word: &str, driver: String| {
            *counts.entry((metric, label, word.to_owned(), driver)).or_default() += 1;
        };
        for pod in self.pods.list().iter().filter(|pod| !pods::node(pod).is_empty()) {
            self.drivers_of(pod).for_each(|driver| count(IN_USE, "node", pods::node(pod), driver));
        }
        for node in self.nodes.list() {
            let wanted = self.wanted(&node, node.metadata.name.as_deref().unwrap_or_default());
            let drivers = wanted.values().filter_map(|wanted| driver(&wanted.volume));
            drivers.for_each(|driver| count(TOTAL, "state", "desired_state_of_world", driver));
        }
        for attachment in self.attachments.list().iter().filter(|attachment| plan::is_attached(attachment)) {
            count(TOTAL, "state", "actual_state_of_world", attachment.spec.attacher.clone());
        }
        let tally = |((metric, label, word, driver), count): (
            (&'static str, &'static str, String, String),
            usize,
        )| {
            let plugin = if metric == IN_USE { "volume_plugin" } else { "plugin_name" };
            let driver = format!("kubernetes.io/csi:{driver}");
            Tally::of(metric, [(label, word.as_str()), (plugin, &driver)], count as f64)
        };
        counts.into_iter().map(tally).collect()
    }

    /// The drivers of a pod's volumes, each as often as it has one.
    fn drivers_of(&self, pod: &Pod) -> impl Iterator<Item = String> {
        let inline = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let inline = inline.filter_map(|volume| Some(volume.csi.as_ref()?.driver.clone()));
        let claimed = storage::claims_of(pod).filter_map(|(claim, _)| self.bound(&claim));
        inline.chain(claimed.filter_map(|volume| driver(&volume)))
    }
}
