//! The events that are recorded for changes of the Node.

use k8s_openapi::api::core::v1::NodeStatus;

use super::{NodeStatusUpdater, object::kubelet_conditions};
use crate::state::events::Level;

/// Each condition's type, and the reasons of the events for its becoming false and true.
const TRANSITIONS: [(&str, &str, &str); 4] = [
    ("MemoryPressure", "NodeHasSufficientMemory", "NodeHasInsufficientMemory"),
    ("DiskPressure", "NodeHasNoDiskPressure", "NodeHasDiskPressure"),
    ("PIDPressure", "NodeHasSufficientPID", "NodeHasInsufficientPID"),
    ("Ready", "NodeNotReady", "NodeReady"),
];

impl NodeStatusUpdater {
    /// Records the events for a status update: a reboot, and the conditions that have changed.
    pub(super) fn record_status_events(&self, old: &NodeStatus, new: &NodeStatus) {
        let name = &self.config.node_name;
        let boot_id = &self.machine.boot_id;
        if old.node_info.as_ref().is_some_and(|info| !info.boot_id.is_empty() && info.boot_id != *boot_id) {
            let message = format!("Node {name} has been rebooted, boot id: {boot_id}");
            self.events.node(name, Level::Warning, "Rebooted", message);
        }
        let old = kubelet_conditions(old);
        let new = kubelet_conditions(new);
        for (kind, on_false, on_true) in TRANSITIONS {
            match (old.get(kind), new.get(kind)) {
                (before, after) if before == after => {}
                (_, Some(after)) if after == "True" => self.record_state(on_true),
                // A node that registers before its runtime is ready has not become unready.
                (None, _) if kind == "Ready" => {}
                _ => self.record_state(on_false),
            }
        }
    }

    pub(super) fn record_state(&self, reason: &'static str) {
        let name = &self.config.node_name;
        self.events.node(name, Level::Normal, reason, format!("Node {name} status is now: {reason}"));
    }
}
