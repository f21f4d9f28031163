//! Access to the machine that needs no configuration: its files, sockets, plugins, CPUs and memory.

pub(crate) mod availability;
pub(crate) mod blocking;
pub(crate) mod cpu_set;
pub(crate) mod credential_provider;
pub(crate) mod dir_watcher;
pub(crate) mod files;
pub(crate) mod locks;
pub(crate) mod memory;
pub(crate) mod node_set;
pub(crate) mod plugins;
pub(crate) mod rpc;
pub(crate) mod topology;
