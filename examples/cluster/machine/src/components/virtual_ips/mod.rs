//! The virtual IPs that this machine offers to announce on the LAN: the API server's while the local server
//! is ready, and those of load balancers.

mod conflicts;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use futures::future::OptionFuture;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{ComponentAssembler, Failure};
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;
use kube_ctrl_informer::{Field, Source, WatchedMap, seed_for};
use kube_node::internal::network::host::HostNetwork;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::gateway_forwarding::GatewayForwarding;
use super::health::HealthBoard;
use crate::resolve::specs::{LoadBalancerSpec, VirtualIpSpec};

pub(crate) use conflicts::check_unused;

/// The interval between API server readiness probes, and the timeout of each probe.
const PROBE_INTERVAL_AND_TIMEOUT: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(1)];
/// How long a listening API server may be unready and keep the virtual IP. During an etcd leader election all
/// servers are unready, which is exactly when the IP has to move.
const UNREADY_GRACE_PERIOD: Duration = Duration::from_secs(5);

type AnnounceableIps = watch::Sender<BTreeSet<IpAddr>>;

/// Rejects a virtual IP or load balancer range that cannot work on this machine.
pub(crate) fn check(spec: &VirtualIpSpec) -> Result<(), Failure> {
    let balancers = spec.load_balancers;
    let is_virtual = |ip: IpAddr| Some(ip) == spec.api_server_ip || balancers.is_in_range(ip);

    match (spec.api_server_ip, spec.node.ips().into_iter().find(|ip| is_virtual(*ip))) {
        _ if balancers.on_nodes && !(balancers.is_enabled && spec.has_proxy) => {
            Err("--load-balancer-on-nodes needs load-balancer and kube-proxy: remove them from --disable"
                .into())
        }
        _ if balancers.on_nodes && !spec.node.owns_nftables() => {
            Err("--load-balancer-on-nodes needs root, and no other cluster on this host".into())
        }
        (None, _) if balancers.range.is_none() => Ok(()),
        _ if !host::is_root() => Err("--virtual-ip and --load-balancer-range need root".into()),
        (_, Some(own)) => {
            Err(format!("{own} is this machine's own address, and cannot be a virtual one").into())
        }
        (Some(ip), _) if balancers.is_in_range(ip) => {
            Err(format!("--virtual-ip {ip} is within --load-balancer-range").into())
        }
        (Some(ip), _) if ip.is_ipv4() != spec.node.ranges.services.addr().is_ipv4() => {
            Err(format!("--virtual-ip {ip} is not of the cluster's primary IP family").into())
        }
        _ => Ok(()),
    }
}

pub(crate) fn start(
    spec: &VirtualIpSpec,
    assembly: &ComponentAssembler,
    forwarding: &GatewayForwarding,
    health: &HealthBoard,
    progress: &Progress,
) {
    let balancers = spec.load_balancers;
    let node = spec.node.name.clone();
    let port = spec.api_server_port;
    let supervisor = assembly.supervisor();
    let services = assembly.component("kube-proxy");

    let api = assembly.is_control_plane().then(|| assembly.admin());
    let api = spec.api_server_ip.zip(api);
    let range = balancers.range.filter(|_| balancers.is_enabled);
    let named: Vec<_> = api.iter().map(|(ip, _)| *ip).chain(range.map(|(first, _)| first)).collect();
    if named.is_empty() || !host::is_root() {
        return;
    }

    let networks = HostNetwork::read().map(|host| host.networks).unwrap_or_default();
    for ip in named.iter().filter(|ip| !networks.iter().any(|network| network.range().contains(*ip))) {
        progress.say(&format!("  this machine is not on the network of {ip}, and does not announce it"));
    }

    let (offered, following) = watch::channel(BTreeSet::new());
    supervisor.spawn_until_shutdown("virtual IPs", conflicts::report(following.clone(), health.clone()));

    let settled = forwarding.settled_virtual_ips.clone();
    supervisor.spawn(
        "virtual IPs",
        kube_netproxy::internal::announce::run(following, settled, supervisor.shutdown()),
    );

    supervisor.spawn_until_shutdown("virtual IPs", async move {
        let api = OptionFuture::from(api.map(|(ip, client)| offer_while_ready(ip, (client, port), &offered)));
        tokio::join!(
            api,
            OptionFuture::from(range.map(|_| offer_load_balancer_ips(&balancers, &node, services, &offered)))
        );
    });
}

async fn offer_while_ready(ip: IpAddr, (api, port): (Client, u16), offered: &AnnounceableIps) {
    let [period, probe_timeout] = PROBE_INTERVAL_AND_TIMEOUT;
    let mut ready_at = None::<Instant>;
    let probe = async || api.request_text(http::Request::get("/readyz").body(Vec::new()).ok()?).await.ok();

    loop {
        if TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.is_err() {
            ready_at = None;
        } else if matches!(timeout(probe_timeout, probe()).await, Ok(Some(_))) {
            ready_at = Some(Instant::now());
        }

        let is_ready = ready_at.is_some_and(|at| at.elapsed() < UNREADY_GRACE_PERIOD);
        offered.send_if_modified(|all| if is_ready { all.insert(ip) } else { all.remove(&ip) });
        sleep(period).await;
    }
}

/// A Service's load balancer IPs, and whether its `externalTrafficPolicy` is `Local`.
type LoadBalancerIps = (Vec<IpAddr>, bool);
/// An EndpointSlice's Service, and the nodes that have its ready endpoints.
type ReadyEndpointNodes = (String, BTreeSet<String>);

async fn offer_load_balancer_ips(
    balancers: &LoadBalancerSpec,
    node: &str,
    client: Client,
    offered: &AnnounceableIps,
) {
    let max_pause = std::time::Duration::from_millis(250);
    let mut services =
        WatchedMap::of(Source::all::<Service>(client.clone(), seed_for(node)), load_balancer_ips)
            .paced(max_pause);
    let mut slices =
        WatchedMap::of(Source::all::<EndpointSlice>(client, seed_for(node)), ready_endpoint_nodes)
            .paced(max_pause);

    let mut by_service = BTreeMap::new();
    let mut local = BTreeSet::new();

    loop {
        tokio::select! {
            all = services.changed(None) => by_service.clone_from(all),
            all = slices.changed(None) => local = all.values().filter(|(_, nodes)| nodes.contains(node)).map(|(service, _)| service.clone()).collect(),
        }

        // Announce only IPs in the configured range, so that write access to a Service's status cannot hijack
        // other LAN addresses.
        let addresses = served_ips(&by_service, &local).filter(|ip| balancers.is_in_range(*ip));
        offered.send_modify(|all| {
            all.retain(|ip| !balancers.is_in_range(*ip));
            all.extend(addresses);
        });
    }
}

/// Returns the IPs at which this node can serve every Service, given the Services that have a `local` endpoint.
fn served_ips(
    services: &BTreeMap<String, LoadBalancerIps>,
    local: &BTreeSet<String>,
) -> impl Iterator<Item = IpAddr> + use<> {
    let mut is_served = BTreeMap::new();
    for (service, (addresses, is_local)) in services {
        for address in addresses {
            *is_served.entry(*address).or_insert(true) &= !is_local || local.contains(service);
        }
    }
    is_served.into_iter().filter_map(|(address, is_served)| is_served.then_some(address))
}

fn load_balancer_ips(service: &Service) -> Option<LoadBalancerIps> {
    let points = service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?;
    let is_local = service.spec.as_ref()?.external_traffic_policy.as_deref() == Some("Local");
    Some((points.iter().filter_map(|point| point.ip.as_ref()?.parse().ok()).collect(), is_local))
}

fn ready_endpoint_nodes(slice: &EndpointSlice) -> Option<ReadyEndpointNodes> {
    let service = format!("{}/{}", slice.namespace()?, slice.labels().get("kubernetes.io/service-name")?);
    let ready = slice
        .endpoints
        .items()
        .iter()
        .filter(|endpoint| endpoint.conditions.as_ref().and_then(|all| all.ready) != Some(false));
    Some((service, ready.filter_map(|endpoint| endpoint.node_name.clone()).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_virtual_ip_needs_an_endpoint_of_each_local_service() {
        let shared = IpAddr::from([192, 0, 2, 1]);
        let own = IpAddr::from([192, 0, 2, 2]);
        let services = [("a", shared, false), ("b", shared, true), ("c", own, false)];
        let services = services.map(|(name, ip, is_local)| (name.to_owned(), (vec![ip], is_local))).into();
        assert_eq!(Vec::from_iter(served_ips(&services, &BTreeSet::new())), [own]);
        assert_eq!(Vec::from_iter(served_ips(&services, &["b".to_owned()].into())), [shared, own]);
    }
}
