//! Sets up this node's pod network and the routes to pods on other nodes.

use std::path::PathBuf;
use std::sync::Arc;

use kube::Client;
use kube_cluster_compose::Failure;
use kube_node::Settings;
use kube_node::internal::network::mesh::{Mesh, MeshConfig, Router};
use kube_node::network::NetworkConfig;
use kube_node::seam::NetworkPlugin;

use super::flags::KubeletFlags;
use crate::network::client;
use crate::node::node_role::{CniOptions, cni, pod_network};

/// Returns the config for routes to pods on other nodes, if this kubelet manages them.
fn mesh_config(flags: &KubeletFlags, settings: &Settings) -> Option<MeshConfig> {
    if flags.fake_runtime {
        return None;
    }
    let mode = flags.pod_network?;
    let has_cni = settings.runtime_endpoint.is_some() || CniOptions::from(flags.network.clone()).is_on();

    let mut config = MeshConfig::new(settings.agent.node_name.clone());
    config.mode = mode;
    config.cluster_cidrs = flags.cluster_cidr.clone();
    config.masquerade = has_cni;
    config.probes = !has_cni;
    config.state_dir = Some(flags.root_dir.join("network"));
    Some(config)
}

/// Returns the component that syncs the routes to pods on other nodes, if this kubelet manages them.
pub(crate) async fn mesh(
    flags: &KubeletFlags,
    settings: &Settings,
    node_client: &Client,
) -> Result<Option<Mesh>, Failure> {
    let Some(config) = mesh_config(flags, settings) else { return Ok(None) };
    Router::new(config.clone())?.check_kernel()?;

    // The routes need all Nodes, which a kubelet's own credentials may not read.
    let kubeconfig = flags.pod_network_kubeconfig.as_ref().unwrap_or(&flags.kubeconfig);
    let mesh = Mesh::new(client::from_kubeconfig(kubeconfig).await?, config)?;
    Ok(Some(mesh.with_node_client(node_client.clone())))
}

/// Returns the network plugin for the embedded runtime's pods.
pub(crate) async fn pod_network_plugin(
    flags: &KubeletFlags,
    settings: &Settings,
) -> Result<Arc<dyn NetworkPlugin>, Failure> {
    // Pods have one MTU, which must fit the route of each node IP.
    let mut mtus = Vec::new();
    if let Some(config) = mesh_config(flags, settings) {
        let router = Router::new(config)?;
        for address in &settings.agent.node_ips {
            mtus.push(router.pod_mtu(*address)?);
        }
    }
    let default_mtu = NetworkConfig::new(PathBuf::new()).mtu;
    let mtu = mtus.into_iter().min().unwrap_or(default_mtu);

    let built_in = pod_network(&flags.root_dir, &flags.cluster_cidr, Some(mtu))?;
    cni::choose(&flags.network.clone().into(), &flags.root_dir, built_in).await
}
