//! The pod network of this node, and the ways to other machines' pods.

use std::path::PathBuf;

use kube_node::Settings;
use kube_node::network::mesh::{Mesh, MeshConfig, Router};
use kube_node::network::{NetworkConfig, RoutedNetwork};
use tokio_util::sync::CancellationToken;

use super::flags::Flags;
use crate::cli::node_role::pod_network_with;
use crate::cli::{Failure, client};

/// The ways to other machines' pods, if they are to be made here.
fn ways(flags: &Flags, settings: &Settings) -> Option<MeshConfig> {
    let mode = flags.pod_network.filter(|_| !flags.fake_runtime)?;
    let mut config = MeshConfig::new(settings.agent.node_name.clone());
    (config.mode, config.cluster_cidrs) = (mode, flags.cluster_cidr.clone());
    config.masquerade = settings.runtime_endpoint.is_some();
    Some(config)
}

/// Keeps them until `shutdown`.
pub(crate) async fn keep_ways(
    flags: &Flags,
    settings: &Settings,
    shutdown: &CancellationToken,
) -> Result<(), Failure> {
    if let Some(config) = ways(flags, settings) {
        let kubeconfig = flags.pod_network_kubeconfig.as_ref().unwrap_or(&flags.kubeconfig);
        let mesh = Mesh::new(client::from_kubeconfig(kubeconfig).await?, config)?;
        tokio::spawn(mesh.run(shutdown.clone()));
    }
    Ok(())
}

/// The network of the embedded runtime's pods.
pub(crate) fn of_pods(flags: &Flags, settings: &Settings) -> Result<RoutedNetwork, Failure> {
    let mtu = match (ways(flags, settings), settings.agent.node_ips.first()) {
        (Some(config), Some(address)) => Router::new(config)?.pod_mtu(*address)?,
        _ => NetworkConfig::new(PathBuf::new()).mtu,
    };
    pod_network_with(&flags.root_dir, &flags.cluster_cidr, mtu)
}
