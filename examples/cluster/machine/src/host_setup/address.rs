//! The node's address and routes, as networks come and go.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_cluster_programs::host::POLL;
use kube_cluster_programs::progress::Progress;
use kube_node::network::host::{Fallbacks, HostNetwork};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::runs_pods;
use crate::ha::Membership;
use crate::{Flags, Parts, Store, ranges};

/// How long a machine may be without any address before its node does without one: DHCP and cables come back.
const OUTAGE: Duration = Duration::from_secs(30);

/// The address that a node which starts now would get.
fn best(flags: &Flags) -> IpAddr {
    let ipv6 = flags.service_cidr.addr().is_ipv6().then(host::find_node_ipv6).flatten();
    let found = ipv6.unwrap_or_else(host::find_node_ip);
    if found.is_loopback() && runs_pods(flags) { Fallbacks::ADDRESS } else { found }
}

pub(super) fn start(flags: &Flags, parts: &mut Parts, progress: &Progress) -> Result<(), Failure> {
    host::pin_node_ip(best(flags));
    check_families(flags, progress)?;
    if flags.node_ip() == Fallbacks::ADDRESS {
        progress.say(&format!(
            "  this machine has no IPv4 address: its node has {} until it gets one",
            Fallbacks::ADDRESS
        ));
    }
    let (flags, shutdown, mut told) = (flags.clone(), parts.shutdown.clone(), Vec::new());
    reconcile(&flags, &mut told)?;
    parts.spawn("host network", async move {
        while shutdown.run_until_cancelled(sleep(POLL)).await.is_some() {
            if let Err(error) = reconcile(&flags, &mut told) {
                tracing::debug!(%error, "host network sync failed, retrying");
            }
        }
        Ok::<_, Failure>(())
    });
    Ok(())
}

fn check_families(flags: &Flags, progress: &Progress) -> Result<(), Failure> {
    if !flags.has_ipv6() || !runs_pods(flags) {
        return Ok(());
    }
    if !flags.node_ip_is_primary() {
        let (ip, range) = (flags.node_ip(), flags.service_cidr);
        return Err(format!("the node IP {ip} is not of the primary IP family, that of {range}: give this machine such an address, first in --node-ip").into());
    }
    if let (Some(range), [_]) = (flags.second_family.cluster_cidr, &flags.node_ips()[..]) {
        progress.say(&format!("  this machine has no address in the IP family of {range}: in that family its pods reach only each other (see --node-ip)"));
    }
    Ok(())
}

/// Supplies what the machine's network lacks, and warns of each overlap that is not among those `told`.
fn reconcile(flags: &Flags, told: &mut Vec<String>) -> Result<(), Failure> {
    let host = ranges::networks(flags)?;
    let conflicts = ranges::conflicts(ranges::of(flags), &host);
    for conflict in conflicts.iter().filter(|conflict| !told.contains(conflict)) {
        tracing::warn!("{conflict}: a pod or Service IP there shadows the host with the same address");
    }
    *told = conflicts;
    if runs_pods(flags) {
        fallbacks(flags, &host).apply()?;
    }
    Ok(())
}

fn fallbacks(flags: &Flags, host: &HostNetwork) -> Fallbacks {
    let (mut wanted, node_ip) = (Fallbacks::default(), flags.node_ip());
    wanted.address = node_ip == Fallbacks::ADDRESS;
    // An IPv6 route is added in any case: the default one comes and goes with router advertisements.
    let needs_routes = |ip: &IpAddr| {
        (ip.is_ipv6() || !host.has_default_route) && (*ip == Fallbacks::ADDRESS || host.has(*ip))
    };
    for ip in flags.node_ips().into_iter().filter(needs_routes) {
        wanted.routes.extend(flags.proxied_cidrs().into_iter().map(|range| (range, ip)));
    }
    wanted
}

/// The machine's networks within the ranges that the service proxy guards, as they change.
pub(crate) fn spared(flags: &Flags) -> watch::Receiver<Vec<IpNet>> {
    host::networks_within(flags.proxied_cidrs())
}

/// Waits until the machine has lost the node's address and has another; why the node has to start again, since certificates, listeners and
/// endpoints all carry the address. A machine that only gains an address, as from a VPN, keeps its node's.
pub(crate) async fn moved(flags: &Flags) -> String {
    let (own, mut lost) = (flags.node_ip(), None);
    loop {
        sleep(POLL).await;
        let is_gone = || HostNetwork::read().is_ok_and(|host| !host.has(own));
        let Some(new) = (flags.node_ip.is_none() && is_gone()).then(|| best(flags)).filter(|new| *new != own)
        else {
            lost = None;
            continue;
        };
        let timeout = if new.is_loopback() || new == Fallbacks::ADDRESS { OUTAGE } else { POLL };
        if lost.get_or_insert_with(Instant::now).elapsed() >= timeout {
            let change = format!("this machine's address has changed from {own} to {new}");
            let Some(obstacle) = obstacle(flags) else { return change };
            tracing::warn!("{change}, which the node cannot follow: {obstacle}");
            return std::future::pending().await;
        }
    }
}

fn obstacle(flags: &Flags) -> Option<&'static str> {
    match Membership::read(&flags.data_dir) {
        Ok(Some(_)) => Some("the other control plane nodes know it by the old one"),
        _ => (flags.store == Store::Memory).then_some("an in-memory store does not survive a restart"),
    }
}
