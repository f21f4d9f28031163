//! Diagnoses a node from its conditions.

use k8s_openapi::api::core::v1::Node;

use super::Finding;
use super::finding::worst;
use super::object::{Conditions, Metadata, SpecAndStatus};

/// A condition that is a fault when it is true.
struct Fault {
    condition: &'static str,
    /// The words that follow the node's name in the finding.
    meaning: &'static str,
    remedy: &'static str,
}

const FAULTS: &[Fault] = &[
    Fault {
        condition: "NetworkUnavailable",
        meaning: "has no pod network",
        remedy: "Check the network plugin on the node.",
    },
    Fault {
        condition: "DiskPressure",
        meaning: "is low on disk space and evicts pods",
        remedy: "Free disk space or inodes on the node.",
    },
    Fault {
        condition: "MemoryPressure",
        meaning: "is low on memory and evicts pods",
        remedy: "Set memory requests that match what the pods use.",
    },
    Fault {
        condition: "PIDPressure",
        meaning: "is low on process IDs and evicts pods",
        remedy: "Find the pod that starts too many processes.",
    },
];

/// The reason of the `DiskPressure` condition, true or false, while its message names the claims that fill the disk.
const VOLUMES_FILL_DISK: &str = "VolumesFillDisk";
const VOLUMES_REMEDY: &str = "Free disk space on the node, or delete the claim with its pods, or its namespace. \
    Until the node has DiskPressure, expanding the claim lets its pods go on.";
const KUBELET_REMEDY: &str =
    "Check that the machine and its kubelet run, and that they reach the API server.";

pub(super) fn diagnose(node: &Node) -> Finding {
    let title = format!("node {:?}", node.name());

    let Some(ready) = node.condition("Ready") else {
        return Finding::error(format!("{title} has never reported its status")).remedy(KUBELET_REMEDY);
    };
    if ready.is_false() {
        return Finding::error(format!("{title} is not ready")).detail(ready.explanation());
    }
    if !ready.is_true() {
        return Finding::error(format!("{title} has stopped reporting its status")).remedy(KUBELET_REMEDY);
    }

    // The shortage comes first, so that it takes the place of the less specific finding about DiskPressure.
    let fault = FAULTS
        .iter()
        .find(|fault| node.is_true(fault.condition))
        .map(|fault| Finding::error(format!("{title} {}", fault.meaning)).remedy(fault.remedy));
    if let Some(finding) = worst([volume_shortage(node), fault].into_iter().flatten()) {
        return finding;
    }

    if node.spec().unschedulable == Some(true) {
        return Finding::warning(format!("{title} is cordoned, so it gets no new pods"));
    }
    Finding::ok("the node is ready")
}

/// Returns a finding if local volumes fill the node's disk.
pub(super) fn volume_shortage(node: &Node) -> Option<Finding> {
    let pressure = node.condition("DiskPressure")?;
    if pressure.reason != VOLUMES_FILL_DISK {
        return None;
    }

    let title = format!("node {:?}", node.name());
    let finding = if pressure.is_true() {
        Finding::error(format!("{title} has DiskPressure and gets no new pods"))
    } else {
        Finding::warning(format!("{title} is low on disk space"))
    };
    Some(finding.detail(pressure.explanation()).remedy(VOLUMES_REMEDY))
}
