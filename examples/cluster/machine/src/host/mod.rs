//! Facts about the host, and changes to it with their undoing. Nothing here talks to the cluster.

pub(crate) mod addresses;
pub(crate) mod cni_plugin;
pub(crate) mod copied_mounts;
mod defaults;
pub(crate) mod directory;
pub(crate) mod dns_standby;
pub(crate) mod executable;
pub(crate) mod headroom;
pub(crate) mod helper_hook;
pub(crate) mod local_node;
pub(crate) mod mounts;
pub(crate) mod neighbors;
pub(crate) mod orphans;
pub(crate) mod pod_network;
pub(crate) mod preflight;
pub(crate) mod privileges;
pub(crate) mod rootless;
pub(crate) mod severity;
pub(crate) mod standard_paths;
pub(crate) mod task;
pub(crate) mod tcp_relay;
