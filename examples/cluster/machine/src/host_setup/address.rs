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
use crate::{MachineConfig, Store, ranges};
use kube_cluster_compose::Supervisor;

/// How long a machine may be without any address before its node does without one: DHCP and cables come back.
const OUTAGE: Duration = Duration::from_secs(30);

/// The address that a node which starts now would get.
fn best(machine: &MachineConfig) -> IpAddr {
    let ipv6 = machine.ranges.services.addr().is_ipv6().then(host::find_node_ipv6).flatten();
    let found = ipv6.unwrap_or_else(host::find_node_ip);
    if found.is_loopback() && runs_pods(machine) { Fallbacks::ADDRESS } else { found }
}

/// The machine's current address, if it has one that other machines can reach.
pub(crate) fn detected(machine: &MachineConfig) -> Option<IpAddr> {
    let is_link_local = |address: &IpAddr| matches!(address, IpAddr::V4(address) if address.is_link_local());
    Some(best(machine))
        .filter(|found| !found.is_loopback() && *found != Fallbacks::ADDRESS && !is_link_local(found))
}

pub(super) fn start(
    machine: &MachineConfig,
    supervisor: &Supervisor,
    progress: &Progress,
) -> Result<(), Failure> {
    host::pin_node_ip(best(machine));
    check_families(machine, progress)?;
    if machine.node_ip() == Fallbacks::ADDRESS {
        progress.say(&format!(
            "  this machine has no IPv4 address: its node has {} until it gets one",
            Fallbacks::ADDRESS
        ));
    }
    let (machine, shutdown, mut told) = (machine.clone(), supervisor.shutdown(), Vec::new());
    reconcile(&machine, &mut told)?;
    supervisor.spawn("host network", async move {
        while shutdown.run_until_cancelled(sleep(POLL)).await.is_some() {
            if let Err(error) = reconcile(&machine, &mut told) {
                tracing::debug!(%error, "host network sync failed, retrying");
            }
        }
        Ok::<_, Failure>(())
    });
    Ok(())
}

fn check_families(machine: &MachineConfig, progress: &Progress) -> Result<(), Failure> {
    if !machine.has_ipv6() || !runs_pods(machine) {
        return Ok(());
    }
    if !machine.node_ip_is_primary() {
        let (ip, range) = (machine.node_ip(), machine.ranges.services);
        return Err(format!("the node IP {ip} is not of the primary IP family, that of {range}: give this machine such an address, first in --node-ip").into());
    }
    if let (Some(range), [_]) = (machine.ranges.second_pods, &machine.node_ips()[..]) {
        progress.say(&format!("  this machine has no address in the IP family of {range}: in that family its pods reach only each other (see --node-ip)"));
    }
    Ok(())
}

/// Supplies what the machine's network lacks, and warns of each overlap that is not among those `told`.
fn reconcile(machine: &MachineConfig, told: &mut Vec<String>) -> Result<(), Failure> {
    let host = ranges::networks(machine)?;
    let conflicts = ranges::conflicts(ranges::of(machine), &host);
    for conflict in conflicts.iter().filter(|conflict| !told.contains(conflict)) {
        tracing::warn!("{conflict}: a pod or Service IP there shadows the host with the same address");
    }
    *told = conflicts;
    if runs_pods(machine) {
        fallbacks(machine, &host).apply()?;
    }
    Ok(())
}

fn fallbacks(machine: &MachineConfig, host: &HostNetwork) -> Fallbacks {
    let (mut wanted, node_ip) = (Fallbacks::default(), machine.node_ip());
    wanted.address = node_ip == Fallbacks::ADDRESS;
    // An IPv6 route is added in any case: the default one comes and goes with router advertisements.
    let needs_routes = |ip: &IpAddr| {
        (ip.is_ipv6() || !host.has_default_route) && (*ip == Fallbacks::ADDRESS || host.has(*ip))
    };
    for ip in machine.node_ips().into_iter().filter(needs_routes) {
        wanted.routes.extend(machine.proxied_cidrs().into_iter().map(|range| (range, ip)));
    }
    wanted
}

/// The machine's networks within the ranges that the service proxy guards, as they change.
pub(crate) fn spared(machine: &MachineConfig) -> watch::Receiver<Vec<IpNet>> {
    host::networks_within(machine.proxied_cidrs())
}

/// Waits until the machine has lost the node's address and has another; why the node has to start again, since certificates, listeners and
/// endpoints all carry the address. A machine that only gains an address, as from a VPN, keeps its node's.
pub(crate) async fn moved(machine: &MachineConfig) -> String {
    let (own, mut lost) = (machine.node_ip(), None);
    loop {
        sleep(POLL).await;
        let is_gone = || HostNetwork::read().is_ok_and(|host| !host.has(own));
        // One of several control plane nodes cannot start without an address, so it keeps running until it has one.
        let is_member = || Membership::read(&machine.data_dir).is_ok_and(|membership| membership.is_some());
        let next = || if is_member() { detected(machine) } else { Some(best(machine)) };
        let Some(new) =
            (machine.node.ip.is_none() && is_gone()).then(next).flatten().filter(|new| *new != own)
        else {
            lost = None;
            continue;
        };
        let timeout = if new.is_loopback() || new == Fallbacks::ADDRESS { OUTAGE } else { POLL };
        if lost.get_or_insert_with(Instant::now).elapsed() >= timeout {
            let change = format!("this machine's address has changed from {own} to {new}");
            if machine.control_plane.store != Store::Memory {
                return change;
            }
            tracing::warn!(
                "{change}, which the node cannot follow: an in-memory store does not survive a restart"
            );
            return std::future::pending().await;
        }
    }
}
