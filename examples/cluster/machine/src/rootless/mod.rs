//! Rootless mode: the whole machine runs as root of a user namespace, with its own mounts and network.
//!
//! A small *holder* process creates the namespaces and outlives the machine's process, as pods do. The machine's
//! process re-executes itself, because only a single-threaded process can enter a user namespace, and leaves one
//! thread in the host's network for listeners and outbound connections ([`host_network`]).
//!
//! | module | runs | purpose |
//! |---|---|---|
//! | `select` | outside | chooses between real and simulated containers |
//! | `holder`, `hold` | outside, in the holder | finds or starts the holder; creates the namespaces |
//! | `id_map`, `cgroup` | outside | subordinate IDs, and a delegated cgroup v2 subtree |
//! | `entry` | both | re-executes the process, and enters the namespaces |
//! | `ports`, `pasta` | inside | listeners on the host's loopback, and the outbound traffic of pods |
//! | `limitation` | both | describes what the host lacks, with remedies |
//! | `clean`, `members` | both | removes the pods and the namespaces |

mod cgroup;
mod clean;
mod entry;
mod hold;
mod holder;
mod id_map;
mod limitation;
mod members;
mod pasta;
mod ports;
mod process;
mod select;

use std::path::{Path, PathBuf};

use kube_api_dial::host_network;
use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::progress::Progress;
use kube_node_host::user_namespace::UserNamespace;

pub(crate) use clean::{clean, has_state};
pub(crate) use entry::{host_networks, maybe_run};
pub(crate) use hold::ARGUMENT as HOLDER_ARGUMENT;
pub(crate) use host_network::is_separate as is_inside;
pub(crate) use limitation::{Limitation, survey};
pub(crate) use select::{check_options, is_requested, runtime_name, select_runtime};

use crate::{BuiltinComponent, MachineConfig, dns};

fn state_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("rootless")
}

fn resolv_conf(data_dir: &Path) -> PathBuf {
    state_dir(data_dir).join("resolv.conf")
}

/// Connects the node's network namespace to the host, and prints what the host lacks.
pub(crate) async fn start(
    machine: &MachineConfig,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let node = vec![machine.node_ip().into()];
    host_network::set_inner_networks([machine.cluster_cidrs(), machine.proxied_cidrs(), node].concat());
    ports::publish(machine, supervisor, progress).await?;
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
    let server = dns::address(machine).filter(|_| is_default && machine.cluster.has(BuiltinComponent::Dns));
    let Some(server) = server else { return Ok(()) };
    let searches = kube_node_host::resolv::read(&config.resolv_conf).searches.join(" ");
    config.resolv_conf = resolv_conf(&machine.data_dir);
    let text = format!("nameserver {server}\nsearch {searches}\n");
    Ok(kube_api_compat::file::replace(&config.resolv_conf, 0o666, text.as_bytes())?)
}
