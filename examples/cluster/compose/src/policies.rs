//! Enforcement of NetworkPolicies on a node.

use std::fmt;
use std::sync::Arc;

use futures::{FutureExt, TryFutureExt};
use kube_netproxy::Dataplane;
use kube_netproxy::policy::{Enforcer, EnforcerConfig, Gate};
use kube_node::seam::NetworkPlugin;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::gated_network::GatedNetwork;
use crate::node::Component;
use crate::{Assembly, rbac};

/// A node's enforcement of NetworkPolicies, for [`Node::network_policies`](crate::Node::network_policies).
#[must_use]
pub struct NetworkPolicies {
    dataplane: Arc<dyn Dataplane>,
    /// Set when the node starts.
    gate: watch::Sender<Option<Gate>>,
}

impl NetworkPolicies {
    /// Enforcement by this dataplane.
    pub fn new(dataplane: Arc<dyn Dataplane>) -> Self {
        Self { dataplane, gate: watch::Sender::default() }
    }

    /// Wraps the runtime's pod network, so that a new pod starts only when its policies are in force. Without this it is unrestricted
    /// until its IP is in its status.
    pub fn guard(&self, network: Arc<dyn NetworkPlugin>) -> Arc<dyn NetworkPlugin> {
        Arc::new(GatedNetwork::deferred(network, self.gate.subscribe()))
    }

    pub(crate) fn component(self, assembly: &Assembly, node: &str, stop: CancellationToken) -> Component {
        let config = EnforcerConfig { node_name: node.into(), ..EnforcerConfig::default() };
        let enforcer = Enforcer::new(assembly.addon(rbac::POLICIES), self.dataplane, config);
        self.gate.send_replace(Some(enforcer.gate()));
        Component {
            name: "network policies",
            ready: enforcer.ready(),
            run: enforcer.run(stop).err_into().boxed(),
        }
    }
}

impl fmt::Debug for NetworkPolicies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NetworkPolicies").finish_non_exhaustive()
    }
}
