//! Connects a rootless node to the host's network and DNS.

use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::progress::Progress;
use kube_node_host::user_namespace::UserNamespace;
use kube_shared_transport::host_network;

use super::rootless_ports;
use crate::config::BuiltinComponent;
use crate::host::local_node::LocalNode;
use crate::host::rootless::{Limitation, limitation, pasta, resolv_conf};
use crate::resolve::cluster_dns;
use crate::resolve::specs::{HostPorts, KubeletSpec};

/// Connects the node's network namespace to the host, and prints what the host lacks.
pub(crate) async fn start(
    node: &LocalNode,
    ports: &HostPorts,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let networks = [node.ranges.cluster_cidrs(), node.ranges.proxied_cidrs(), vec![node.ip.into()]];
    host_network::set_inner_networks(networks.concat());
    rootless_ports::publish(ports, supervisor, progress).await?;

    let outbound = pasta::start(&node.data_dir, supervisor).await.err();
    for Limitation { message, remedy } in
        [limitation::ids(UserNamespace::current()), outbound].into_iter().flatten()
    {
        progress.say(&format!("  {message}: {remedy}"));
    }
    Ok(())
}

/// Sends the look-ups of pods that use the node's resolver to cluster DNS, which can reach the host's.
pub(crate) fn configure(config: &mut kube_node::Config, spec: &KubeletSpec) -> Result<(), Failure> {
    let is_default = config.resolv_conf == kube_node::Config::default().resolv_conf;
    let server =
        cluster_dns::address(&spec.node).filter(|_| is_default && spec.cluster.has(BuiltinComponent::Dns));
    let Some(server) = server else { return Ok(()) };

    let searches = kube_node_host::resolv::read(&config.resolv_conf).searches.join(" ");
    config.resolv_conf = resolv_conf(&spec.node.data_dir);
    let text = format!("nameserver {server}\nsearch {searches}\n");
    Ok(kube_shared_base::file::replace(&config.resolv_conf, 0o666, text.as_bytes())?)
}
