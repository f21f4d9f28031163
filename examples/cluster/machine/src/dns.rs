mod servers;
mod settings;

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use k8s_openapi::api::core::v1::Service;
use kube::Client;
use kube_cluster_compose::rbac::DNS_ACCOUNT;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;
use kube_netproxy::dns;
use serde_json::json;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;

use super::control_plane::{ControlPlane, is_ready_in_time, nth, until};
use super::{Flags, Part, Parts};
use servers::Servers;

pub(super) use servers::is_node_address;

/// The port on the node; port 53 may be somebody else's.
pub(super) const PORT: u16 = 10053;
const LOOPBACK: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::LOCALHOST, 8));
/// The address of the Service in its range, as `kubeadm` chooses it.
const SERVICE_INDEX: u32 = 10;

/// Where pods ask; nowhere on a machine without an address that they could reach.
pub(super) fn address(flags: &Flags) -> Option<IpAddr> {
    if flags.node_ip().is_loopback() || !flags.node_ip_is_primary() {
        None
    } else {
        nth(flags.service_cidr, SERVICE_INDEX)
    }
}

/// Serves cluster DNS behind the Service `kube-system/kube-dns`; the Service's address. A node without an address that pods could
/// reach goes without. `others` are the addresses of further machines.
pub(super) async fn start(
    flags: &Flags,
    control_plane: &ControlPlane,
    others: watch::Receiver<Vec<IpAddr>>,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<Option<IpAddr>, Failure> {
    if !flags.features.has(Part::Dns) {
        return Ok(address(flags));
    }
    let node_ip = flags.node_ip();
    if !flags.node_ip_is_primary() {
        progress.say(
            "  the node IP and the Service CIDR differ in IP family: pods get no cluster DNS (see --node-ip)",
        );
        return Ok(None);
    }
    if node_ip.is_loopback() {
        progress.say("  this machine has only a loopback address: pods get no cluster DNS (see --node-ip)");
        return Ok(None);
    }
    let address = address(flags).ok_or("the Service CIDR is too small for cluster DNS")?;
    let (admin, servers) = (control_plane.admin(), Servers::new(host::host_name(), node_ip));
    let own = servers.clone();
    control_plane
        .built_in(parts)
        .keep("the objects of cluster DNS", move |admin| create_objects(admin, address, own.clone()))
        .await;
    let client = control_plane.client(DNS_ACCOUNT, &[]);
    settings::until_granted(&client).await;
    serve(flags, &host::host_name(), client, others, parts).await?;
    let shutdown = parts.shutdown.clone();
    parts.spawn("cluster DNS", async move {
        shutdown.run_until_cancelled(servers.follow(admin)).await;
        Ok::<_, Failure>(())
    });
    progress.ready("cluster DNS", &format!("{address}, for cluster.local"));
    Ok(Some(address))
}

/// Serves it on this machine, for its pods. The node's [label](label) says so to the cluster.
pub(super) async fn serve(
    flags: &Flags,
    node: &str,
    client: Client,
    others: watch::Receiver<Vec<IpAddr>>,
    parts: &mut Parts,
) -> Result<(), Failure> {
    let node_ip = flags.node_ip();
    let taken = |error| format!("port {PORT} of {node_ip}, for cluster DNS: {error}");
    let udp = UdpSocket::bind((node_ip, PORT)).await.map_err(taken)?;
    let tcp = TcpListener::bind((node_ip, PORT)).await.map_err(taken)?;
    // Whoever else reaches the node gets no answer: it would be a resolver for the whole network.
    let clients = [flags.cluster_cidrs(), vec![node_ip.into(), LOOPBACK]].concat();
    let config = dns::Config { clients, ..dns::Config::default() };
    let upstreams = host::follow(|| Some(settings::of_machine()));
    // Pods of machines without a server of their own come under these machines' addresses.
    let server = dns::Dns::new(client, config)?.with_clients(others).with_upstreams(upstreams);
    let server = server.with_pods_of(node).with_config_map("kube-system", settings::MAP);
    let ready = server.ready();
    parts.spawn("cluster DNS", server.run(udp, tcp, parts.shutdown.clone()));
    is_ready_in_time("cluster DNS", until(ready)).await.map(drop)
}

/// Tells the cluster that a node's machine [serves](serve) it.
pub(super) fn label() -> (String, String) {
    (servers::LABEL.to_owned(), PORT.to_string())
}

async fn create_objects(admin: Client, address: IpAddr, servers: Servers) -> Result<(), Failure> {
    settings::grant(&admin).await.and(publish(&admin, address).await).and(servers.begin(&admin).await)
}

async fn publish(client: &Client, address: IpAddr) -> Result<(), Failure> {
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "kube-dns", "labels": {"k8s-app": "kube-dns"}},
        "spec": {"clusterIP": address, "ports": [
            {"name": "dns", "port": 53, "protocol": "UDP", "targetPort": PORT},
            {"name": "dns-tcp", "port": 53, "protocol": "TCP", "targetPort": PORT}]}});
    objects::ensure(&objects::namespaced::<Service>(client, "kube-system"), service).await
}
