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
            let keys = ruleset.changed_frontends(version.replace(ruleset.version())).unwrap_or_else(|| {
                rules.borrow().keys().copied().chain(ruleset.frontends().map(|(key, _)| *key)).collect()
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
                let is_reachable = |port: &ForwardedPort| {
                    let ip = port.address.ip();
                    !(balancers.is_enabled && balancers.is_in_range(ip)) || settled.borrow().contains(&ip)
                };
                sender.send_replace(rules.borrow().values().copied().filter(is_reachable).collect());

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

fn forwarded_port(ruleset: &Ruleset, key: &FrontendKey) -> Option<ForwardedPort> {
    let Destination::Address(ip) = key.destination else { return None };
    let frontend = ruleset
        .source_range_filter(key)
        .map(|guarded| &guarded.frontend)
        .or_else(|| ruleset.frontend(key))?;
    let backend =
        frontend.target.backends().first().filter(|backend| GATEWAY_PORTS.contains(&backend.port))?;

    let address = SocketAddr::new(ip, key.port);
    match key.protocol {
        Protocol::Tcp => Some(ForwardedPort::tcp(address, backend.port)),
        Protocol::Udp => Some(ForwardedPort::udp(address, backend.port)),
        Protocol::Sctp => None,
    }
}
