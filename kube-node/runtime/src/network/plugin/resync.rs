//! Periodically repairs external changes to the pod network, such as a flushed ruleset, deleted routes or
//! disabled IP forwarding.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use kube_node_seam::Result;
use kube_shared_base::{Outage, next_poll};

use super::{RoutedNetworkInner, RoutedNetworkState};
use crate::network::filter;
use crate::network::lease::LeasedAddress;
use crate::network::link::HostVeth;

/// The interval between resyncs with the kernel's state.
const RESYNC_INTERVAL: Duration = Duration::from_secs(2);

/// Resyncs periodically until the network is dropped.
pub(super) async fn run(network: Weak<RoutedNetworkInner>) {
    let mut outage = Outage::default();
    loop {
        tokio::time::sleep_until(next_poll(RESYNC_INTERVAL)).await;
        let Some(network) = network.upgrade() else { return };
        let synced = network.resync(&mut *network.state.lock().await).await;
        kube_ctrl_informer::outage::record(&mut outage, "sync the pod network", &synced);
    }
}

impl RoutedNetworkInner {
    async fn resync(&self, state: &mut RoutedNetworkState) -> Result<()> {
        if state.pod_cidrs.is_empty() {
            return Ok(());
        }
        for (family, content) in state.applied.clone() {
            let name = self.config.name.clone();
            let rule_count = self.on_host(move |host| filter::count_rules(host, family, &name)).await?;
            if rule_count != filter::rules(&content).len() {
                tracing::warn!(
                    table = self.config.name,
                    "nftables rules of the pod network were changed, restoring them"
                );
                state.applied.remove(&family);
            }
        }
        self.sync_nftables(state).await?;
        self.restore_host(state).await
    }

    /// Restores IP forwarding and the routes of the pod CIDRs and of every pod.
    pub(super) async fn restore_host(&self, state: &RoutedNetworkState) -> Result<()> {
        let attached = state.leases.iter().filter(|(_, lease)| !state.adding.contains(&lease.sandbox));
        let mut veths = BTreeMap::new();
        for (address, lease) in attached {
            let veth = veths.entry(&lease.sandbox).or_insert_with(|| HostVeth {
                interface: self.host_interface(&lease.sandbox),
                addresses: Vec::new(),
                has_host_ports: !lease.ports.is_empty(),
            });
            veth.addresses.push(LeasedAddress { address, gateway: lease.gateway });
        }
        let ranges = state.pod_cidrs.clone();
        let veths = veths.into_values().collect::<Vec<_>>();
        self.on_host(move |host| host.restore(&ranges, &veths)).await
    }
}
