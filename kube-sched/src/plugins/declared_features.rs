//! A pod that needs a recent feature of the kubelet goes only to a node that declares it.

use k8s_openapi::api::core::v1::PodSpec;

use crate::framework::{ClusterEvent, Cycle, Filter, Hint, NodeFilter, Plugin, QueueingHints, Reach, Status};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::snapshot::NodeView;

/// Rejects nodes whose `status.declaredFeatures` lack one that the pod needs.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct NodeDeclaredFeatures;

/// A feature's name, and whether a pod needs it.
type Feature = (&'static str, fn(&PodSpec) -> bool);

const FEATURES: [Feature; 2] = [
    ("RestartAllContainersOnContainerExits", restarts_all),
    ("UserNamespacesHostNetworkSupport", |spec| {
        spec.host_network == Some(true) && spec.host_users == Some(false)
    }),
];

fn restarts_all(spec: &PodSpec) -> bool {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut rules = containers.flat_map(|container| container.restart_policy_rules.iter().flatten());
    rules.any(|rule| rule.action == "RestartAllContainers")
}

/// The features that one pod needs.
struct Needed(Vec<&'static str>);

impl Needed {
    fn by(pod: &PodInfo) -> Self {
        Self(
            FEATURES
                .iter()
                .filter(|(_, needs)| pod.spec().is_some_and(needs))
                .map(|(name, _)| *name)
                .collect(),
        )
    }

    fn are_on(&self, node: &NodeInfo) -> bool {
        self.0.iter().all(|needed| node.declared_features.iter().any(|declared| **declared == **needed))
    }
}

impl Plugin for NodeDeclaredFeatures {
    fn name(&self) -> &'static str {
        "NodeDeclaredFeatures"
    }

    crate::takes_part!(Filter, QueueingHints);
}

impl Filter for NodeDeclaredFeatures {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        let needed = Needed::by(cycle.pod);
        (!needed.0.is_empty()).then(|| Box::new(needed) as Box<dyn NodeFilter>)
    }
}

impl NodeFilter for Needed {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        match node.info().is_some_and(|node| self.are_on(node)) {
            true => Ok(()),
            false => Err(Status::unresolvable("node(s) didn't match Pod's required features")),
        }
    }

    fn reach(&self) -> Reach {
        Reach::Node
    }
}

impl QueueingHints for NodeDeclaredFeatures {
    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        let helps =
            event.node().map_or(matches!(event, ClusterEvent::Unknown), |node| Needed::by(pod).are_on(node));
        if helps { Hint::Queue } else { Hint::Skip }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::{Snapshot, framework::Profile, schedule, testing};

    #[test]
    fn a_pod_waits_for_a_node_that_declares_what_it_needs() {
        let container = json!({"name": "c", "restartPolicyRules": [{"action": "RestartAllContainers"}]});
        let pod = testing::pod("p", json!({"spec": {"containers": [container]}}));
        let (mut snapshot, old) = (Snapshot::new(), Arc::new(testing::node("n", json!({}))));
        let new = Arc::new(testing::node("n", json!({"status": {"declaredFeatures": [FEATURES[0].0]}})));
        let refusal = "0/1 nodes are available: 1 node(s) didn't match Pod's required features.";
        for (node, expected) in [(&old, refusal), (&new, "n")] {
            snapshot.upsert_node(Arc::clone(node));
            let decision = schedule(&snapshot, &pod, &Profile::default(), &mut fastrand::Rng::with_seed(1));
            assert_eq!(testing::outcome(&decision), expected);
        }
        assert_eq!(NodeDeclaredFeatures.hint(&pod, &ClusterEvent::NodeUpdated { old, new }), Hint::Queue);
    }
}
