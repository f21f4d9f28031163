//! Node setup around the kubelet: the embedded runtime and its network or a CRI runtime, and the kubelet API
//! over TLS.

pub mod cni;
pub mod cri;
mod flags;
pub mod images;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use ipnet::IpNet;
use kube_api::pki::Identity;
use kube_api::serve::tls_config;
use kube_cluster_compose::Failure;
use kube_node::adapter::cri::{CgroupDriver, CriConfig, CriRuntime};
use kube_node::identity::ServingIdentity;
use kube_node::network::{NetworkConfig, RoutedNetwork};
use kube_node::runtime::embedded::{EmbeddedConfig, EmbeddedRuntime};
use kube_node::seam::NetworkPlugin;
use tokio::net::TcpListener;

use crate::failure::about;
use crate::node::demo_image;

pub use self::cni::CniOptions;
pub use self::flags::{CniFlags, ImageFlags};
pub use self::images::ImageOptions;

/// Returns the network that the pods in `dir` are attached to, regardless of the current flags.
pub fn last_pod_network(dir: &Path, cluster_cidrs: &[IpNet]) -> Result<Arc<dyn NetworkPlugin>, Failure> {
    cni::last_used(dir, cluster_cidrs, |_| {})
}

/// Opens the embedded runtime to remove its pods. The demo image is not built, because the disk may be full.
pub async fn reopen_embedded(dir: &Path, cluster_cidrs: &[IpNet]) -> Result<EmbeddedRuntime, Failure> {
    // A plugin such as Calico's fails to detach a pod without the API server.
    let network = cni::last_used(dir, cluster_cidrs, |config| config.ignores_del_errors = true)?;

    let mut config = EmbeddedConfig::new(dir.to_owned(), network);
    // This runtime starts no pod, and each existing pod's record has the path of its network namespace.
    config.netns_dir = None;
    Ok(EmbeddedRuntime::open(config).await?)
}

/// Opens the embedded runtime in `dir`, and builds the demo image.
///
/// # Errors
/// Fails without root privileges or if the directory is unusable.
pub async fn open_embedded(dir: &Path, network: Arc<dyn NetworkPlugin>) -> Result<EmbeddedRuntime, Failure> {
    let mut config = EmbeddedConfig::new(dir.to_owned(), network);
    config.netns_dir = cni::netns_dir(dir)?;

    let runtime = EmbeddedRuntime::open(config).await?;
    demo_image::build(kube_node::internal::image_store(&runtime)).await?;
    Ok(runtime)
}

/// Connects to the CRI runtime at `socket`. `cgroup_driver` is used if the runtime does not report its driver.
///
/// # Errors
/// Fails if the runtime is unreachable.
pub async fn open_cri(socket: &Path, cgroup_driver: CgroupDriver) -> Result<CriRuntime, Failure> {
    let mut config = CriConfig::default();
    config.cgroup_driver = cgroup_driver;
    Ok(CriRuntime::connect(socket).await?.with_config(config))
}

/// Opens the built-in pod network of the embedded runtime in `dir`, with another `mtu` than the default if given.
///
/// # Errors
/// Fails if the network's state cannot be read.
pub fn pod_network(dir: &Path, cluster_cidrs: &[IpNet], mtu: Option<u32>) -> Result<RoutedNetwork, Failure> {
    let mut config = NetworkConfig::new(dir.join("network"));
    config.cluster_cidrs = cluster_cidrs.to_vec();
    config.mtu = mtu.unwrap_or(config.mtu);
    Ok(RoutedNetwork::open(config)?)
}

/// Returns the wildcard address for `port`, using IPv6 if the host supports it.
pub fn wildcard_address(port: u16) -> SocketAddr {
    let has_ipv6 = std::net::UdpSocket::bind(("::", 0)).is_ok();
    if has_ipv6 { SocketAddr::from(([0_u16; 8], port)) } else { SocketAddr::from(([0, 0, 0, 0], port)) }
}

/// The source of the kubelet's serving certificate.
#[derive(Clone, Copy, Debug)]
pub enum ServingCertSource<'i> {
    /// A fixed certificate.
    Always(&'i Identity),
    /// The latest certificate issued through rotation.
    Newest(&'i ServingIdentity),
}

/// Returns the listener and TLS config for [`Node::listen`](kube_cluster_compose::Node::listen).
pub async fn kubelet_listener(
    cert_source: ServingCertSource<'_>,
    ca_pem: &str,
    address: SocketAddr,
) -> Result<(TcpListener, Arc<rustls::ServerConfig>), Failure> {
    let tls = match cert_source {
        ServingCertSource::Always(identity) => tls_config(identity, ca_pem)?,
        ServingCertSource::Newest(identity) => {
            kube_api::serve::TlsLimits::default().config_with(identity.resolver(), ca_pem)?
        }
    };
    Ok((bind(address).await?, tls))
}

/// Binds a TCP listener. The error message includes the port.
pub async fn bind(address: SocketAddr) -> Result<TcpListener, Failure> {
    Ok(TcpListener::bind(address).await.map_err(|error| about(format!("port {}", address.port()), &error))?)
}

/// Returns the process metrics and z-pages that the kubelet API serves for this process.
pub(crate) fn kubelet_pages() -> kube_node::internal::HostPages {
    let zpages = crate::network::health::zpages::of_component("kubelet");
    kube_node::internal::HostPages {
        health: None,
        metrics: Some(kube_api::internal::write_process_metrics),
        zpages,
    }
}
