//! The events that are recorded for changes of the Node.

use k8s_openapi::api::core::v1::NodeStatus;

use super::{NodeStatusUpdater, object::kubelet_conditions};
use crate::state::events::Level;

/// The reasons of the events for a condition that becomes false or true.
struct Transition {
    condition: &'static str,
    on_false: &'static str,
    on_true: &'static str,
}

const TRANSITIONS: [Transition; 4] = [
    Transition {
        condition: "MemoryPressure",
        on_false: "NodeHasSufficientMemory",
        on_true: "NodeHasInsufficientMemory",
    },
    Transition {
        condition: "DiskPressure",
        on_false: "NodeHasNoDiskPressure",
        on_true: "NodeHasDiskPressure",
    },
    Transition {
        condition: "PIDPressure",
        on_false: "NodeHasSufficientPID",
        on_true: "NodeHasInsufficientPID",
    },
    Transition { condition: "Ready", on_false: "NodeNotReady", on_true: "NodeReady" },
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
        for Transition { condition, on_false, on_true } in TRANSITIONS {
            match (old.get(condition), new.get(condition)) {
                (before, after) if before == after => {}
                (_, Some(after)) if after == "True" => self.record_state(on_true),
                // A node that registers before its runtime is ready has not become unready.
                (None, _) if condition == "Ready" => {}
                _ => self.record_state(on_false),
            }
        }
    }

    /// Records the event that the node has entered the state `reason`.
    pub(super) fn record_state(&self, reason: &'static str) {
        let name = &self.config.node_name;
        self.events.node(name, Level::Normal, reason, format!("Node {name} status is now: {reason}"));
    }
}
