//! The cluster DNS server that runs on this node.

mod handover;
mod pods;
pub(crate) mod probe;
mod sockets;
pub(crate) mod standby;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net};
use kube_cluster_compose::{ClusterDnsServer, ComponentAssembler, Failure, Node, TaskSupervisor};
use kube_cluster_programs::binaries::kube_dns::host_upstreams;
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::health::plain;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{host, reach};
use kube_netproxy::dns::{Config, Metrics};
use kube_netproxy::internal::dns::{with_deferred_start, with_snapshots, with_upstreams};
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use crate::config::RuntimeKind;
use crate::host::helper_hook;
use crate::resolve::cluster_dns::{address, unavailable_reason};
use crate::resolve::specs::DnsSpec;
use handover::Handover;

pub(crate) use handover::{has_standby, stop_standby};

/// The DNS server's port on the node. Port 53 may be in use by another process.
pub(crate) const PORT: u16 = 10053;
const LOOPBACK: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::LOCALHOST, 8));

/// Adds the DNS server to the node. Queries from pods on nodes without their own DNS server arrive from the
/// addresses in `other_nodes`.
pub(crate) async fn add(
    node: Node,
    spec: &DnsSpec,
    other_nodes: watch::Receiver<Vec<IpAddr>>,
    assembly: &ComponentAssembler,
    progress: &Progress,
) -> Result<Node, Failure> {
    reach::proxy::bypass_domain(&spec.cluster_domain);
    if assembly.is_control_plane() {
        pods::reconcile(spec, assembly).await;
    }

    let reason = unavailable_reason(&spec.node);
    if spec.is_enabled
        && let Some(reason) = reason
    {
        progress.say(&format!("  {reason}: pods get no cluster DNS (see --node-ip)"));
    }

    if !spec.is_enabled || reason.is_some() {
        // The standby of an earlier process would otherwise keep answering from its last snapshot.
        if spec.node.runs_pods() {
            stop_standby().await?;
        }
        return Ok(node);
    }

    let service_ip = address(&spec.node)
        .ok_or("the Service CIDR is too small for cluster DNS")
        .with_kind(ErrorKind::InvalidConfig)?;

    // Answer only cluster clients, so that the node is not an open resolver for the whole network.
    let mut clients = spec.node.ranges.cluster_cidrs();
    clients.push(spec.node.ip.into());
    clients.push(LOOPBACK);
    let config = Config { clients, cluster_domain: spec.cluster_domain.clone(), ..Config::default() };

    let mut dns = bind(spec, config).await?;
    if let Some(address) = spec.metrics_address {
        let metrics = serve_metrics(address, assembly.supervisor());
        dns = dns.configure(|server| server.with_metrics(metrics));
    }

    if spec.has_pods {
        dns = dns.prefer_pods(pods::selector());
    }

    let upstreams = host::follow(move || Some(host_upstreams(service_ip)));
    let dns = dns
        .service_ip(service_ip)
        .configure(|server| with_upstreams(server.with_clients(other_nodes), upstreams));
    Ok(node.dns(dns))
}

fn serve_metrics(address: SocketAddr, supervisor: &TaskSupervisor) -> Metrics {
    let metrics = Metrics::default();
    let mut registry = Registry::default();
    metrics.register(&mut registry);

    supervisor.spawn_until_shutdown("cluster DNS", plain::serve_metrics(address, registry));
    metrics
}

/// Opens the server's sockets. Where pods outlive this process, a standby shares them.
async fn bind(spec: &DnsSpec, config: Config) -> Result<ClusterDnsServer, Failure> {
    if spec.node.runtime == RuntimeKind::Fake {
        // Simulated containers send no queries, so the port stays with the real pods of a stopped cluster.
        let port = if has_standby() { 0 } else { PORT };
        return Ok(ClusterDnsServer::bind(SocketAddr::new(spec.node.ip, port), config).await?);
    }

    let address = SocketAddr::new(spec.node.ip, PORT);
    if spec.node.runs_pods() && helper_hook::is_installed() {
        match Handover::open(address).await {
            Ok(handover) => return with_standby(handover, spec, config),
            Err(error) => {
                tracing::warn!(%error, "cluster DNS has no standby, and answers only while this process runs");
            }
        }
    } else {
        stop_standby().await?;
    }

    Ok(ClusterDnsServer::bind(address, config).await?)
}

/// Returns a server on the sockets of `handover`, and starts the task that keeps its standby up to date.
fn with_standby(handover: Handover, spec: &DnsSpec, config: Config) -> Result<ClusterDnsServer, Failure> {
    let (udp, tcp) = handover.sockets.register()?;
    let has_predecessor = handover.predecessor.is_some();

    let (sender, snapshots) = watch::channel(Vec::new());
    tokio::spawn(handover.run(snapshots, spec.node.data_dir.clone()));

    Ok(ClusterDnsServer::from_sockets(udp, tcp, config)?.configure(move |server| {
        let server = with_snapshots(server, sender);
        // The previous standby keeps answering until this server is ready.
        if has_predecessor { with_deferred_start(server) } else { server }
    }))
}
