//! Enforces NetworkPolicies on a node.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{FutureExt, TryFutureExt};
use kube_netproxy::Dataplane;
use kube_netproxy::policy::{Enforcer, EnforcerConfig, PodStartGate};
use kube_node::seam::{NetworkPlugin, Runtime};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::assembly::NetworkComponent;
use crate::policy_gate::{GatedNetwork, GatedRuntime, PolicyGate};
use crate::wrap::WrapperAdapter;
use crate::{ComponentAssembler, rbac};

/// A node's NetworkPolicy enforcer. Pass it to [`Node::network_policies`](crate::Node::network_policies).
///
/// On this node, which needs root, no pod starts before its policies are in nftables:
///
/// ```no_run
/// # use kube_cluster_compose as kube_cluster;
/// use std::sync::Arc;
///
/// use kube_cluster::{Failure, NetworkPolicyEnforcer, Node};
/// use kube_node::seam::NetworkPlugin;
///
/// # #[cfg(feature = "embedded")]
/// async fn edge_node(network: Arc<dyn NetworkPlugin>) -> Result<Node, Failure> {
///     let nftables = kube_netproxy::Nftables::new(Default::default())?;
///     let policies = NetworkPolicyEnforcer::new(Arc::new(nftables));
///
///     let node = Node::embedded("edge", "/var/lib/edge", policies.guard(network)).await?;
///     Ok(node.network_policies(policies))
/// }
/// ```
#[must_use]
pub struct NetworkPolicyEnforcer {
    dataplane: Arc<dyn Dataplane>,
    /// The handle through which a new pod waits until its NetworkPolicies are enforced. Set when the node starts.
    gate: watch::Sender<Option<PodStartGate>>,
}

impl NetworkPolicyEnforcer {
    /// Creates an enforcer that programs `dataplane`.
    pub fn new(dataplane: Arc<dyn Dataplane>) -> Self {
        Self { dataplane, gate: watch::Sender::default() }
    }

    /// Wraps the runtime's network plugin, so that a new pod waits for its policies while its network is set up.
    /// Otherwise each of its containers waits, which does not cover the packets of chained CNI plugins.
    pub fn guard(&self, network: Arc<dyn NetworkPlugin>) -> Arc<dyn NetworkPlugin> {
        Arc::new(GatedNetwork { network, gate: PolicyGate(self.gate.subscribe()) })
    }

    /// Makes containers wait for their pod's policies, unless the pod's network does already.
    pub(crate) fn guard_runtime(&self, runtime: Arc<dyn Runtime>) -> Arc<dyn Runtime> {
        let is_network_guarded = self.gate.receiver_count() > 0;
        if is_network_guarded {
            return runtime;
        }
        Arc::new(WrapperAdapter(GatedRuntime { runtime, gate: PolicyGate(self.gate.subscribe()) }))
    }

    pub(crate) fn component(
        self,
        assembly: &ComponentAssembler,
        node: &str,
        stop: CancellationToken,
    ) -> NetworkComponent {
        let config = EnforcerConfig { node_name: node.into(), ..EnforcerConfig::default() };
        let knows_proxy = self.dataplane.honours_ingress_proxy();
        let mut enforcer = Enforcer::new(assembly.addon_client(rbac::POLICIES), self.dataplane, config);
        if knows_proxy && !assembly.policies.has_writer.swap(true, Ordering::Relaxed) {
            enforcer = enforcer.with_shared_policies(assembly.policies.sender.clone());
        }

        self.gate.send_replace(Some(enforcer.gate()));
        NetworkComponent {
            name: "network policies",
            ready: enforcer.ready(),
            run: enforcer.run(stop).err_into().boxed(),
        }
    }
}

impl fmt::Debug for NetworkPolicyEnforcer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NetworkPolicyEnforcer").finish_non_exhaustive()
    }
}
