//! The `NodePorts` plugin, which prevents host port conflicts.

use crate::framework::{
    ClusterEvent, Cycle, EventKind, Filter, Hint, NodeFilter, Plugin, QueueingHints, Reason,
    ResultDependencies, Status,
};
use crate::host_port::HostPort;
use crate::pod::PodInfo;
use crate::snapshot::NodeView;

/// Rejects nodes on which a requested `hostPort` is in use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodePorts;

impl Plugin for NodePorts {
    fn name(&self) -> &'static str {
        "NodePorts"
    }

    crate::takes_part!(Filter, QueueingHints);
}

struct HostPortsFilter<'a>(&'a [HostPort]);

fn has_conflict(requested: &[HostPort], used: &[HostPort]) -> bool {
    requested.iter().any(|port| used.iter().any(|other| port.conflicts(other)))
}

impl Filter for NodePorts {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        let requested = &cycle.pod.template.host_ports;
        if requested.is_empty() {
            return None;
        }
        Some(Box::new(HostPortsFilter(requested)))
    }
}

impl NodeFilter for HostPortsFilter<'_> {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        if has_conflict(self.0, node.ports()) {
            Err(Status::unschedulable(Reason::HostPortConflict))
        } else {
            Ok(())
        }
    }

    fn reach(&self) -> ResultDependencies {
        ResultDependencies::Node
    }
}

impl QueueingHints for NodePorts {
    fn events(&self) -> &'static [EventKind] {
        &[EventKind::NodeAdded, EventKind::PodRemoved, EventKind::Unknown]
    }

    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        match event {
            ClusterEvent::NodeAdded(_) | ClusterEvent::Unknown => Hint::Queue,
            ClusterEvent::PodRemoved(removed)
                if has_conflict(&pod.template.host_ports, &removed.template.host_ports) =>
            {
                Hint::Queue
            }
            _ => Hint::Skip,
        }
    }
}
