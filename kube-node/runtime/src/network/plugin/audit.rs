//! Restores what others take away: a flushed ruleset, deleted routes, forwarding that was switched off.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use kube_node_seam::Result;

use super::{Inner, State};
use crate::network::filter;
use crate::network::lease::Leased;
use crate::network::link::HostEnd;

/// Between two looks at the kernel.
const PERIOD: Duration = Duration::from_secs(2);

/// Audits for as long as the network exists.
pub(super) async fn run(network: Weak<Inner>) {
    let mut trouble = String::new();
    loop {
        tokio::time::sleep(PERIOD).await;
        let Some(network) = network.upgrade() else { return };
        let failure = network.audit(&mut *network.state.lock().await).await.err();
        let failure = failure.map(|error| error.to_string()).unwrap_or_default();
        if failure != trouble && !failure.is_empty() {
            tracing::warn!(error = failure, "pod network sync failed, retrying");
        }
        trouble = failure;
    }
}

impl Inner {
    async fn audit(&self, state: &mut State) -> Result<()> {
        if state.ranges.is_empty() {
            return Ok(());
        }
        for (family, content) in state.applied.clone() {
            let name = self.config.name.clone();
            if self.on_host(move |host| filter::count_rules(host, family, &name)).await?
                != filter::rules(&content).len()
            {
                tracing::warn!(
                    table = self.config.name,
                    "nftables rules of the pod network were changed, restoring them"
                );
                state.applied.remove(&family);
            }
        }
        self.apply(state).await?;
        self.restore_host(state).await
    }

    /// Forwarding, and the routes of the ranges and of every pod.
    pub(super) async fn restore_host(&self, state: &State) -> Result<()> {
        let settled = state.leases.iter().filter(|(_, lease)| !state.adding.contains(&lease.sandbox));
        let mut ends = BTreeMap::new();
        for (address, lease) in settled {
            let end = ends.entry(&lease.sandbox).or_insert_with(|| HostEnd {
                interface: self.host_interface(&lease.sandbox),
                addresses: Vec::new(),
                has_ports: !lease.ports.is_empty(),
            });
            end.addresses.push(Leased { address, gateway: lease.gateway });
        }
        let (ranges, ends) = (state.ranges.clone(), ends.into_values().collect::<Vec<_>>());
        self.on_host(move |host| host.restore(&ranges, &ends)).await
    }
}
