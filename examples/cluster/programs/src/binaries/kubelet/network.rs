//! The pod network of this node, and the ways to other machines' pods.

use std::path::PathBuf;
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_node::Settings;
use kube_node::network::NetworkConfig;
use kube_node::network::mesh::{Mesh, MeshConfig, Router};
use kube_node::seam::NetworkPlugin;
use tokio_util::sync::CancellationToken;

use super::flags::Flags;
use crate::client;
use crate::node_role::pod_network_with;

/// The ways to other machines' pods, if they are to be made here.
fn ways(flags: &Flags, settings: &Settings) -> Option<MeshConfig> {
    let mode = flags.pod_network.filter(|_| !flags.fake_runtime)?;
    let mut config = MeshConfig::new(settings.agent.node_name.clone());
    (config.mode, config.cluster_cidrs) = (mode, flags.cluster_cidr.clone());
    config.masquerade = settings.runtime_endpoint.is_some() || flags.network.is_on();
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
pub(crate) async fn of_pods(flags: &Flags, settings: &Settings) -> Result<Arc<dyn NetworkPlugin>, Failure> {
    let mut mtus = Vec::new();
    if let Some(router) = ways(flags, settings).map(Router::new).transpose()? {
        mtus = settings
            .agent
            .node_ips
            .iter()
            .map(|address| router.pod_mtu(*address))
            .collect::<Result<_, _>>()?;
    }
    let mtu = mtus.into_iter().min().unwrap_or(NetworkConfig::new(PathBuf::new()).mtu);
    flags.network.choose(&flags.root_dir, pod_network_with(&flags.root_dir, &flags.cluster_cidr, mtu)?).await
}
