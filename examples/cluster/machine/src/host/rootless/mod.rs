//! Rootless mode: the whole machine runs as root of a user namespace, with its own mounts and network.
//!
//! A small *holder* process creates the namespaces and outlives the machine's process, as pods do. The machine's
//! process re-executes itself, because only a single-threaded process can enter a user namespace, and leaves one
//! thread in the host's network for listeners and outbound connections ([`kube_shared_transport::host_network`]).
//!
//! | module | runs | purpose |
//! |---|---|---|
//! | `select` | outside | chooses between real and simulated containers |
//! | `holder`, `hold` | outside, in the holder | finds or starts the holder; creates the namespaces |
//! | `id_map`, `cgroup` | outside | subordinate IDs, and a delegated cgroup v2 subtree |
//! | `entry` | both | re-executes the process, and enters the namespaces |
//! | `pasta` | inside | the outbound traffic of pods |
//! | `process`, `processes` | both | identifies a process; lists and kills processes |
//! | `limitation` | both | describes what the host lacks, with remedies |
//! | `clean`, `members` | both | removes the pods and the namespaces |

pub(crate) mod cgroup;
pub(crate) mod clean;
pub(crate) mod entry;
pub(crate) mod hold;
pub(crate) mod holder;
mod id_map;
pub(crate) mod limitation;
pub(crate) mod members;
pub(crate) mod pasta;
pub(crate) mod process;
pub(super) mod processes;
mod select;
pub(crate) mod temporary;

use std::path::{Path, PathBuf};

pub(crate) use clean::{clean, has_state};
pub(crate) use entry::host_networks;
pub(crate) use hold::ARGUMENT as HOLDER_ARGUMENT;
pub(crate) use limitation::{Limitation, survey};
pub(crate) use select::{check_options, is_requested, runtime_name, select_runtime};

fn state_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("rootless")
}

pub(crate) fn resolv_conf(data_dir: &Path) -> PathBuf {
    state_dir(data_dir).join("resolv.conf")
}
