//! Routes to the pods on other nodes.

use std::net::IpAddr;

use kube_cluster_compose::{ComponentAssembler, Failure, Node};
use kube_cluster_programs::reach;
use kube_node::network::mesh::{Mesh, MeshConfig, Router};
use tokio::sync::watch;

use crate::config::{MachineConfig, Runtime};
use crate::host::privileges;

/// Returns the mesh configuration for this machine, under the node name `node`.
pub(crate) fn config(machine: &MachineConfig, node: &str) -> MeshConfig {
    let mut config = MeshConfig::new(node);
    config.mode = machine.cluster.pod_network;
    config.cluster_cidrs = machine.cluster_cidrs();
    config.masquerade = matches!(machine.runtime(), Runtime::Cri(_)) || machine.node.cni.is_on();
    config.probes = machine.has_built_in_network();
    config.state_dir = Some(machine.data_dir.join("network"));
    config
}

/// Rejects a mode that this machine's kernel lacks. Only the machine that sets the mode calls this: any other keeps
/// running, and reports the failure in its node condition.
pub(crate) fn check(machine: &MachineConfig) -> Result<(), Failure> {
    if !privileges::runs_pods(machine) {
        return Ok(());
    }
    let checked = Router::new(config(machine, ""))?.check_kernel();
    checked.map_err(|error| format!("--pod-network {}: {error}", machine.cluster.pod_network).into())
}

/// Returns the MTU for pod interfaces on this machine.
pub(super) fn mtu(machine: &MachineConfig) -> Result<u32, Failure> {
    let router = Router::new(config(machine, ""))?;
    Ok(machine
        .node_ips()
        .into_iter()
        .try_fold(u32::MAX, |min_mtu, address| router.pod_mtu(address).map(|mtu| mtu.min(min_mtu)))?)
}

/// Adds routes to the pods on all other nodes, and returns a watch of those nodes' addresses. Simulated pods
/// need no routes.
pub(crate) fn add(
    node: Node,
    machine: &MachineConfig,
    assembly: &ComponentAssembler,
) -> Result<(Node, watch::Receiver<Vec<IpAddr>>), Failure> {
    if !privileges::runs_pods(machine) {
        return Ok((node, watch::channel(Vec::new()).1));
    }
    // Use kube-proxy's identity, whose role may list all Nodes.
    let mesh = Mesh::new(assembly.component("kube-proxy"), config(machine, &machine.node_name()))?
        .with_node_client(assembly.admin());
    let others = mesh.others();
    reach::proxy::bypass([machine.cluster_cidrs(), machine.proxied_cidrs()].concat(), mesh.others());
    Ok((node.routes(mesh), others))
}
