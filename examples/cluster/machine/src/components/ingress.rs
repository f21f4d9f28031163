//! The ingress controller that runs on this node.

use std::io::ErrorKind;
use std::net::Ipv4Addr;

use kube_api::serve::IdentityFiles;
use kube_cluster_compose::cores::PerCoreRuntimes;
use kube_cluster_compose::ingress::{Identity, label_node};
use kube_cluster_compose::{ComponentAssembler, Failure, IngressController};
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;

use super::control_plane::ControlPlaneHandle;
use super::gateway_forwarding::{GATEWAY_PORTS, GatewayForwarding};
use super::health::{HealthBoard, Reason};
use super::readiness::{is_ready_in_time, wait_until_ready};
use super::{health, health_endpoint};
use crate::resolve::specs::IngressSpec;
use crate::state::membership::ControlPlaneMembership;

/// The conventional health and metrics port of ingress controllers.
const METRICS_PORT: u16 = 10254;

/// Starts the ingress controller, unless it is disabled. `control_plane` is `None` on a worker.
pub(crate) async fn start(
    spec: &IngressSpec,
    assembly: &ComponentAssembler,
    control_plane: Option<&ControlPlaneHandle>,
    forwarding: &GatewayForwarding,
    board: &HealthBoard,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let node = spec.node.name.clone();
    if !spec.is_enabled || (control_plane.is_none() && !spec.runs_on_workers) {
        assembly.supervisor().spawn_until_shutdown("ingress", label_node(assembly.admin(), node, false));
        return Ok(());
    }

    let http = listen(spec.http_port, "--ingress-http-port", Reason::HttpPortTaken, board, progress).await;
    let https =
        listen(spec.https_port, "--ingress-https-port", Reason::HttpsPortTaken, board, progress).await;
    let mut ingress = IngressController::new(http, https);

    let ports = bound_ports(&ingress);
    if !ports.is_empty() {
        ingress = with_common_config(ingress, spec)?;
        ingress = match control_plane {
            Some(control_plane) => with_control_plane_config(ingress, spec, control_plane)?,
            None => with_worker_config(ingress)?,
        };
    }

    if spec.has_proxy {
        let forwarded = forwarding.watch(spec.load_balancers, assembly.supervisor());
        ingress =
            ingress.configure(|proxy| kube_cluster_compose::ingress::with_forwarded_ports(proxy, forwarded));
    }

    let Some(ready) = assembly.start_ingress(ingress, &node, spec.node.ips()).await? else {
        return Ok(());
    };

    if is_ready_in_time("the ingress", wait_until_ready(ready)).await? {
        progress.ready("ingress", &format!("port {}", ports.join(" and ")));
    }
    Ok(())
}

/// Returns the ports on which the controller listens, for its status line.
fn bound_ports(ingress: &IngressController) -> Vec<String> {
    let listeners = ingress.http.iter().chain(&ingress.https);
    let addresses = listeners.filter_map(|listener| listener.local_addr().ok());
    addresses.map(|address| address.port().to_string()).collect()
}

fn with_common_config(
    mut ingress: IngressController,
    spec: &IngressSpec,
) -> Result<IngressController, Failure> {
    let node = &spec.node;
    ingress.config.cluster_networks = [node.ranges.cluster_cidrs(), node.ranges.service_cidrs()].concat();
    ingress.config.cluster_domain.clone_from(&spec.cluster_domain);
    ingress.config.trusted_proxies.clone_from(&spec.trusted_proxies);

    // Gateways get their own addresses only on nodes where load balancers work.
    let has_load_balancers = host::is_root() && !node.ip.is_loopback() && node.ip_is_primary();
    ingress.config.gateway_endpoint = has_load_balancers.then_some(node.ip);
    ingress.config.gateway_ports = Some(GATEWAY_PORTS);

    ingress.build = Some(health::build().to_owned());
    ingress.threads = Some(PerCoreRuntimes::start("ingress")?);
    Ok(ingress)
}

fn with_control_plane_config(
    mut ingress: IngressController,
    spec: &IngressSpec,
    control_plane: &ControlPlaneHandle,
) -> Result<IngressController, Failure> {
    let ControlPlaneHandle { assembly, pki } = control_plane;

    let fallback = pki.server("ingress", "ingress", &["localhost"], &spec.node.ips())?;
    ingress.config.fallback = Some(Identity { cert_pem: fallback.cert_pem, key_pem: fallback.key_pem });
    ingress.classes = spec.classes.clone();
    ingress.gateway_api = spec.gateway_api;
    ingress.share_secrets = spec.runs_on_workers;
    ingress.leader_election = ControlPlaneMembership::read(&spec.node.data_dir)?.is_some();

    let renewed = IdentityFiles::open(pki.dir().join("ingress.crt"), pki.dir().join("ingress.key"))?;
    let assembly = assembly.clone();
    let ca_pem = pki.ca_pem().to_owned();

    Ok(ingress.configure(move |proxy| {
        let mut metrics = Registry::default();
        proxy.metrics().register(&mut metrics);
        let address = (Ipv4Addr::LOCALHOST, METRICS_PORT).into();
        health_endpoint::serve("ingress", address, proxy.ready(), metrics, &assembly, &ca_pem);
        proxy.default_certificate(renewed)
    }))
}

fn with_worker_config(mut ingress: IngressController) -> Result<IngressController, Failure> {
    // Every handshake signs with this key, and rcgen's default, P-384, is several times slower.
    let signing_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let cert = rcgen::CertificateParams::new(["localhost".to_owned()])?.self_signed(&signing_key)?;
    ingress.config.fallback = Some(Identity { cert_pem: cert.pem(), key_pem: signing_key.serialize_pem() });
    Ok(ingress)
}

/// Binds an ingress port. A failure is only reported, because another web server on this host should not stop
/// the cluster from starting.
async fn listen(
    port: u16,
    flag: &str,
    fault: Reason,
    board: &HealthBoard,
    progress: &mut Progress,
) -> Option<TcpListener> {
    if port == 0 {
        return None;
    }

    let listener = match TcpListener::bind(("::", port)).await {
        // Fall back to IPv4 on a host without IPv6.
        Err(error) if error.kind() != ErrorKind::AddrInUse => TcpListener::bind(("0.0.0.0", port)).await,
        bound => bound,
    };

    let cause = listener.as_ref().err().map(|error| format!("no Ingresses on port {port}: {error}"));
    if let Some(cause) = &cause {
        progress.say(&format!("  {cause} (see {flag})"));
    }

    board.set_service(fault, cause.is_none());
    board.report(fault, cause);
    listener.ok()
}
