//! Routes to the pods on other nodes.

use std::net::IpAddr;

use kube_cluster_compose::{ComponentAssembler, Failure, Node, with_routes};
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::reach;
use kube_node::internal::network::mesh::{Mesh, MeshConfig, Router};
use tokio::sync::watch;

use crate::config::RuntimeKind;
use crate::host::pod_network::PodNetworkSpec;

/// Returns the mesh configuration for this machine, under the node name `node`.
pub(crate) fn config(spec: &PodNetworkSpec, node: &str) -> MeshConfig {
    let mut config = MeshConfig::new(node);
    config.mode = spec.mode;
    config.cluster_cidrs = spec.node.ranges.cluster_cidrs();
    config.masquerade =
        matches!(spec.node.runtime, RuntimeKind::Cri(_) | RuntimeKind::Custom) || spec.cni.is_on();
    config.probes = spec.is_built_in();
    config.state_dir = Some(spec.node.data_dir.join("network"));
    config
}

/// Rejects a mode that this machine's kernel lacks. Only the machine that sets the mode calls this: any other keeps
/// running, and reports the failure in its node condition.
pub(crate) fn check(spec: &PodNetworkSpec) -> Result<(), Failure> {
    if !spec.node.runs_pods() {
        return Ok(());
    }

    let checked = Router::new(config(spec, ""))?.check_kernel();
    checked
        .map_err(|error| format!("--pod-network {}: {error}", spec.mode))
        .with_kind(ErrorKind::UnsupportedHost)
}

/// Returns the MTU for pod interfaces on this machine.
pub(super) fn mtu(spec: &PodNetworkSpec) -> Result<u32, Failure> {
    let router = Router::new(config(spec, ""))?;

    // A dual-stack pod has one interface, whose packets must fit the paths of both IP families.
    let mut mtu = u32::MAX;
    for address in spec.node.ips() {
        mtu = mtu.min(router.pod_mtu(address)?);
    }
    Ok(mtu)
}

/// Adds routes to the pods on all other nodes, and returns a watch of those nodes' addresses. Simulated pods
/// need no routes.
pub(crate) fn add(
    node: Node,
    spec: &PodNetworkSpec,
    assembly: &ComponentAssembler,
) -> Result<(Node, watch::Receiver<Vec<IpAddr>>), Failure> {
    if !spec.node.runs_pods() {
        let (_, no_other_nodes) = watch::channel(Vec::new());
        return Ok((node, no_other_nodes));
    }

    // Use kube-proxy's identity, whose role may list all Nodes.
    let mesh = Mesh::new(assembly.component("kube-proxy"), config(spec, &spec.node.name))?
        .with_node_client(assembly.admin());
    let others = mesh.others();

    reach::proxy::bypass(
        [spec.node.ranges.cluster_cidrs(), spec.node.ranges.proxied_cidrs()].concat(),
        mesh.others(),
    );
    Ok((with_routes(node, mesh), others))
}
