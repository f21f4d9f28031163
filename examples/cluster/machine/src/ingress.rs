//! Ingresses and Gateways, on the ports of every machine. One machine of the control plane writes their statuses.

mod classes;
mod grants;
mod peers;

use std::io::ErrorKind;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use kube::Client;
use kube_api::serve::IdentityFiles;
use kube_cluster_compose::{Failure, rbac};
use kube_cluster_programs::cores::Cores;
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;
use kube_netproxy_ingress::{Config, Identity, IngressProxy, Peers};
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::control_plane::{ControlPlane, is_ready_in_time, until};
use super::ha::Membership;
use super::{Flags, Part, Parts, health_endpoint};
use peers::PeerTracker;

pub(super) use classes::remove_classes;

/// Where ingress controllers usually show their health and metrics.
const METRICS_PORT: u16 = 10254;
/// Where a node delivers what is sent to the addresses of Gateways.
const GATEWAY_PORTS: RangeInclusive<u16> = 10400..=10911;

/// For HTTP and HTTPS.
type Listeners = [Option<TcpListener>; 2];

/// Serves on a machine of the control plane.
pub(super) async fn start(
    flags: &Flags,
    control_plane: &ControlPlane,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let (admin, node) = (control_plane.admin(), host::host_name());
    let is_wanted = flags.features.has(Part::Ingress);
    if is_wanted {
        let routes = async |admin| grants::routes(&admin).await;
        control_plane.built_in(parts).keep("the role by which nodes serve Ingresses", routes).await;
    }
    let Some(listeners) = open(flags, is_wanted, (&admin, &node), parts, progress).await else {
        return Ok(());
    };
    classes::reconcile(flags, &mut control_plane.built_in(parts)).await;
    let fallback = control_plane.pki.server("ingress", "ingress", &["localhost"], &flags.node_ips())?;
    let config = config(flags, Identity { cert_pem: fallback.cert_pem, key_pem: fallback.key_pem });
    if config.gateway_endpoint.is_some() {
        let addresses = async |admin| grants::gateway_addresses(&admin).await;
        control_plane.built_in(parts).keep("the role for the addresses of Gateways", addresses).await;
    }
    let ((peers, following), (has_workers, workers)) =
        (watch::channel(Peers::default()), watch::channel(None));
    let roster = PeerTracker {
        node,
        addresses: flags.node_ips(),
        is_ha: Membership::read(&flags.data_dir)?.is_some(),
        peers,
        has_workers,
    };
    parts.spawn("ingress", roster.run(admin.clone(), parts.shutdown.clone()));
    let proxy = IngressProxy::new(control_plane.accounts()(rbac::INGRESS), config)?.among(following);
    let file = |name| control_plane.pki.dir().join(name);
    let proxy = proxy.default_certificate(IdentityFiles::open(file("ingress.crt"), file("ingress.key"))?);
    let (mut metrics, ready, used) = (Registry::default(), proxy.ready(), proxy.secrets());
    proxy.metrics().register(&mut metrics);
    health_endpoint::serve(("ingress", METRICS_PORT), proxy.ready(), metrics, control_plane, parts);
    let ports = run(proxy, listeners, parts)?;
    let is_shared = flags.features.has(Part::IngressOnWorkers);
    parts.beside(
        "ingress",
        grants::secrets(admin, if is_shared { used } else { watch::channel(Default::default()).1 }, workers),
    );
    if is_ready_in_time("the ingress", until(ready)).await? {
        progress.ready("ingress", &ports);
    }
    Ok(())
}

/// Serves on a worker. It does not wait for the routes, which a control plane of an earlier version does not let it read.
pub(super) async fn start_on_worker(
    flags: &Flags,
    (client, node): (&Client, &str),
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let is_wanted = flags.features.has(Part::Ingress) && flags.features.has(Part::IngressOnWorkers);
    let Some(listeners) = open(flags, is_wanted, (client, node), parts, progress).await else {
        return Ok(());
    };
    let fallback = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let fallback = Identity { cert_pem: fallback.cert.pem(), key_pem: fallback.signing_key.serialize_pem() };
    let proxy =
        IngressProxy::new(client.clone(), Config { secrets_by_name: true, ..config(flags, fallback) })?;
    progress.ready("ingress", &run(proxy.among(watch::channel(Peers::default()).1), listeners, parts)?);
    Ok(())
}

/// The machine's own ports, as far as they are to be had; its node's label says whether any is.
async fn open(
    flags: &Flags,
    is_wanted: bool,
    (client, node): (&Client, &str),
    parts: &mut Parts,
    progress: &mut Progress,
) -> Option<Listeners> {
    let [http, https] = if is_wanted { [flags.ingress_http_port, flags.ingress_https_port] } else { [0; 2] };
    let listeners = [listen(http, progress).await, listen(https, progress).await];
    let serves = listeners.iter().any(Option::is_some);
    parts.beside("ingress", peers::label(client.clone(), node.to_owned(), serves));
    serves.then_some(listeners)
}

fn config(flags: &Flags, fallback: Identity) -> Config {
    // Gateways get addresses of their own where load balancers work.
    let is_endpoint = |ip: &IpAddr| {
        host::is_root() && !ip.is_loopback() && ip.is_ipv4() == flags.service_cidr.addr().is_ipv4()
    };
    Config {
        classless: true,
        gateways: true,
        announce: true,
        network_policies: true,
        cluster_networks: [flags.cluster_cidrs(), flags.service_cidrs()].concat(),
        gateway_endpoint: Some(flags.node_ip()).filter(is_endpoint),
        gateway_ports: Some(GATEWAY_PORTS),
        fallback: Some(fallback),
        ..Config::default()
    }
}

/// Says on which ports.
fn run(proxy: IngressProxy, listeners: Listeners, parts: &mut Parts) -> Result<String, Failure> {
    let ports = listeners.iter().flatten().filter_map(|one| Some(one.local_addr().ok()?.port().to_string()));
    let (ports, cores, [http, https]) = (ports.collect::<Vec<_>>(), Cores::start("ingress")?, listeners);
    let served = proxy.on(cores.runtimes()).run(http, https, parts.shutdown.clone());
    parts.spawn("ingress", async move {
        served.await;
        drop(cores);
        Ok::<_, Failure>(())
    });
    Ok(format!("port {}", ports.join(" and ")))
}

/// Another web server may run on this machine, which is no reason to go without a cluster.
async fn listen(port: u16, progress: &mut Progress) -> Option<TcpListener> {
    if port == 0 {
        return None;
    }
    let listener = match TcpListener::bind(("::", port)).await {
        // A machine without IPv6.
        Err(error) if error.kind() != ErrorKind::AddrInUse => TcpListener::bind(("0.0.0.0", port)).await,
        bound => bound,
    };
    listener
        .inspect_err(|error| {
            progress.say(&format!("  no Ingresses on port {port}: {error} (see --ingress-http-port)"))
        })
        .ok()
}
