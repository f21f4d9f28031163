//! The `PodTopologyLabels` admission plugin, which needs the nodes of a snapshot.

use k8s_openapi::api::core::v1::Pod;

use super::Snapshot;

const TOPOLOGY_LABELS: [&str; 2] = ["topology.kubernetes.io/zone", "topology.kubernetes.io/region"];

/// Copies the zone and region labels of its node to a new pod that is already bound.
pub(crate) fn copy_topology_labels(pod: &mut Pod, snapshot: &Snapshot) {
    let name = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
    let Some(node) = name.and_then(|name| snapshot.node(name)?.info()) else { return };
    for (key, value) in TOPOLOGY_LABELS.iter().filter_map(|key| node.labels.get_key_value(*key)) {
        pod.metadata.labels.get_or_insert_default().insert(key.clone(), value.clone());
    }
}
