//! Connects a rootless node to the host's network and DNS.

use kube_api_dial::host_network;
use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::progress::Progress;
use kube_node_host::user_namespace::UserNamespace;

use super::rootless_ports;
use crate::config::{BuiltinComponent, MachineConfig};
use crate::host::rootless::{Limitation, limitation, pasta, resolv_conf};
use crate::resolve::cluster_dns;

/// Connects the node's network namespace to the host, and prints what the host lacks.
pub(crate) async fn start(
    machine: &MachineConfig,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let node = vec![machine.node_ip().into()];
    host_network::set_inner_networks([machine.cluster_cidrs(), machine.proxied_cidrs(), node].concat());
    rootless_ports::publish(machine, supervisor, progress).await?;
    let outbound = pasta::start(&machine.data_dir, supervisor).await.err();
    for Limitation { message, remedy } in
        [limitation::ids(UserNamespace::current()), outbound].into_iter().flatten()
    {
        progress.say(&format!("  {message}: {remedy}"));
    }
    Ok(())
}

/// Sends the look-ups of pods that use the node's resolver to cluster DNS, which can reach the host's.
pub(crate) fn configure(config: &mut kube_node::Config, machine: &MachineConfig) -> Result<(), Failure> {
    let is_default = config.resolv_conf == kube_node::Config::default().resolv_conf;
    let server =
        cluster_dns::address(machine).filter(|_| is_default && machine.cluster.has(BuiltinComponent::Dns));
    let Some(server) = server else { return Ok(()) };
    let searches = kube_node_host::resolv::read(&config.resolv_conf).searches.join(" ");
    config.resolv_conf = resolv_conf(&machine.data_dir);
    let text = format!("nameserver {server}\nsearch {searches}\n");
    Ok(kube_api_compat::file::replace(&config.resolv_conf, 0o666, text.as_bytes())?)
}
