//! Tracks the node IP and maintains fallback routes as the host's networks change.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::failure::ErrorKind;
use kube_cluster_programs::host::{self, POLL};
use kube_cluster_programs::progress::Progress;
use kube_ctrl_informer::next_poll;
use kube_node::internal::network::host::{HostNetwork, LoopbackFallbacks};
use kube_shared_transport::host_network;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::config::ResolvedCidrs;
use crate::host::addresses::{self, detect_node_ip, select_node_ip};
use crate::resolve::ranges;
use crate::resolve::specs::AddressSpec;
use crate::state::membership::ControlPlaneMembership;

/// How long the host may have no address before the node switches to a fallback address. DHCP and link
/// outages are often temporary.
const OUTAGE_GRACE_PERIOD: Duration = Duration::from_secs(30);

pub(super) fn start(
    spec: &AddressSpec,
    supervisor: &TaskSupervisor,
    progress: &Progress,
) -> Result<(), Failure> {
    check_families(spec, progress)?;
    if spec.node.ip == LoopbackFallbacks::ADDRESS && !host_network::is_separate() {
        progress.say(&format!(
            "  this machine has no IPv4 address: its node has {} until it gets one",
            LoopbackFallbacks::ADDRESS
        ));
    }

    let spec = spec.clone();
    let shutdown = supervisor.shutdown();
    let mut reported = Vec::new();
    reconcile(&spec, &mut reported)?;

    supervisor.spawn("host network", async move {
        while shutdown.run_until_cancelled(sleep_until(next_poll(POLL))).await.is_some() {
            if let Err(error) = reconcile(&spec, &mut reported) {
                tracing::debug!(%error, "host network sync failed, retrying");
            }
        }
        Ok::<_, Failure>(())
    });
    Ok(())
}

fn check_families(spec: &AddressSpec, progress: &Progress) -> Result<(), Failure> {
    if !spec.node.ranges.has_ipv6() || !spec.node.runs_pods() {
        return Ok(());
    }

    if !spec.node.ip_is_primary() {
        let ip = spec.node.ip;
        let range = spec.node.ranges.services;
        return Err(ErrorKind::InvalidConfig.because(format!(
            "the node IP {ip} is not of the primary IP family, that of {range}: give this machine such an address, \
             first in --node-ip"
        )));
    }

    if let Some(range) = spec.node.ranges.second_pods
        && spec.node.ips().len() == 1
    {
        progress.say(&format!(
            "  this machine has no address in the IP family of {range}: in that family its pods reach only each \
             other (see --node-ip)"
        ));
    }
    Ok(())
}

/// Adds the fallback address and routes that the host lacks, and warns about each CIDR overlap that is not
/// yet in `reported`.
fn reconcile(spec: &AddressSpec, reported: &mut Vec<String>) -> Result<(), Failure> {
    let host = addresses::host_networks(&spec.node.ranges, spec.pod_network)?;
    let conflicts = ranges::conflicts(spec.node.ranges.primary(), &host);
    for conflict in conflicts.iter().filter(|conflict| !reported.contains(conflict)) {
        tracing::warn!("{conflict}: a pod or Service IP there shadows the host with the same address");
    }
    *reported = conflicts;

    if spec.node.runs_pods() {
        fallbacks(spec, &host).apply()?;
    }
    Ok(())
}

/// Returns the address and the routes that the loopback interface needs to make up for what the host lacks.
fn fallbacks(spec: &AddressSpec, host: &HostNetwork) -> LoopbackFallbacks {
    let mut desired = LoopbackFallbacks::default();
    desired.address = spec.node.ip == LoopbackFallbacks::ADDRESS;

    for ip in spec.node.ips() {
        // Always add routes for IPv6, because its default route comes and goes with router advertisements.
        let needs_routes = ip.is_ipv6() || !host.has_default_route;
        let is_local = ip == LoopbackFallbacks::ADDRESS || host.has(ip);
        if needs_routes && is_local {
            desired.routes.extend(spec.node.ranges.proxied_cidrs().into_iter().map(|range| (range, ip)));
        }
    }
    desired
}

/// Watches the host networks that lie within the CIDRs that the service proxy handles.
pub(crate) fn watch_overlapping_networks(ranges: &ResolvedCidrs) -> watch::Receiver<Vec<IpNet>> {
    host::networks_within(ranges.proxied_cidrs())
}

/// Waits until the host has lost the node IP and has another one, then returns the reason for a restart. A
/// restart is needed because certificates, listeners and endpoints all contain the IP. A host that only gains
/// an address, as from a VPN, keeps its node IP.
pub(crate) async fn wait_for_address_change(spec: &AddressSpec) -> String {
    let node_ip = spec.node.ip;
    let mut lost_at = None;

    loop {
        sleep_until(next_poll(POLL)).await;
        let Some(new) = replacement_ip(spec) else {
            lost_at = None;
            continue;
        };

        let is_fallback = new.is_loopback() || new == LoopbackFallbacks::ADDRESS;
        let grace_period = if is_fallback { OUTAGE_GRACE_PERIOD } else { POLL };
        let since = *lost_at.get_or_insert_with(Instant::now);
        if since.elapsed() < grace_period {
            continue;
        }

        let change = format!("this machine's address has changed from {node_ip} to {new}");
        if spec.has_memory_store {
            tracing::warn!(
                "{change}, which the node cannot follow: an in-memory store does not survive a restart"
            );
            return std::future::pending().await;
        }
        return change;
    }
}

/// Returns the IP that a restart would choose, if the host has lost a node IP that the user did not configure.
fn replacement_ip(spec: &AddressSpec) -> Option<IpAddr> {
    if spec.configured_node_ip.is_some() {
        return None;
    }

    let node = &spec.node;
    let is_gone = HostNetwork::read().is_ok_and(|host| !host.has(node.ip));
    if !is_gone {
        return None;
    }

    // An HA control plane node cannot start without an address, so it keeps running until it has one.
    let is_member = matches!(ControlPlaneMembership::read(&node.data_dir), Ok(Some(_)));
    let new = if is_member { detect_node_ip(node) } else { Some(select_node_ip(node)) };
    new.filter(|new| *new != node.ip)
}
