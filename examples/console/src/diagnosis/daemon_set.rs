//! Compares the nodes that a DaemonSet selects with those that it runs on.

use k8s_openapi::api::core::v1::{Node, NodeSelector, PodSpec, Taint};
use kube_ctrl_informer::Field;
use kube_sched::selector::{term_matches, tolerated};

use super::kind::DAEMON_SET;
use super::object::{Metadata, PodExt, SpecAndStatus, Workload};
use super::{Finding, Observed};

/// Finds a selected node that gets no pod because of a taint. Returns `None` for other kinds of workloads.
pub(super) fn excluded_node(workload: &Workload, observed: &Observed) -> Option<Finding> {
    if workload.kind != DAEMON_SET {
        return None;
    }
    let spec = &workload.pod_spec;
    let pods = observed.pods_of(workload)?;

    for node in observed.list::<Node>("")? {
        if let Some(taint) = node.spec().taints.items().iter().find(|taint| excludes(taint, spec))
            && selects(spec, node)
            && !pods.iter().any(|pod| pod.node_name() == node.name())
        {
            let text =
                format!("node {:?} gets no pod, since taint {:?} is not tolerated", node.name(), taint.key);
            let remedy = "If it should run there, add a toleration.";
            return Some(Finding::info(text).remedy(remedy).about(node.link()));
        }
    }
    None
}

fn excludes(taint: &Taint, spec: &PodSpec) -> bool {
    // The controller adds tolerations for the taints that stand for node conditions.
    let is_node_condition = taint.key.starts_with("node.kubernetes.io/");
    taint.effect != "PreferNoSchedule" && !is_node_condition && !tolerated(spec.tolerations.items(), taint)
}

/// Whether the node matches the pod's node selector and required node affinity.
fn selects(spec: &PodSpec, node: &Node) -> bool {
    let labels = node.labels();
    let matches_selector =
        spec.node_selector.iter().flatten().all(|(key, value)| labels.get(key) == Some(value));
    let matches_affinity = required_node_affinity(spec).is_none_or(|affinity| {
        affinity.node_selector_terms.iter().any(|term| term_matches(term, node.name(), labels))
    });
    matches_selector && matches_affinity
}

fn required_node_affinity(spec: &PodSpec) -> Option<&NodeSelector> {
    spec.affinity
        .as_ref()?
        .node_affinity
        .as_ref()?
        .required_during_scheduling_ignored_during_execution
        .as_ref()
}
