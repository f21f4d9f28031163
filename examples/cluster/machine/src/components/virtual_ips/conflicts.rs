//! Finds other hosts of the LAN that have one of the cluster's virtual IPs.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::{Ipv4AddrRange, Ipv6AddrRange};
use kube_netproxy::internal::announce::{ForeignHost, probe};
use kube_node::internal::network::host::HostNetwork;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::components::health::{HealthBoard, Reason};
use crate::config::ResolvedSettings;

/// The number of a range's addresses that are probed. The others are checked once they are in use.
const MAX_PROBED: usize = 1024;
const INTERVAL: Duration = Duration::from_secs(20);

/// Another host answers for an address that is meant to become a virtual IP.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct AddressInUse(ForeignHost);

/// Fails if a host answers for an address that the `new` settings add.
pub(crate) async fn check_unused(old: &ResolvedSettings, new: &ResolvedSettings) -> Result<(), AddressInUse> {
    let added = addresses(new).difference(&addresses(old)).copied().collect();
    let hosts = foreign_hosts(&added).await;

    match hosts.into_iter().next() {
        Some(host) => Err(AddressInUse(host)),
        None => Ok(()),
    }
}

/// Reports the hosts that answer for an address that this machine holds. Never returns.
pub(super) async fn report(offered: watch::Receiver<BTreeSet<IpAddr>>, health: HealthBoard) {
    loop {
        sleep(INTERVAL).await;

        // Several machines offer an address, and only the elected one has it on an interface.
        let mut held = offered.borrow().clone();
        let host = HostNetwork::read();
        held.retain(|ip| host.as_ref().is_ok_and(|host| host.has(*ip)));

        let conflicts = foreign_hosts(&held).await;
        health.report(Reason::VirtualIpConflict, conflicts.iter().map(ToString::to_string));
    }
}

/// Returns the hosts that answer for these addresses. A failed probe finds none.
async fn foreign_hosts(addresses: &BTreeSet<IpAddr>) -> Vec<ForeignHost> {
    if addresses.is_empty() {
        return Vec::new();
    }

    match probe(addresses).await {
        Ok(hosts) => hosts,
        Err(error) => {
            tracing::debug!(%error, "failed to probe the LAN");
            Vec::new()
        }
    }
}

/// Returns the virtual IPs of these settings that are worth probing.
fn addresses(settings: &ResolvedSettings) -> BTreeSet<IpAddr> {
    let mut addresses = match settings.load_balancer_range {
        Some((IpAddr::V4(first), IpAddr::V4(last))) => {
            Ipv4AddrRange::new(first, last).take(MAX_PROBED).map(IpAddr::V4).collect()
        }
        Some((IpAddr::V6(first), IpAddr::V6(last))) => {
            Ipv6AddrRange::new(first, last).take(MAX_PROBED).map(IpAddr::V6).collect()
        }
        _ => BTreeSet::new(),
    };

    if let Some(ip) = settings.virtual_ip {
        addresses.insert(ip);
    }
    addresses
}
