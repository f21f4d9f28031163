//! The `NodeName` plugin, which restricts a pod to the node in its `spec.nodeName`.

use std::sync::Arc;

use crate::framework::{
    ClusterEvent, Cycle, Filter, Hint, NodeFilter, Plugin, QueueingHints, Reason, ResultDependencies, Status,
};
use crate::pod::PodInfo;
use crate::snapshot::NodeView;

/// Rejects every node but the one in `spec.nodeName`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeName;

impl Plugin for NodeName {
    fn name(&self) -> &'static str {
        "NodeName"
    }

    crate::takes_part!(Filter, QueueingHints);
}

struct NodeNameFilter<'a>(&'a Arc<str>);

impl Filter for NodeName {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        let name = cycle.pod.node_name.as_ref()?;
        Some(Box::new(NodeNameFilter(name)))
    }
}

impl NodeFilter for NodeNameFilter<'_> {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        if node.name() == &**self.0 { Ok(()) } else { Err(Status::unresolvable(Reason::NodeName)) }
    }

    fn reach(&self) -> ResultDependencies {
        ResultDependencies::Node
    }
}

impl QueueingHints for NodeName {
    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        match event {
            ClusterEvent::NodeAdded(node) if pod.node_name.as_ref() == Some(&node.name) => Hint::Queue,
            ClusterEvent::Unknown => Hint::Queue,
            _ => Hint::Skip,
        }
    }
}
