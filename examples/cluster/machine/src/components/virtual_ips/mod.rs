//! The virtual IPs that this machine offers to announce on the LAN: the API server's while the local server
//! is ready, and those of load balancers.

mod conflicts;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{ComponentAssembler, Failure};
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;
use kube_ctrl_informer::{Field, Source, WatchedMap, seed_for};
use kube_netproxy::internal::announce;
use kube_node::internal::network::host::HostNetwork;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::admin_client::readyz_request;
use super::gateway_forwarding::GatewayForwarding;
use super::health::HealthBoard;
use crate::resolve::specs::{LoadBalancerSpec, VirtualIpSpec};

pub(crate) use conflicts::check_unused;

/// The interval between the API server's readiness probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a listening API server may be unready and keep the virtual IP. During an etcd leader election all
/// servers are unready, which is exactly when the IP has to move.
const UNREADY_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// The longest pause between two batches of changes to Services or EndpointSlices.
const MAX_WATCH_PAUSE: Duration = Duration::from_millis(250);

type AnnounceableIps = watch::Sender<BTreeSet<IpAddr>>;

#[derive(Debug, thiserror::Error)]
enum ConfigError {
    #[error("--load-balancer-on-nodes needs load-balancer and kube-proxy: remove them from --disable")]
    ComponentDisabled,
    #[error("--load-balancer-on-nodes needs root, and no other cluster on this host")]
    NeedsNftables,
    #[error("--virtual-ip and --load-balancer-range need root")]
    NeedsRoot,
    #[error("{0} is this machine's own address, and cannot be a virtual one")]
    OwnAddress(IpAddr),
    #[error("--virtual-ip {0} is within --load-balancer-range")]
    InLoadBalancerRange(IpAddr),
    #[error("--virtual-ip {0} is not of the cluster's primary IP family")]
    WrongFamily(IpAddr),
}

/// Rejects a virtual IP or load balancer range that cannot work on this machine.
pub(crate) fn check(spec: &VirtualIpSpec) -> Result<(), Failure> {
    let balancers = spec.load_balancers;
    if balancers.on_nodes && !(balancers.is_enabled && spec.has_proxy) {
        return Err(ConfigError::ComponentDisabled.into());
    }
    if balancers.on_nodes && !spec.node.owns_nftables() {
        return Err(ConfigError::NeedsNftables.into());
    }

    if spec.api_server_ip.is_none() && balancers.range.is_none() {
        return Ok(());
    }
    if !host::is_root() {
        return Err(ConfigError::NeedsRoot.into());
    }

    for own in spec.node.ips() {
        if spec.api_server_ip == Some(own) || balancers.is_in_range(own) {
            return Err(ConfigError::OwnAddress(own).into());
        }
    }

    let Some(ip) = spec.api_server_ip else { return Ok(()) };
    if balancers.is_in_range(ip) {
        return Err(ConfigError::InLoadBalancerRange(ip).into());
    }
    if ip.is_ipv4() != spec.node.ranges.services.addr().is_ipv4() {
        return Err(ConfigError::WrongFamily(ip).into());
    }
    Ok(())
}

/// Starts the announcer and the tasks that offer addresses to it, if this machine has any to offer.
pub(crate) fn start(
    spec: &VirtualIpSpec,
    assembly: &ComponentAssembler,
    forwarding: &GatewayForwarding,
    health: &HealthBoard,
    progress: &Progress,
) {
    let balancers = spec.load_balancers;
    let api_server_ip = if assembly.is_control_plane() { spec.api_server_ip } else { None };
    let range = if balancers.is_enabled { balancers.range } else { None };
    if (api_server_ip.is_none() && range.is_none()) || !host::is_root() {
        return;
    }

    let supervisor = assembly.supervisor();
    let (offered, following) = watch::channel(BTreeSet::new());
    supervisor.spawn_until_shutdown("virtual IPs", conflicts::report(following.clone(), health.clone()));

    let settled = forwarding.settled_virtual_ips.clone();
    supervisor.spawn("virtual IPs", announce::run(following, settled, supervisor.shutdown()));

    if let Some(ip) = api_server_ip {
        report_if_off_link(ip, progress);
        let offering = offer_while_ready(ip, assembly.admin(), spec.api_server_port, offered.clone());
        supervisor.spawn_until_shutdown("virtual IPs", offering);
    }

    if let Some((first, _)) = range {
        report_if_off_link(first, progress);
        let client = assembly.component("kube-proxy");
        let offering = offer_load_balancer_ips(balancers, spec.node.name.clone(), client, offered);
        supervisor.spawn_until_shutdown("virtual IPs", offering);
    }
}

/// Tells the operator if `ip` is in none of this machine's networks.
fn report_if_off_link(ip: IpAddr, progress: &Progress) {
    let networks = HostNetwork::read().map(|host| host.networks).unwrap_or_default();
    if !networks.iter().any(|network| network.range().contains(&ip)) {
        progress.say(&format!("  this machine is not on the network of {ip}, and does not announce it"));
    }
}

/// Offers `ip` for as long as the API server on this machine's `port` is ready. Never returns.
async fn offer_while_ready(ip: IpAddr, api: Client, port: u16, offered: AnnounceableIps) {
    let mut ready_at: Option<Instant> = None;

    loop {
        // A server that does not even listen gets no grace period.
        if TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.is_err() {
            ready_at = None;
        } else if passes_readiness_probe(&api).await {
            ready_at = Some(Instant::now());
        }

        let is_ready = ready_at.is_some_and(|at| at.elapsed() < UNREADY_GRACE_PERIOD);
        offered.send_if_modified(|all| if is_ready { all.insert(ip) } else { all.remove(&ip) });
        sleep(PROBE_INTERVAL).await;
    }
}

async fn passes_readiness_probe(api: &Client) -> bool {
    let Ok(request) = readyz_request() else { return false };
    matches!(timeout(PROBE_TIMEOUT, api.request_text(request)).await, Ok(Ok(_)))
}

/// The load balancer IPs of a Service.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LoadBalancerIps {
    addresses: Vec<IpAddr>,
    /// Whether the Service's `externalTrafficPolicy` is `Local`.
    is_local: bool,
}

/// The nodes that have a ready endpoint in an EndpointSlice.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ReadyEndpointNodes {
    /// The slice's Service, as `NAMESPACE/NAME`.
    service: String,
    nodes: BTreeSet<String>,
}

/// Offers the load balancer IPs that `node` can serve. Never returns.
async fn offer_load_balancer_ips(
    balancers: LoadBalancerSpec,
    node: String,
    client: Client,
    offered: AnnounceableIps,
) {
    let mut services =
        WatchedMap::of(Source::all::<Service>(client.clone(), seed_for(&node)), load_balancer_ips)
            .paced(MAX_WATCH_PAUSE);
    let mut slices =
        WatchedMap::of(Source::all::<EndpointSlice>(client, seed_for(&node)), ready_endpoint_nodes)
            .paced(MAX_WATCH_PAUSE);

    let mut by_service = BTreeMap::new();
    let mut with_local_endpoint = BTreeSet::new();

    loop {
        tokio::select! {
            all = services.changed(None) => by_service.clone_from(all),
            all = slices.changed(None) => {
                let local_slices = all.values().filter(|slice| slice.nodes.contains(&node));
                with_local_endpoint = local_slices.map(|slice| slice.service.clone()).collect();
            }
        }

        // Announce only IPs in the configured range, so that write access to a Service's status cannot hijack
        // other LAN addresses.
        let mut addresses = served_ips(&by_service, &with_local_endpoint);
        addresses.retain(|ip| balancers.is_in_range(*ip));

        // The API server's IP is outside the range, and must stay.
        offered.send_modify(|all| {
            all.retain(|ip| !balancers.is_in_range(*ip));
            all.extend(addresses);
        });
    }
}

/// Returns the IPs at which this node can serve every Service, given the Services that have an endpoint on it.
fn served_ips(
    services: &BTreeMap<String, LoadBalancerIps>,
    with_local_endpoint: &BTreeSet<String>,
) -> BTreeSet<IpAddr> {
    let mut served = BTreeSet::<IpAddr>::new();
    let mut unserved = BTreeSet::<IpAddr>::new();
    for (service, ips) in services {
        if ips.is_local && !with_local_endpoint.contains(service) {
            unserved.extend(&ips.addresses);
        } else {
            served.extend(&ips.addresses);
        }
    }

    // Services may share an IP, and the node that announces it gets the traffic of all of them.
    &served - &unserved
}

fn load_balancer_ips(service: &Service) -> Option<LoadBalancerIps> {
    let ingress = service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?;
    let spec = service.spec.as_ref()?;

    Some(LoadBalancerIps {
        addresses: ingress.iter().filter_map(|point| point.ip.as_ref()?.parse().ok()).collect(),
        is_local: spec.external_traffic_policy.as_deref() == Some("Local"),
    })
}

fn ready_endpoint_nodes(slice: &EndpointSlice) -> Option<ReadyEndpointNodes> {
    let namespace = slice.namespace()?;
    let name = slice.labels().get("kubernetes.io/service-name")?;

    // The API defines an unset `ready` condition as true.
    let nodes = slice
        .endpoints
        .items()
        .iter()
        .filter(|endpoint| endpoint.conditions.as_ref().and_then(|all| all.ready) != Some(false))
        .filter_map(|endpoint| endpoint.node_name.clone())
        .collect();
    Some(ReadyEndpointNodes { service: format!("{namespace}/{name}"), nodes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_virtual_ip_needs_an_endpoint_of_each_local_service() {
        let shared = IpAddr::from([192, 0, 2, 1]);
        let own = IpAddr::from([192, 0, 2, 2]);
        let services = BTreeMap::from([
            ("a".to_owned(), LoadBalancerIps { addresses: vec![shared], is_local: false }),
            ("b".to_owned(), LoadBalancerIps { addresses: vec![shared], is_local: true }),
            ("c".to_owned(), LoadBalancerIps { addresses: vec![own], is_local: false }),
        ]);

        assert_eq!(served_ips(&services, &BTreeSet::new()), BTreeSet::from([own]));
        assert_eq!(served_ips(&services, &["b".to_owned()].into()), BTreeSet::from([shared, own]));
    }
}
