//! The addresses of the LAN that this machine offers to hold: the API's while its server is ready, and those of load balancers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use futures::future::OptionFuture;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Assembly, Failure};
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;
use kube_ctrl_informer::{Field, Known, Source, seed_for};
use kube_node::network::host::HostNetwork;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::{ClusterSettings, MachineConfig, Part};

/// Between two looks at the API server, and how long it may take to answer.
const PROBE: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(1)];
/// For how long a server that listens may be unready. While etcd elects a leader all are, and the address has to move just then.
const ELECTION: Duration = Duration::from_secs(5);

type Offered = watch::Sender<BTreeSet<IpAddr>>;

/// Refuses addresses that cannot work.
pub(super) fn check(machine: &MachineConfig) -> Result<(), Failure> {
    let settings = &machine.cluster;
    let is_ours = |ip: IpAddr| Some(ip) == settings.virtual_ip || settings.is_in_load_balancer_range(ip);
    match (settings.virtual_ip, machine.node_ips().into_iter().find(|ip| is_ours(*ip))) {
        (None, _) if settings.load_balancer_range.is_none() => Ok(()),
        _ if !host::is_root() => Err("--virtual-ip and --load-balancer-range need root".into()),
        (_, Some(own)) => {
            Err(format!("{own} is this machine's own address, and cannot be a virtual one").into())
        }
        (Some(ip), _) if settings.is_in_load_balancer_range(ip) => {
            Err(format!("--virtual-ip {ip} is within --load-balancer-range").into())
        }
        (Some(ip), _) if ip.is_ipv4() != machine.ranges.services.addr().is_ipv4() => {
            Err(format!("--virtual-ip {ip} is not of the cluster's primary IP family").into())
        }
        _ => Ok(()),
    }
}

pub(crate) fn start(machine: &MachineConfig, assembly: &Assembly, progress: &Progress) {
    let (settings, node, port) =
        (machine.cluster.clone(), machine.node_name(), machine.control_plane.secure_port);
    let (supervisor, services) = (assembly.supervisor(), assembly.component("kube-proxy"));
    let api = assembly.is_control_plane().then(|| assembly.admin());
    let (api, range) = (
        settings.virtual_ip.zip(api),
        settings.load_balancer_range.filter(|_| settings.has(Part::LoadBalancer)),
    );
    let named: Vec<_> = api.iter().map(|(ip, _)| *ip).chain(range.map(|(first, _)| first)).collect();
    if named.is_empty() || !host::is_root() {
        return;
    }
    let networks = HostNetwork::read().map(|host| host.networks).unwrap_or_default();
    for ip in named.iter().filter(|ip| !networks.iter().any(|network| network.range().contains(*ip))) {
        progress.say(&format!("  this machine is not on the network of {ip}, and does not announce it"));
    }
    let (offered, following) = watch::channel(BTreeSet::new());
    supervisor.spawn("virtual IPs", kube_netproxy::announce::run(following, supervisor.shutdown()));
    supervisor.spawn_until_shutdown("virtual IPs", async move {
        let api = OptionFuture::from(api.map(|(ip, client)| while_ready(ip, (client, port), &offered)));
        tokio::join!(api, OptionFuture::from(range.map(|_| balancers(&settings, &node, services, &offered))));
    });
}

async fn while_ready(ip: IpAddr, (api, port): (Client, u16), offered: &Offered) {
    let ([period, probe_timeout], mut ready_at) = (PROBE, None::<Instant>);
    let ask = async || api.request_text(http::Request::get("/readyz").body(Vec::new()).ok()?).await.ok();
    loop {
        if TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.is_err() {
            ready_at = None;
        } else if matches!(timeout(probe_timeout, ask()).await, Ok(Some(_))) {
            ready_at = Some(Instant::now());
        }
        let is_ready = ready_at.is_some_and(|at| at.elapsed() < ELECTION);
        offered.send_if_modified(|all| if is_ready { all.insert(ip) } else { all.remove(&ip) });
        sleep(period).await;
    }
}

/// A Service's addresses, and whether only nodes with an endpoint may get its traffic.
type Balancer = (Vec<IpAddr>, bool);
/// The Service of a slice, and the nodes with its ready endpoints.
type Placement = (String, BTreeSet<String>);

async fn balancers(settings: &ClusterSettings, node: &str, client: Client, offered: &Offered) {
    let mut services = Known::of(Source::all::<Service>(client.clone(), seed_for(node)), balancer);
    let mut slices = Known::of(Source::all::<EndpointSlice>(client, seed_for(node)), placement);
    let (mut known, mut local) = (BTreeMap::new(), BTreeSet::new());
    loop {
        tokio::select! {
            all = services.changed(None) => known.clone_from(all),
            all = slices.changed(None) => local = all.values().filter(|(_, nodes)| nodes.contains(node)).map(|(service, _)| service.clone()).collect(),
        }
        let served = known.iter().filter(|(service, (_, is_local))| !is_local || local.contains(*service));
        // Whoever may write a Service's status must not take over other addresses of the LAN.
        let addresses = served
            .flat_map(|(_, (addresses, _))| addresses)
            .filter(|ip| settings.is_in_load_balancer_range(**ip));
        offered.send_modify(|all| {
            all.retain(|ip| !settings.is_in_load_balancer_range(*ip));
            all.extend(addresses);
        });
    }
}

fn balancer(service: &Service) -> Option<Balancer> {
    let points = service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?;
    let is_local = service.spec.as_ref()?.external_traffic_policy.as_deref() == Some("Local");
    Some((points.iter().filter_map(|point| point.ip.as_ref()?.parse().ok()).collect(), is_local))
}

fn placement(slice: &EndpointSlice) -> Option<Placement> {
    let service = format!("{}/{}", slice.namespace()?, slice.labels().get("kubernetes.io/service-name")?);
    let ready = slice
        .endpoints
        .items()
        .iter()
        .filter(|endpoint| endpoint.conditions.as_ref().and_then(|all| all.ready) != Some(false));
    Some((service, ready.filter_map(|endpoint| endpoint.node_name.clone()).collect()))
}
