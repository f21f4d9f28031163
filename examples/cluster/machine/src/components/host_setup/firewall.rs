//! Keeps the host firewall open for the cluster's traffic, and reports its state.

use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::{ComponentAssembler, TaskSupervisor};
use kube_cluster_programs::progress::Progress;
use kube_ctrl_informer::next_poll;
use kube_ctrl_informer::outage::{self, Outage};
use kube_node::internal::network::firewall::{Firewall, FirewallConfig, FirewallState, PortRange};
use kube_node::seam::{self, Protocol};

use crate::components::dns;
use crate::components::gateway_forwarding::GATEWAY_PORTS;
use crate::config::RuntimeKind;
use crate::resolve::specs::FirewallSpec;

const SYNC_PERIOD: Duration = Duration::from_secs(3);
/// The start of the names of the built-in network's interfaces, the only ones that get rules.
const BUILT_IN_PREFIX: &str = "kube";
/// The start of the names that common CNI plugins give their interfaces.
const CNI_PREFIX: &str = "veth";

/// A running firewall that admits only the cluster's own ports until it gets a client.
#[must_use]
pub(crate) struct HostFirewall {
    firewall: Arc<Firewall>,
    node_name: String,
}

impl HostFirewall {
    /// Admits the other nodes, and the ports that pods and endpoints declare.
    pub(crate) fn watch(self, assembly: &ComponentAssembler) {
        let client = assembly.admin();
        let watching = async move { self.firewall.watch(&client, &self.node_name).await };
        assembly.supervisor().spawn_until_shutdown("firewall", watching);
    }
}

pub(crate) fn config(spec: &FirewallSpec) -> FirewallConfig {
    let node = &spec.network.node;
    let is_built_in = spec.network.is_built_in() || node.runtime == RuntimeKind::Fake;

    let mut config = FirewallConfig::new(if is_built_in { BUILT_IN_PREFIX } else { CNI_PREFIX });
    config.ipv6 = node.ranges.has_ipv6();
    config.pod_cidrs = node.ranges.cluster_cidrs();
    config.service_cidrs = node.ranges.service_cidrs();
    config.cluster_ports = cluster_ports(spec);
    config.has_other_pod_interfaces = !is_built_in;
    if is_built_in {
        config.node_ips = node.ips();
    }

    // If kube-proxy has taken this bit, it has left its own free.
    if spec.masquerade_bit == Some(config.mark_bit) {
        config.mark_bit = kube_netproxy::Config::default().masquerade_bit;
    }
    config
}

fn cluster_ports(spec: &FirewallSpec) -> Vec<PortRange> {
    let mut ports: Vec<_> =
        spec.tcp_ports.iter().map(|port| PortRange::single(Protocol::Tcp, *port)).collect();
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        if spec.has_dns {
            ports.push(PortRange::single(protocol, dns::PORT));
        }
        if spec.has_gateways {
            ports.push(PortRange { protocol, ports: GATEWAY_PORTS });
        }
    }
    ports
}

/// Opens the firewall, prints its state, and starts the task that keeps it open.
pub(super) async fn start(
    spec: &FirewallSpec,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> HostFirewall {
    let firewall = Arc::new(Firewall::with_config(config(spec)));
    let is_managed = spec.network.manages_firewall();
    if !is_managed && let Err(error) = Firewall::new(BUILT_IN_PREFIX).remove_rules().await {
        tracing::warn!(%error, "the firewall keeps the rules of an earlier start");
    }

    let mut reconciler = Reconciler { firewall: firewall.clone(), is_managed, outage: Outage::default() };
    let states = reconciler.sync().await.unwrap_or_default();
    for state in &states {
        match state {
            FirewallState::Open { .. } if is_managed => {
                progress.ready("firewall", &format!("{state} (see --no-firewall-rules)"))
            }
            FirewallState::Open { .. } => progress.ready("firewall", &state.to_string()),
            _ => progress.say(&format!("  {state}")),
        }
    }

    supervisor.spawn_until_shutdown("firewall", reconciler.run(states));
    HostFirewall { firewall, node_name: spec.network.node.name.clone() }
}

pub(super) async fn clean() -> seam::Result<()> {
    Firewall::new(BUILT_IN_PREFIX).cleanup().await
}

struct Reconciler {
    firewall: Arc<Firewall>,
    /// Whether the firewall gets rules. Those that the administrator adds instead need the marks too.
    is_managed: bool,
    outage: Outage,
}

impl Reconciler {
    async fn run(mut self, mut reported: Vec<FirewallState>) {
        loop {
            tokio::time::sleep_until(next_poll(SYNC_PERIOD)).await;
            let Some(states) = self.sync().await else { continue };
            for state in states.iter().filter(|state| !reported.contains(state)) {
                tracing::warn!("the firewall has changed: {state}");
            }
            reported = states;
        }
    }

    /// Returns the firewall's state, or `None` after a failure, which is logged.
    async fn sync(&mut self) -> Option<Vec<FirewallState>> {
        let states =
            if self.is_managed { self.firewall.open().await } else { self.firewall.mark_packets().await };
        outage::record(&mut self.outage, "let the cluster's traffic through the firewall", &states);
        states.ok()
    }
}
