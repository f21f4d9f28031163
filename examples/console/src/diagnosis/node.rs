//! Diagnoses a node from its conditions.

use serde_json::Value;

use super::Finding;
use super::finding::worst;
use super::object::{condition, explanation, is_true, name};

/// The conditions that are faults when true, each with its meaning and remedy.
const FAULTS: [(&str, &str, &str); 4] = [
    ("NetworkUnavailable", "has no pod network", "Check the network plugin on the node."),
    ("DiskPressure", "is low on disk space and evicts pods", "Free disk space or inodes on the node."),
    (
        "MemoryPressure",
        "is low on memory and evicts pods",
        "Set memory requests that match what the pods use.",
    ),
    ("PIDPressure", "is low on process IDs and evicts pods", "Find the pod that starts too many processes."),
];

/// The reason of the `DiskPressure` condition, true or false, while its message names the claims that fill the disk.
const VOLUMES_FILL_DISK: &str = "VolumesFillDisk";
const VOLUMES_REMEDY: &str = "Free disk space on the node, or delete the claim with its pods, or its namespace. \
    Until the node has DiskPressure, expanding the claim lets its pods go on.";

/// Returns a finding if local volumes fill the node's disk.
pub(super) fn volume_shortage(node: &Value) -> Option<Finding> {
    let pressure = condition(node, "DiskPressure");
    if pressure["reason"] != VOLUMES_FILL_DISK {
        return None;
    }

    let title = format!("node {:?}", name(node));
    let finding = if pressure["status"] == "True" {
        Finding::error(format!("{title} has DiskPressure and gets no new pods"))
    } else {
        Finding::warning(format!("{title} is low on disk space"))
    };
    Some(finding.detail(explanation(pressure)).remedy(VOLUMES_REMEDY))
}

pub(super) fn diagnose(node: &Value) -> Finding {
    let title = format!("node {:?}", name(node));
    let ready = condition(node, "Ready");
    match ready["status"].as_str() {
        Some("True") => {}
        Some("False") => return Finding::error(format!("{title} is not ready")).detail(explanation(ready)),
        status => {
            let state = if status.is_some() { "has stopped reporting" } else { "has never reported" };
            return Finding::error(format!("{title} {state} its status"))
                .remedy("Check that the machine and its kubelet run, and that they reach the API server.");
        }
    }
    let fault = FAULTS.into_iter().find(|(type_, ..)| is_true(node, type_));
    let fault = fault.map(|(_, meaning, remedy)| Finding::error(format!("{title} {meaning}")).remedy(remedy));
    if let Some(finding) = worst(volume_shortage(node).into_iter().chain(fault)) {
        return finding;
    }
    match node["spec"]["unschedulable"] == true {
        true => Finding::warning(format!("{title} is cordoned, so it gets no new pods")),
        false => Finding::ok("the node is ready"),
    }
}
