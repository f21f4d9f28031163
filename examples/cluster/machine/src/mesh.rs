//! The ways to the pods of other machines.

use std::net::IpAddr;

use kube::Client;
use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;
use kube_node::network::mesh::{Mesh, MeshConfig, Router};
use tokio::sync::watch;

use super::control_plane::until;
use super::{Flags, Parts, Runtime};

/// Settings for this machine's part, whatever its node is called.
pub(super) fn config(flags: &Flags, node: &str) -> MeshConfig {
    let mut config = MeshConfig::new(node);
    (config.mode, config.cluster_cidrs) = (flags.pod_network, flags.cluster_cidrs());
    config.masquerade = matches!(flags.runtime(), Runtime::Cri(_)) || flags.network.is_on();
    config
}

/// The largest packet of pods here.
pub(super) fn mtu(flags: &Flags) -> Result<u32, Failure> {
    let router = Router::new(config(flags, ""))?;
    Ok(flags
        .node_ips()
        .into_iter()
        .try_fold(u32::MAX, |least, address| router.pod_mtu(address).map(|mtu| mtu.min(least)))?)
}

/// Keeps the ways to the pods of all other machines; their addresses. `client` has to see all nodes, as a service proxy does. Where pods are simulated or
/// the user is not root there is nothing to do, and there are no others.
pub(super) async fn start(
    flags: &Flags,
    client: Client,
    node: &str,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<watch::Receiver<Vec<IpAddr>>, Failure> {
    if !host::is_root() || flags.runtime() == Runtime::Fake {
        return Ok(watch::channel(Vec::new()).1);
    }
    let mesh = Mesh::new(client, config(flags, node))?;
    let (ready, others) = (mesh.ready(), mesh.others());
    kube_cluster_programs::reach::proxy::bypass(
        [flags.cluster_cidrs(), flags.proxied_cidrs()].concat(),
        mesh.others(),
    );
    parts.spawn("pod network", mesh.run(parts.shutdown.clone()));
    until(ready).await?;
    progress.ready("pod network", &format!("routes to other machines: {}", flags.pod_network));
    Ok(others)
}
