//! A node: a kubelet over its backends, and the network components beside it.

mod start;

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use kube_netproxy::{Dataplane, Proxy};
use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::{Runtime, StoragePlugin};
use kube_node::{Agent, Capacity, Clock, Config, Files};
use tokio::net::TcpListener;

use crate::builder::Change;
use crate::volumes::FOLDERS;
use crate::{Dns, Failure, NetworkPolicies};

pub(crate) use start::Component;
pub use start::{READY_TIMEOUT, RunningNode};

/// The label of control plane nodes.
pub const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";

type AgentChange = Box<dyn FnOnce(Agent) -> Result<Agent, Failure> + Send>;

/// What a simulated node has, whatever the machine: the same on every machine, so that pods are scheduled the same.
const SIMULATED: Capacity = Capacity { cpu_millis: 16_000, memory_bytes: 64 << 30, disk_bytes: 1 << 40 };

/// A node for [`Builder::node`](crate::Builder::node) or [`Cluster::add_node`](crate::Cluster::add_node).
#[must_use]
pub struct Node {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) config: Config,
    pub(crate) storage: Vec<Arc<dyn StoragePlugin>>,
    pub(crate) proxy: Option<(Arc<dyn Dataplane>, kube_netproxy::Config)>,
    pub(crate) policies: Option<NetworkPolicies>,
    pub(crate) dns: Option<Dns>,
    #[cfg(feature = "embedded")]
    routes: Option<kube_node::network::mesh::Mesh>,
    listener: Option<(TcpListener, Arc<rustls::ServerConfig>)>,
    /// In a mutex only so that a node is `Sync`.
    hooks: parking_lot::Mutex<Hooks>,
}

#[derive(Default)]
struct Hooks {
    proxy: Vec<Change<Proxy>>,
    agent: Vec<AgentChange>,
    api_server_ready: Option<BoxFuture<'static, ()>>,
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
        Self {
            runtime,
            config,
            storage: Vec::new(),
            proxy: None,
            policies: None,
            dns: None,
            #[cfg(feature = "embedded")]
            routes: None,
            listener: None,
            hooks: Default::default(),
        }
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

    /// Gets the kube-proxy before it runs, for health check ports or its metrics.
    pub fn configure_proxy(mut self, change: impl FnOnce(Proxy) -> Proxy + Send + 'static) -> Self {
        self.hooks.get_mut().proxy.push(Box::new(change));
        self
    }

    /// Gets the kubelet before it runs, for local volumes, graceful shutdown or static pods. An error stops the start.
    pub fn configure_agent(
        mut self,
        change: impl FnOnce(Agent) -> Result<Agent, Failure> + Send + 'static,
    ) -> Self {
        self.hooks.get_mut().agent.push(Box::new(change));
        self
    }

    /// Enforces NetworkPolicies for the node's pods. Default: not.
    pub fn network_policies(self, policies: NetworkPolicies) -> Self {
        Self { policies: Some(policies), ..self }
    }

    /// Runs a DNS server on this node. Default: none.
    pub fn dns(self, dns: Dns) -> Self {
        Self { dns: Some(dns), ..self }
    }

    /// Keeps the routes to the pods of other machines. Default: none.
    #[cfg(feature = "embedded")]
    pub fn routes(self, mesh: kube_node::network::mesh::Mesh) -> Self {
        Self { routes: Some(mesh), ..self }
    }

    /// Serves the kubelet's API (logs, exec, stats) over TLS, for an API server that is not in this process.
    pub fn listen(self, listener: TcpListener, tls: Arc<rustls::ServerConfig>) -> Self {
        Self { listener: Some((listener, tls)), ..self }
    }

    /// For a node that may run the API server as a static pod: its kubelet starts at once, and its network components when `ready`
    /// resolves. By default they come first, so that no pod sends to a Service that has no rules yet.
    pub fn hosts_api_server(mut self, ready: impl Future<Output = ()> + Send + 'static) -> Self {
        self.hooks.get_mut().api_server_ready = Some(Box::pin(ready));
        self
    }
}

/// Whether a node's address may be an endpoint. A forged Node status must neither point other nodes at their own loopback, nor make the
/// whole EndpointSlice invalid.
pub(crate) fn is_node_address(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.to_ipv4_mapped().is_some(),
    };
    !(address.is_loopback() || address.is_unspecified() || is_special || address.is_multicast())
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
