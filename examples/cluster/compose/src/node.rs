//! A node: a kubelet over its backends, and optionally a kube-proxy.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use kube_netproxy::Dataplane;
use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::{Runtime, StoragePlugin};
use kube_node::{Capacity, Clock, Config, Files};

use crate::volumes::FOLDERS;

/// What a simulated node has, whatever the machine: the same on every machine, so that pods are scheduled the same.
const SIMULATED: Capacity = Capacity { cpu_millis: 16_000, memory_bytes: 64 << 30, disk_bytes: 1 << 40 };

/// A node for [`Builder::node`](crate::Builder::node) or [`Cluster::add_node`](crate::Cluster::add_node).
#[must_use]
pub struct Node {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) config: Config,
    pub(crate) storage: Vec<Arc<dyn StoragePlugin>>,
    pub(crate) proxy: Option<(Arc<dyn Dataplane>, kube_netproxy::Config)>,
}

impl Node {
    /// A node of this machine: its kubelet keeps volumes and logs below `dir`, an absolute path.
    pub fn new(name: impl Into<String>, dir: impl Into<PathBuf>, runtime: Arc<dyn Runtime>) -> Self {
        let dir = dir.into();
        let (root_dir, log_dir) = (dir.join("kubelet"), dir.join("logs"));
        Self::with_config(runtime, Config { node_name: name.into(), root_dir, log_dir, ..Config::default() })
    }

    /// A node with all of its kubelet's settings.
    pub fn with_config(runtime: Arc<dyn Runtime>, config: Config) -> Self {
        Self { runtime, config, storage: Vec::new(), proxy: None }
    }

    /// A node with 16 CPUs and 64 GiB whose kubelet touches no file, for a runtime that runs nothing on this machine.
    pub fn simulated(name: impl Into<String>, runtime: Arc<dyn Runtime>) -> Self {
        let config = Config {
            node_name: name.into(),
            files: Files::Skip,
            root_dir: "/nonexistent/kubelet".into(),
            log_dir: PathBuf::new(),
            capacity: Some(SIMULATED),
            node_ips: vec![IpAddr::from([192, 0, 2, 1])],
            ..Config::default()
        };
        Self::with_config(runtime, config)
    }

    /// The `n`th of a builder's simulated nodes, from 1; claims of its pods are provisioned in memory.
    pub(crate) fn numbered(n: usize, runtime: FakeRuntime) -> Self {
        Self::simulated(numbered_name(n), Arc::new(runtime)).configure(|config| {
            config.labels.insert(FOLDERS.0.to_owned(), FOLDERS.1.to_owned());
            // From 198.18.0.0/15, which is reserved for tests of networks.
            config.node_ips = vec![IpAddr::from([198, 18, (n >> 8) as u8, n as u8])];
        })
    }

    /// A node that runs containers with the embedded runtime, over your pod network. It needs root, and
    /// [`kube_node::shim::maybe_run`] as the first line of `main`.
    ///
    /// # Errors
    /// If the runtime can't use `dir` or this machine.
    #[cfg(feature = "embedded")]
    pub async fn embedded(
        name: impl Into<String>,
        dir: impl Into<PathBuf>,
        network: Arc<dyn kube_node::seam::NetworkPlugin>,
    ) -> crate::Result<Self> {
        use kube_node::runtime::embedded::{EmbeddedConfig, EmbeddedRuntime};
        let dir = dir.into();
        let runtime = EmbeddedRuntime::open(EmbeddedConfig::new(dir.join("runtime"), network)).await;
        Ok(Self::new(name, dir, Arc::new(runtime.map_err(crate::Error::of("container runtime"))?)))
    }

    /// Changes the kubelet's settings: labels, taints, capacity.
    pub fn configure(mut self, change: impl FnOnce(&mut Config)) -> Self {
        change(&mut self.config);
        self
    }

    /// Adds a volume driver. A simulated node mounts nothing and does not call it.
    pub fn storage(mut self, plugin: Arc<dyn StoragePlugin>) -> Self {
        self.storage.push(plugin);
        self
    }

    /// Runs a kube-proxy that programs this dataplane; the node's name and addresses are filled into `config`. Default: none.
    pub fn dataplane(self, dataplane: Arc<dyn Dataplane>, config: kube_netproxy::Config) -> Self {
        Self { proxy: Some((dataplane, config)), ..self }
    }
}

pub(crate) fn numbered_name(n: usize) -> String {
    format!("node-{n}")
}

pub(crate) fn fake_runtime(clock: Clock) -> FakeRuntime {
    // Pod addresses come from the node's `podCIDR`; this range is for clusters without the controller that assigns one.
    FakeRuntime::new(clock, "100.64.0.0/16".parse().into_iter().collect())
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("name", &self.config.node_name).finish_non_exhaustive()
    }
}
