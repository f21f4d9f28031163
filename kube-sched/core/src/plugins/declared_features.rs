//! The `NodeDeclaredFeatures` plugin: a pod that needs a recent kubelet feature is scheduled only to nodes
//! that declare it.

use k8s_openapi::api::core::v1::PodSpec;

use crate::framework::{
    ClusterEvent, Cycle, Filter, Hint, NodeFilter, Plugin, QueueingHints, Reason, ResultDependencies, Status,
};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::snapshot::NodeView;

/// Rejects nodes whose `status.declaredFeatures` lacks a feature that the pod needs.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub(crate) struct NodeDeclaredFeatures;

fn has_restart_all_rule(spec: &PodSpec) -> bool {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut rules = containers.flat_map(|container| container.restart_policy_rules.iter().flatten());
    rules.any(|rule| rule.action == "RestartAllContainers")
}

/// The declared features that one pod requires.
struct RequiredFeatures(Vec<&'static str>);

impl RequiredFeatures {
    fn from_pod(pod: &PodInfo) -> Self {
        let mut features = Vec::new();
        if let Some(spec) = pod.spec() {
            if has_restart_all_rule(spec) {
                features.push("RestartAllContainersOnContainerExits");
            }
            if spec.host_network == Some(true) && spec.host_users == Some(false) {
                features.push("UserNamespacesHostNetworkSupport");
            }
        }
        Self(features)
    }

    fn is_satisfied_by(&self, node: &NodeInfo) -> bool {
        self.0.iter().all(|required| node.declared_features.iter().any(|declared| **declared == **required))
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
        let required = RequiredFeatures::from_pod(cycle.pod);
        if required.0.is_empty() {
            return None;
        }
        Some(Box::new(required))
    }
}

impl NodeFilter for RequiredFeatures {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        if !node.info().is_some_and(|node| self.is_satisfied_by(node)) {
            return Err(Status::unresolvable(Reason::MissingNodeFeature));
        }
        Ok(())
    }

    fn reach(&self) -> ResultDependencies {
        ResultDependencies::Node
    }
}

impl QueueingHints for NodeDeclaredFeatures {
    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        let should_queue = match event.node() {
            Some(node) => RequiredFeatures::from_pod(pod).is_satisfied_by(node),
            None => matches!(event, ClusterEvent::Unknown),
        };
        if should_queue { Hint::Queue } else { Hint::Skip }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::{Snapshot, framework::Profile, schedule, testing};

    #[test]
    fn node_declared_features_rejects_node_until_feature_is_declared() {
        let container = json!({"name": "c", "restartPolicyRules": [{"action": "RestartAllContainers"}]});
        let pod = testing::pod("p", json!({"spec": {"containers": [container]}}));
        let mut snapshot = Snapshot::new();
        let old = Arc::new(testing::node("n", json!({})));
        let new = Arc::new(testing::node(
            "n",
            json!({"status": {"declaredFeatures": ["RestartAllContainersOnContainerExits"]}}),
        ));
        let rejection = "0/1 nodes are available: 1 node(s) didn't match Pod's required features.";
        for (node, expected) in [(&old, rejection), (&new, "n")] {
            snapshot.upsert_node(Arc::clone(node));
            let decision = schedule(&snapshot, &pod, &Profile::default(), &mut fastrand::Rng::with_seed(1));
            assert_eq!(testing::outcome(&decision), expected);
        }
        assert_eq!(NodeDeclaredFeatures.hint(&pod, &ClusterEvent::NodeUpdated { old, new }), Hint::Queue);
    }
}
