//! What a node's process needs beside the kubelet: the embedded runtime with its network or one that speaks CRI, and the kubelet's HTTP
//! interface over TLS.

#[doc(hidden)]
pub mod cri;
#[doc(hidden)]
pub mod images;
mod network;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use ipnet::IpNet;
use kube_api::pki::Identity;
use kube_api::serve::{tls_config, tls_config_with};
use kube_cluster_compose::{Failure, kubelets};
use kube_node::Agent;
use kube_node::adapter::cri::{CgroupDriver, CriConfig, CriRuntime};
use kube_node::identity::ServingIdentity;
use kube_node::network::{NetworkConfig, RoutedNetwork};
use kube_node::runtime::embedded::{EmbeddedConfig, EmbeddedRuntime};
use kube_node::seam::NetworkPlugin;
use kube_node::server::Allowed;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::demo_image;

pub use self::images::ImageFlags;
pub use self::network::CniFlags;

/// The embedded runtime over `dir`, with the pod network of its last start and the demo image.
///
/// # Errors
/// Without root, or if the folder can't be used.
pub async fn open_embedded(dir: &Path, cluster_cidrs: &[IpNet]) -> Result<EmbeddedRuntime, Failure> {
    open_embedded_with(dir, network::last_used(dir, cluster_cidrs)?).await
}

/// The same with another pod network.
///
/// # Errors
/// Without root, or if the folder can't be used.
pub async fn open_embedded_with(
    dir: &Path,
    network: Arc<dyn NetworkPlugin>,
) -> Result<EmbeddedRuntime, Failure> {
    let runtime = EmbeddedRuntime::open(EmbeddedConfig::new(dir.to_owned(), network)).await?;
    demo_image::build(runtime.image_store()).await?;
    Ok(runtime)
}

/// The runtime that speaks CRI on `socket`. `cgroup_driver` is its own, for one that can't be asked.
///
/// # Errors
/// If nobody answers there.
pub async fn open_cri(socket: &Path, cgroup_driver: CgroupDriver) -> Result<CriRuntime, Failure> {
    let mut config = CriConfig::default();
    config.cgroup_driver = cgroup_driver;
    Ok(CriRuntime::connect(socket).await?.with_config(config))
}

/// The pod network of the embedded runtime over `dir`.
///
/// # Errors
/// If its state can't be read.
pub fn pod_network(dir: &Path, cluster_cidrs: &[IpNet]) -> Result<RoutedNetwork, Failure> {
    let config = NetworkConfig::new(dir.join("network"));
    pod_network_with(dir, cluster_cidrs, config.mtu)
}

/// The same for packets of up to `mtu` bytes.
///
/// # Errors
/// If its state can't be read.
pub fn pod_network_with(dir: &Path, cluster_cidrs: &[IpNet], mtu: u32) -> Result<RoutedNetwork, Failure> {
    let cluster_cidrs = cluster_cidrs.to_vec();
    let config = NetworkConfig { cluster_cidrs, mtu, ..NetworkConfig::new(dir.join("network")) };
    Ok(RoutedNetwork::open(config)?)
}

/// Listens on `port` and returns the future that serves logs, commands and ports there to clients whose certificate `ca_pem` signed.
///
/// # Errors
/// If the port is taken or the certificates do not fit.
pub async fn serve_kubelet(
    agent: &Agent,
    identity: &Identity,
    ca_pem: &str,
    port: u16,
    shutdown: CancellationToken,
) -> Result<impl Future<Output = ()> + Send + use<>, Failure> {
    serve_kubelet_at(agent, Shown::Always(identity), ca_pem, anywhere(port), shutdown).await
}

/// The same with a certificate that is renewed while the kubelet runs.
///
/// # Errors
/// As [`serve_kubelet`].
pub async fn serve_kubelet_as(
    agent: &Agent,
    identity: &ServingIdentity,
    ca_pem: &str,
    port: u16,
    shutdown: CancellationToken,
) -> Result<impl Future<Output = ()> + Send + use<>, Failure> {
    serve_kubelet_at(agent, Shown::Newest(identity), ca_pem, anywhere(port), shutdown).await
}

/// A port on all of the machine's addresses.
#[doc(hidden)]
pub fn anywhere(port: u16) -> SocketAddr {
    let has_ipv6 = std::net::UdpSocket::bind(("::", 0)).is_ok();
    if has_ipv6 { SocketAddr::from(([0_u16; 8], port)) } else { SocketAddr::from(([0, 0, 0, 0], port)) }
}

/// The certificate that clients see.
#[derive(Clone, Copy, Debug)]
pub enum Shown<'i> {
    /// This one.
    Always(&'i Identity),
    /// The newest one of those that are asked for.
    Newest(&'i ServingIdentity),
}

/// The same at one of the machine's addresses.
///
/// # Errors
/// As [`serve_kubelet`].
pub async fn serve_kubelet_at(
    agent: &Agent,
    shown: Shown<'_>,
    ca_pem: &str,
    address: SocketAddr,
    shutdown: CancellationToken,
) -> Result<impl Future<Output = ()> + Send + use<>, Failure> {
    let (listener, tls) = kubelet_listener(shown, ca_pem, address).await?;
    Ok(kubelets::serve_tls(agent.server(Allowed::default()), listener, tls, shutdown))
}

/// The arguments of [`Node::listen`](kube_cluster_compose::Node::listen).
#[doc(hidden)]
pub async fn kubelet_listener(
    shown: Shown<'_>,
    ca_pem: &str,
    address: SocketAddr,
) -> Result<(TcpListener, Arc<rustls::ServerConfig>), Failure> {
    let tls = match shown {
        Shown::Always(identity) => tls_config(identity, ca_pem)?,
        Shown::Newest(identity) => tls_config_with(identity.resolver(), ca_pem)?,
    };
    Ok((bind(address).await?, tls))
}

/// Listens, with the port in the error.
#[doc(hidden)]
pub async fn bind(address: SocketAddr) -> Result<TcpListener, Failure> {
    Ok(TcpListener::bind(address).await.map_err(|error| format!("port {}: {error}", address.port()))?)
}
