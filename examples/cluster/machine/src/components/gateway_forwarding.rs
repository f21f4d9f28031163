//! Tells the ingress controller which addresses of Gateways lead to it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use kube_cluster_compose::TaskSupervisor;
use kube_cluster_compose::ingress::ForwardedPort;
use kube_netproxy::{Destination, FrontendKey, Protocol, Ruleset};
use tokio::sync::watch;

use crate::resolve::specs::LoadBalancerSpec;

/// The local ports to which a node forwards traffic for Gateway addresses.
pub(crate) const GATEWAY_PORTS: RangeInclusive<u16> = 10400..=10911;

/// The reports of this node's kube-proxy and its announcer of virtual IPs.
#[derive(Default)]
pub(crate) struct GatewayForwarding {
    rules: watch::Sender<BTreeMap<FrontendKey, ForwardedPort>>,
    pub(super) settled_virtual_ips: watch::Sender<BTreeSet<IpAddr>>,
}

impl GatewayForwarding {
    /// Returns a handler for kube-proxy's syncs, which reads only the rules that have changed.
    pub(super) fn sync_handler(&self) -> impl FnMut(&Ruleset) + Send + Sync + use<> {
        let rules = self.rules.clone();
        let mut version = None;

        move |ruleset| {
            let previous_version = version.replace(ruleset.version());
            let keys = ruleset.changed_frontends(previous_version).unwrap_or_else(|| {
                // A full sync also visits the known frontends, because they may have been removed.
                let mut keys: Vec<FrontendKey> = rules.borrow().keys().copied().collect();
                keys.extend(ruleset.frontends().map(|(key, _)| *key));
                keys
            });

            for key in keys {
                rules.send_if_modified(|rules| match forwarded_port(ruleset, &key) {
                    Some(port) => rules.insert(key, port) != Some(port),
                    None => rules.remove(&key).is_some(),
                });
            }
        }
    }

    /// Returns the ports that have a rule and, at a LAN address, a machine that announces it.
    pub(super) fn watch(
        &self,
        balancers: LoadBalancerSpec,
        supervisor: &TaskSupervisor,
    ) -> watch::Receiver<BTreeSet<ForwardedPort>> {
        let mut rules = self.rules.subscribe();
        let mut settled = self.settled_virtual_ips.subscribe();
        let (sender, receiver) = watch::channel(BTreeSet::new());

        supervisor.spawn_until_shutdown("ingress", async move {
            loop {
                sender.send_replace(reachable_ports(&rules.borrow(), &balancers, &settled.borrow()));

                tokio::select! {
                    Ok(()) = rules.changed() => {}
                    Ok(()) = settled.changed() => {}
                    else => std::future::pending().await,
                }
            }
        });
        receiver
    }
}

fn reachable_ports(
    rules: &BTreeMap<FrontendKey, ForwardedPort>,
    balancers: &LoadBalancerSpec,
    announced: &BTreeSet<IpAddr>,
) -> BTreeSet<ForwardedPort> {
    let mut ports = BTreeSet::new();
    for port in rules.values() {
        let ip = port.address.ip();
        let needs_announcement = balancers.is_enabled && balancers.is_in_range(ip);
        if !needs_announcement || announced.contains(&ip) {
            ports.insert(*port);
        }
    }
    ports
}

/// Returns the address and local port of a frontend, if its rule forwards to one of the [`GATEWAY_PORTS`].
fn forwarded_port(ruleset: &Ruleset, key: &FrontendKey) -> Option<ForwardedPort> {
    let Destination::Address(ip) = key.destination else { return None };
    let frontend = match ruleset.source_range_filter(key) {
        Some(guarded) => &guarded.frontend,
        None => ruleset.frontend(key)?,
    };

    let backend = frontend.target.backends().first()?;
    if !GATEWAY_PORTS.contains(&backend.port) {
        return None;
    }

    let address = SocketAddr::new(ip, key.port);
    match key.protocol {
        Protocol::Tcp => Some(ForwardedPort::tcp(address, backend.port)),
        Protocol::Udp => Some(ForwardedPort::udp(address, backend.port)),
        Protocol::Sctp => None,
    }
}
