//! Enforces NetworkPolicies on a node.

#[cfg(target_os = "linux")]
mod bridge_check;
mod fail_closed;
mod gate;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{FutureExt, TryFutureExt};
use kube_netproxy::Dataplane;
use kube_netproxy::policy::{Enforcer, EnforcerConfig, PodStartGate, PolicyDataplane};
use kube_node::seam::{NetworkPlugin, Runtime};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::assembly::NetworkComponent;
use crate::wrap::WrapperAdapter;
use crate::{ComponentAssembler, rbac};
use fail_closed::FailClosedRuntime;
use gate::{GatedNetwork, GatedRuntime, PolicyGate};

#[cfg(target_os = "linux")]
pub use bridge_check::BridgeCheck;

const COMPONENT: &str = "network policies";

/// How a node treats NetworkPolicies.
#[derive(Debug, Default)]
pub(crate) enum PolicyEnforcement {
    /// A [`Cluster`](crate::Cluster) decides. Without one the node ignores policies, as a kubelet does.
    #[default]
    Unset,
    Enforcer(NetworkPolicyEnforcer),
    /// The pods that a policy selects do not run.
    FailClosed,
    /// The pod network enforces policies itself.
    External,
}

impl PolicyEnforcement {
    /// Returns enforcement by a node's dataplane, if that is capable of it.
    pub(crate) fn by(dataplane: Option<&Arc<dyn Dataplane>>) -> Option<Self> {
        let policies = dataplane?.clone().policies()?;
        Some(Self::Enforcer(NetworkPolicyEnforcer::new(policies)))
    }

    pub(crate) fn needs_roles(&self) -> bool {
        matches!(self, Self::Enforcer(_) | Self::FailClosed)
    }

    /// Returns the component that watches the policies, and makes `runtime` depend on it.
    pub(crate) fn install(
        self,
        runtime: &mut Arc<dyn Runtime>,
        assembly: &ComponentAssembler,
        node: &str,
        stop: CancellationToken,
    ) -> Option<NetworkComponent> {
        match self {
            Self::Unset | Self::External => None,
            Self::Enforcer(enforcer) => {
                *runtime = enforcer.guard_runtime(runtime.clone());
                Some(enforcer.component(assembly, node, stop))
            }
            Self::FailClosed => {
                let guarded = FailClosedRuntime::new(runtime.clone());
                *runtime = Arc::new(WrapperAdapter(guarded.clone()));
                Some(guarded.component(assembly.addon_client(rbac::POLICIES), node, stop))
            }
        }
    }
}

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
    dataplane: Arc<dyn PolicyDataplane>,
    /// The handle through which a new pod waits until its NetworkPolicies are enforced. Set when the node starts.
    gate: watch::Sender<Option<PodStartGate>>,
}

impl NetworkPolicyEnforcer {
    /// Creates an enforcer that programs `dataplane`.
    pub fn new(dataplane: Arc<dyn PolicyDataplane>) -> Self {
        Self { dataplane, gate: watch::Sender::default() }
    }

    /// Wraps the runtime's network plugin, so that a new pod waits for its policies while its network is set up.
    /// Otherwise each of its containers waits, which does not cover the packets of chained CNI plugins.
    pub fn guard(&self, network: Arc<dyn NetworkPlugin>) -> Arc<dyn NetworkPlugin> {
        Arc::new(GatedNetwork { network, gate: PolicyGate(self.gate.subscribe()) })
    }

    /// Makes containers wait for their pod's policies, unless the pod's network does already.
    fn guard_runtime(&self, runtime: Arc<dyn Runtime>) -> Arc<dyn Runtime> {
        let is_network_guarded = self.gate.receiver_count() > 0;
        if is_network_guarded {
            return runtime;
        }
        Arc::new(WrapperAdapter(GatedRuntime { runtime, gate: PolicyGate(self.gate.subscribe()) }))
    }

    fn component(
        self,
        assembly: &ComponentAssembler,
        node: &str,
        stop: CancellationToken,
    ) -> NetworkComponent {
        let config = EnforcerConfig { node_name: node.into(), ..EnforcerConfig::default() };
        let mut enforcer = Enforcer::new(assembly.addon_client(rbac::POLICIES), self.dataplane, config);

        // Every enforcer sees the same policies, so one is enough for the ingress controller.
        let has_writer = assembly.policies.has_writer.swap(true, Ordering::Relaxed);
        if !has_writer {
            enforcer = enforcer.with_shared_policies(assembly.policies.sender.clone());
        }

        self.gate.send_replace(Some(enforcer.gate()));
        NetworkComponent {
            name: COMPONENT,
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
