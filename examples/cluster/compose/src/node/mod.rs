//! A node's definition: a kubelet with its backends, and the node's network components.

pub(crate) mod registration;
mod start;

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use kube_api::serve::ServeConfig;
use kube_netproxy::{Dataplane, Proxy};
use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::{Runtime, StoragePlugin};
use kube_node::{Capacity, Clock, Config, Kubelet, PodFilesMode};
use tokio::net::TcpListener;

use crate::assembly::CustomizeFn;
use crate::policies::PolicyEnforcement;
use crate::volumes::FOLDERS;
use crate::{ClusterDnsServer, Failure, NetworkPolicyEnforcer};

pub use start::{READY_TIMEOUT, RunningNode};

/// The label that marks control plane nodes.
pub const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";

type KubeletCustomizer = Box<dyn FnOnce(Kubelet) -> Result<Kubelet, Failure> + Send>;

/// The capacity of a simulated node. It is independent of the host, so that pods are scheduled identically
/// everywhere.
const SIMULATED_CAPACITY: Capacity =
    Capacity { cpu_millis: 16_000, memory_bytes: 64 << 30, disk_bytes: 1 << 40 };

/// The definition of a node. Pass it to [`Builder::node`](crate::Builder::node) or
/// [`Cluster::add_node`](crate::Cluster::add_node).
///
/// ```
/// # use kube_cluster_compose as kube_cluster;
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), kube_cluster::Failure> {
/// use std::sync::Arc;
///
/// use k8s_openapi::api::core::v1;
/// use kube::{Api, ResourceExt};
/// use kube_cluster::{Cluster, Node};
/// use kube_node::runtime::fake::FakeRuntime;
///
/// let cluster = Cluster::builder().start().await?;
/// let runtime = FakeRuntime::new(cluster.clock(), vec!["10.1.0.0/24".parse()?]);
/// let node = Node::simulated("edge", Arc::new(runtime)).configure(|kubelet| {
///     kubelet.labels.insert("site".into(), "harbour".into());
/// });
/// cluster.add_node(node).await?;
///
/// let registered = Api::<v1::Node>::all(cluster.admin()).get("edge").await?;
/// assert_eq!(registered.labels()["site"], "harbour");
/// # Ok(())
/// # }
/// ```
///
/// # Choosing a constructor
/// | The runtime | Constructor | The kubelet |
/// |---|---|---|
/// | Runs containers inside your process, or only pretends to | [`simulated`](Self::simulated) | Touches no files, mounts no volumes, [asks the runtime](kube_node::seam::RuntimeStreams::logs) for logs, and reports a fixed capacity |
/// | Runs real processes, which read volumes and write log files | [`new`](Self::new), or [`with_config`](Self::with_config) | Keeps volumes and log files in a directory, and reports the host's capacity |
///
/// # NetworkPolicies
/// | Node | A pod that a policy selects |
/// |---|---|
/// | Has a [dataplane](Self::dataplane) that enforces policies, such as nftables | Starts once its rules apply |
/// | Has another dataplane, or none | Does not start, and is stopped if it runs; an Event names the policy |
/// | Is [simulated](Self::simulated), or its runtime is | Runs, since it has no traffic |
///
/// [`network_policies`](Self::network_policies) and [`without_network_policies`](Self::without_network_policies)
/// override this.
#[must_use]
pub struct Node {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) config: Config,
    pub(crate) storage: Vec<Arc<dyn StoragePlugin>>,
    pub(crate) proxy: Option<ProxySetup>,
    pub(crate) policies: PolicyEnforcement,
    /// Whether the node is simulated, whatever its runtime says.
    pub(crate) is_simulated: bool,
    pub(crate) dns: Option<ClusterDnsServer>,
    #[cfg(feature = "embedded")]
    routes: Option<kube_node::internal::network::mesh::Mesh>,
    listener: Option<KubeletListener>,
    /// The mutex exists only to keep `Node` `Sync`.
    hooks: parking_lot::Mutex<NodeStartupHooks>,
}

/// The backend and the configuration of a node's kube-proxy.
pub(crate) struct ProxySetup {
    pub(crate) dataplane: Arc<dyn Dataplane>,
    config: kube_netproxy::Config,
}

/// The socket on which a node serves the kubelet API.
struct KubeletListener {
    socket: TcpListener,
    tls: Arc<rustls::ServerConfig>,
}

#[derive(Default)]
struct NodeStartupHooks {
    proxy: Vec<CustomizeFn<Proxy>>,
    kubelet: Vec<KubeletCustomizer>,
    kubelet_client: Vec<CustomizeFn<kube::Client>>,
    api_server_ready: Option<BoxFuture<'static, ()>>,
    host_pages: kube_node::internal::HostPages,
    serve_config: ServeConfig,
}

impl Node {
    /// Creates a real node whose kubelet keeps volumes and logs under `dir`, which must be an absolute path. Use it
    /// with a runtime that runs real processes and writes log files; otherwise see [`simulated`](Self::simulated).
    pub fn new(name: impl Into<String>, dir: impl Into<PathBuf>, runtime: Arc<dyn Runtime>) -> Self {
        let dir = dir.into();
        let root_dir = dir.join("kubelet");
        let log_dir = dir.join("logs");
        Self::with_config(runtime, Config { node_name: name.into(), root_dir, log_dir, ..Config::default() })
    }

    /// Creates a node from a complete kubelet configuration.
    pub fn with_config(runtime: Arc<dyn Runtime>, config: Config) -> Self {
        Self {
            is_simulated: false,
            runtime,
            config,
            storage: Vec::new(),
            proxy: None,
            policies: PolicyEnforcement::Unset,
            dns: None,
            #[cfg(feature = "embedded")]
            routes: None,
            listener: None,
            hooks: Default::default(),
        }
    }

    /// Creates a simulated node with 16 CPUs and 64 GiB of memory, whose kubelet accesses no files. Use it
    /// with a runtime that starts no process on the host, such as one whose containers are tasks of your program.
    /// The runtime should claim [`simulated`](kube_node::seam::RuntimeCapabilities::simulated), or else pods that ask for
    /// a user, a restriction or a limit need a capability of their own.
    pub fn simulated(name: impl Into<String>, runtime: Arc<dyn Runtime>) -> Self {
        let config = Config {
            node_name: name.into(),
            files: PodFilesMode::Skip,
            root_dir: "/nonexistent/kubelet".into(),
            log_dir: PathBuf::new(),
            capacity: Some(SIMULATED_CAPACITY),
            node_ips: vec![IpAddr::from([192, 0, 2, 1])],
            ..Config::default()
        };
        Self { is_simulated: true, ..Self::with_config(runtime, config) }
    }

    /// Creates the builder's `n`th simulated node, counting from 1. Its pods' PVCs are provisioned in memory.
    pub(crate) fn numbered(n: usize, name: String, runtime: Arc<dyn Runtime>) -> Self {
        Self::simulated(name, runtime).configure(|config| {
            let (key, value) = FOLDERS;
            config.labels.insert(key.to_owned(), value.to_owned());
            // The address is from 198.18.0.0/15, which is reserved for network benchmarks.
            config.node_ips = vec![IpAddr::from([198, 18, (n >> 8) as u8, n as u8])];
        })
    }

    /// Creates a node that runs containers with the embedded runtime and the given pod network. Requires
    /// root, and [`kube_node::shim::maybe_run`] as the first line of `main`.
    ///
    /// Requires the `embedded` feature.
    ///
    /// # Errors
    /// Returns an error if the runtime cannot use `dir` or cannot run on this host.
    #[cfg(feature = "embedded")]
    pub async fn embedded(
        name: impl Into<String>,
        dir: impl Into<PathBuf>,
        network: Arc<dyn kube_node::seam::NetworkPlugin>,
    ) -> crate::Result<Self> {
        use kube_node::runtime::embedded::{EmbeddedConfig, EmbeddedRuntime};
        let dir = dir.into();
        let runtime = EmbeddedRuntime::open(EmbeddedConfig::new(dir.join("runtime"), network))
            .await
            .map_err(crate::Error::for_component("container runtime"))?;
        Ok(Self::new(name, dir, Arc::new(runtime)))
    }

    /// Modifies the kubelet's configuration, for example its labels, taints or capacity.
    pub fn configure(mut self, change: impl FnOnce(&mut Config)) -> Self {
        change(&mut self.config);
        self
    }

    /// Adds a volume plugin. A simulated node mounts nothing and never calls the plugin.
    pub fn storage(mut self, plugin: Arc<dyn StoragePlugin>) -> Self {
        self.storage.push(plugin);
        self
    }

    /// Runs a kube-proxy that programs `dataplane`, which also gets the [NetworkPolicies](Self#networkpolicies).
    /// The node's name and IPs are filled into `config`. Default: no kube-proxy.
    pub fn dataplane(self, dataplane: Arc<dyn Dataplane>, config: kube_netproxy::Config) -> Self {
        Self { proxy: Some(ProxySetup { dataplane, config }), ..self }
    }

    /// Customizes kube-proxy before it runs, for example to serve health check ports or expose its metrics.
    pub fn configure_proxy(mut self, change: impl FnOnce(Proxy) -> Proxy + Send + 'static) -> Self {
        self.hooks.get_mut().proxy.push(Box::new(change));
        self
    }

    /// Customizes the kubelet before it runs, for example for local volumes, graceful shutdown or static
    /// pods. An error aborts the node's start.
    pub fn configure_agent(
        mut self,
        change: impl FnOnce(Kubelet) -> Result<Kubelet, Failure> + Send + 'static,
    ) -> Self {
        self.hooks.get_mut().kubelet.push(Box::new(change));
        self
    }

    /// Wraps the kubelet's API client, for example to hold its requests back.
    pub fn wrap_client(mut self, wrap: impl FnOnce(kube::Client) -> kube::Client + Send + 'static) -> Self {
        self.hooks.get_mut().kubelet_client.push(Box::new(wrap));
        self
    }

    /// Enforces NetworkPolicies with `policies`, instead of the node's [dataplane](Self::dataplane).
    pub fn network_policies(self, policies: NetworkPolicyEnforcer) -> Self {
        Self { policies: PolicyEnforcement::Enforcer(policies), ..self }
    }

    /// Leaves NetworkPolicies to a pod network that enforces them itself, such as Calico or Cilium.
    pub fn without_network_policies(self) -> Self {
        Self { policies: PolicyEnforcement::External, ..self }
    }

    /// Runs a cluster DNS server on this node. Default: none.
    pub fn dns(self, dns: ClusterDnsServer) -> Self {
        Self { dns: Some(dns), ..self }
    }

    /// Serves the kubelet API (logs, exec, stats) over TLS, for an API server in another process.
    pub fn listen(self, listener: TcpListener, tls: Arc<rustls::ServerConfig>) -> Self {
        Self { listener: Some(KubeletListener { socket: listener, tls }), ..self }
    }

    /// Sets the connection limits and the reloadable TLS configuration of the listener of [`Node::listen`].
    pub fn serve_config(mut self, config: ServeConfig) -> Self {
        self.hooks.get_mut().serve_config = config;
        self
    }

    /// Adds the surrounding program's content to the kubelet API.
    #[doc(hidden)]
    pub fn host_pages(mut self, pages: kube_node::internal::HostPages) -> Self {
        self.hooks.get_mut().host_pages = pages;
        self
    }

    /// Marks a node that may run the API server as a static pod: its kubelet starts immediately, and its
    /// network components start when `ready` resolves. By default the network components start first, so that
    /// no pod connects to a Service before its rules exist.
    pub fn hosts_api_server(mut self, ready: impl Future<Output = ()> + Send + 'static) -> Self {
        self.hooks.get_mut().api_server_ready = Some(Box::pin(ready));
        self
    }
}

pub(crate) fn numbered_name(n: usize) -> String {
    format!("node-{n}")
}

pub(crate) fn fake_runtime(clock: Clock) -> FakeRuntime {
    // Pod IPs come from the node's `podCIDR`. 100.64.0.0/16 is the fallback for clusters without the node
    // IPAM controller.
    FakeRuntime::new(clock, "100.64.0.0/16".parse().into_iter().collect())
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("name", &self.config.node_name).finish_non_exhaustive()
    }
}

/// Makes the node maintain the routes to pods on other nodes.
#[cfg(feature = "embedded")]
pub fn with_routes(node: Node, mesh: kube_node::internal::network::mesh::Mesh) -> Node {
    Node { routes: Some(mesh), ..node }
}
