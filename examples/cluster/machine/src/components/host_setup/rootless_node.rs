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
    let mut inner_networks = node.ranges.cluster_cidrs();
    inner_networks.extend(node.ranges.proxied_cidrs());
    inner_networks.push(node.ip.into());
    host_network::set_inner_networks(inner_networks);

    rootless_ports::publish(ports, supervisor, progress).await?;

    // The node also runs without subordinate IDs or outbound connectivity, so both are only reported.
    let outbound = pasta::start(&node.data_dir, supervisor).await;
    if let Some(limitation) = limitation::ids(UserNamespace::current()) {
        report(&limitation, progress);
    }
    if let Err(limitation) = outbound {
        report(&limitation, progress);
    }
    Ok(())
}

fn report(limitation: &Limitation, progress: &Progress) {
    progress.say(&format!("  {}: {}", limitation.message, limitation.remedy));
}

/// Sends the look-ups of pods that use the node's resolver to cluster DNS, which can reach the host's.
pub(crate) fn configure(config: &mut kube_node::Config, spec: &KubeletSpec) -> Result<(), Failure> {
    let is_set_by_user = config.resolv_conf != kube_node::Config::default().resolv_conf;
    if is_set_by_user || !spec.cluster.has(BuiltinComponent::Dns) {
        return Ok(());
    }
    let Some(server) = cluster_dns::address(&spec.node) else { return Ok(()) };

    // The pods keep the host's search domains.
    let searches = kube_node_host::resolv::read(&config.resolv_conf).searches.join(" ");
    let text = format!("nameserver {server}\nsearch {searches}\n");

    config.resolv_conf = resolv_conf(&spec.node.data_dir);
    kube_shared_base::file::replace(&config.resolv_conf, 0o666, text.as_bytes())?;
    Ok(())
}
