//! Finds other hosts of the LAN that have one of the cluster's virtual IPs.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::{IpAddrRange, Ipv4AddrRange, Ipv6AddrRange};
use kube_netproxy::internal::announce::probe;
use kube_node::internal::network::host::HostNetwork;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::components::health::{HealthBoard, Reason};
use crate::config::ResolvedSettings;

/// The number of a range's addresses that are asked for. The others are checked once they are in use.
const MAX_PROBED: usize = 1024;
const INTERVAL: Duration = Duration::from_secs(20);

/// Fails if a host answers for an address that the `new` settings add.
pub(crate) async fn check_unused(old: &ResolvedSettings, new: &ResolvedSettings) -> Result<(), String> {
    let added = addresses(new).difference(&addresses(old)).copied().collect();
    foreign_hosts(&added).await.into_iter().next().map_or(Ok(()), Err)
}

/// Reports the hosts that answer for an address that this machine holds. Never returns.
pub(super) async fn report(offered: watch::Receiver<BTreeSet<IpAddr>>, health: HealthBoard) {
    loop {
        sleep(INTERVAL).await;
        let mut held = offered.borrow().clone();
        let host = HostNetwork::read();
        held.retain(|ip| host.as_ref().is_ok_and(|host| host.has(*ip)));

        health.report(Reason::VirtualIpConflict, foreign_hosts(&held).await);
    }
}

async fn foreign_hosts(addresses: &BTreeSet<IpAddr>) -> Vec<String> {
    if addresses.is_empty() {
        return Vec::new();
    }

    let found =
        probe(addresses).await.inspect_err(|error| tracing::debug!(%error, "failed to probe the LAN"));
    found.iter().flatten().map(ToString::to_string).collect()
}

fn addresses(settings: &ResolvedSettings) -> BTreeSet<IpAddr> {
    let range: Option<IpAddrRange> = match settings.load_balancer_range {
        Some((IpAddr::V4(first), IpAddr::V4(last))) => Some(Ipv4AddrRange::new(first, last).into()),
        Some((IpAddr::V6(first), IpAddr::V6(last))) => Some(Ipv6AddrRange::new(first, last).into()),
        _ => None,
    };
    range.into_iter().flatten().take(MAX_PROBED).chain(settings.virtual_ip).collect()
}
