//! Diagnoses a PodDisruptionBudget.

use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use super::object::{Metadata, PodExt, SelectsPods, SpecAndStatus, count};
use super::text::counted;
use super::{Finding, Observed, pod};

pub(super) fn diagnose(budget: &PodDisruptionBudget, observed: &Observed) -> Finding {
    let status = budget.status();
    let allowed = count(&status.disruptions_allowed);
    let expected = count(&status.expected_pods);
    let pods = observed.pods_of(budget).unwrap_or_default();

    if allowed > 0 {
        return Finding::ok(format!("it allows {}", counted(allowed, "eviction")));
    }
    if expected == 0 && pods.is_empty() {
        let selector = budget.pod_selector();
        return Finding::info(format!("selector {selector} matches no pod, so the budget protects nothing"));
    }

    let state = format!(
        "the budget allows no eviction, with {} and {} required",
        pod::describe_ready(count(&status.current_healthy), expected),
        count(&status.desired_healthy)
    );

    // A drain begins by cordoning its node, so only then is the budget in the way.
    let finding = match cordoned_node(&pods, observed) {
        Some(node) => {
            Finding::warning(format!("{state}, so cordoned node {:?} cannot be drained", node.name()))
                .about(node.link())
        }
        None => Finding::info(format!("{state}, so a drain would wait")),
    };
    finding.remedy("Run more ready replicas, lower minAvailable, or raise maxUnavailable.")
}

/// Returns a cordoned node on which one of the pods is active.
fn cordoned_node<'o>(pods: &[&Pod], observed: &'o Observed) -> Option<&'o Node> {
    pods.iter()
        .filter(|pod| pod.is_active())
        .filter_map(|pod| observed.get::<Node>("", pod.node_name()).found())
        .find(|node| node.spec().unschedulable == Some(true))
}
