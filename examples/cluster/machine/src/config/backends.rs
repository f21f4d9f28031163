//! The backends that an embedding program supplies or decorates: store, container runtime and pod network.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use kube_cluster_compose::{Builder, Failure, Node};
use kube_node::seam::{NetworkPlugin, Runtime};
use kube_store::Store;

use super::{ControlPlaneConfig, NodeConfig};

type BuilderCustomizer<T> = Arc<dyn Fn(T) -> T + Send + Sync>;
pub(super) type StoreFactory =
    Arc<dyn Fn(PathBuf) -> BoxFuture<'static, Result<Arc<dyn Store>, Failure>> + Send + Sync>;
type RuntimeFactory =
    Arc<dyn Fn(PathBuf) -> BoxFuture<'static, Result<Arc<dyn Runtime>, Failure>> + Send + Sync>;

/// Custom backends and customizations for a machine. Customizations apply in the order in which they are added.
///
/// Store and cluster customizations need an in-process control plane, so they exclude static pods. Further
/// control plane nodes can then join if all share the store: an external etcd, or a custom store that they all reach.
///
/// A machine applies changed settings by restarting, and opens a custom store again then, so the store must keep its data.
///
/// ```
/// # use kube_cluster_machine as machine;
/// use std::sync::Arc;
///
/// use kube_store::{EmbeddedStore, Store};
/// use machine::{CustomBackends, MachineConfig};
///
/// let mut config = MachineConfig::new("/var/lib/platform");
/// config.backends = CustomBackends::default()
///     .cluster(|cluster| cluster.controllers(["*", "-cronjob-controller"]))
///     .store(|data_dir| async move {
///         let store = EmbeddedStore::open(data_dir.join("objects"), Default::default()).await?;
///         Ok(Arc::new(store) as Arc<dyn Store>)
///     });
/// assert!(config.validate().is_ok());
///
/// config.control_plane.static_pods = true;
/// assert!(config.validate().is_err());
/// ```
#[derive(Clone, Default)]
#[must_use]
pub struct CustomBackends {
    pub(super) open_store: Option<StoreFactory>,
    pub(crate) store: CustomizeFnChain<Arc<dyn Store>>,
    pub(crate) cluster: CustomizeFnChain<Builder>,
    pub(crate) open_runtime: Option<RuntimeFactory>,
    /// Set only in the copy of the configuration that one start resolves.
    pub(crate) opened_runtime: Option<OpenedRuntime>,
    pub(crate) runtime: CustomizeFnChain<Arc<dyn Runtime>>,
    pub(crate) network: CustomizeFnChain<Arc<dyn NetworkPlugin>>,
    pub(crate) node: CustomizeFnChain<Node>,
}

impl CustomBackends {
    /// Uses the store that `open` returns for the data directory. Scheduled backups then need a backup setting.
    /// A start is refused if this store is empty while the directory's cluster has its objects in another one.
    /// Open an `EmbeddedStore` with `kube_cluster::store_config`, which reserves room for the control plane.
    pub fn store<F>(self, open: impl Fn(PathBuf) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Arc<dyn Store>, Failure>> + Send + 'static,
    {
        Self { open_store: Some(Arc::new(move |dir| open(dir).boxed())), ..self }
    }

    /// Wraps the configured store in a decorator. Backups and `etcdctl` bypass the decorator.
    pub fn wrap_store(
        mut self,
        wrap: impl Fn(Arc<dyn Store>) -> Arc<dyn Store> + Send + Sync + 'static,
    ) -> Self {
        self.store.0.push(Arc::new(wrap));
        self
    }

    /// Customizes the control plane, for example its kinds, admission plugins, controllers or scheduler
    /// plugins. The machine's store and supervisor cannot be replaced this way.
    ///
    /// With several control plane nodes, `change` is also called each time this one is elected to run the controllers
    /// or the scheduler.
    pub fn cluster(mut self, change: impl Fn(Builder) -> Builder + Send + Sync + 'static) -> Self {
        self.cluster.0.push(Arc::new(change));
        self
    }

    /// Uses the container runtime that `open` returns for the data directory. It is called at every start and restart,
    /// and to remove the pods. Tasks that it spawns end when the machine stops or restarts.
    ///
    /// Unless the runtime [is simulated](kube_node::seam::RuntimeCapabilities::simulated), pods get their files and volumes, as
    /// `ContainerConfig::mounts`, and the machine runs no demo. The runtime connects pods to the network itself, with
    /// addresses from [`Runtime::set_pod_cidrs`]. Only as root does the machine add routes to other nodes,
    /// masquerading, Services and NetworkPolicy. [`run_helper`](crate::run_helper) is optional; without it, cluster
    /// DNS stops with the machine.
    ///
    /// The data directory records the name from [`Runtime::info`], and refuses any other runtime until
    /// [`clean`](crate::clean) has removed the pods. The options of the built-in runtimes are refused, and so are
    /// [`wrap_network`](Self::wrap_network) and a control plane in static pods. High availability therefore needs an
    /// external or a custom store.
    pub fn runtime<F>(self, open: impl Fn(PathBuf) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Arc<dyn Runtime>, Failure>> + Send + 'static,
    {
        Self { open_runtime: Some(Arc::new(move |dir| open(dir).boxed())), ..self }
    }

    /// Wraps the container runtime in a decorator. To replace it, use [`runtime`](Self::runtime).
    ///
    /// A runtime that replaces the fake one this way gets files and volumes, but no routes, and the data directory does
    /// not record it. A decorator that implements [`Runtime`] itself should forward [`Runtime::capabilities`].
    pub fn wrap_runtime(
        mut self,
        wrap: impl Fn(Arc<dyn Runtime>) -> Arc<dyn Runtime> + Send + Sync + 'static,
    ) -> Self {
        self.runtime.0.push(Arc::new(wrap));
        self
    }

    /// Wraps the built-in pod network, or the embedded runtime's CNI plugins, in a decorator. Startup fails
    /// with any other network.
    pub fn wrap_network(
        mut self,
        wrap: impl Fn(Arc<dyn NetworkPlugin>) -> Arc<dyn NetworkPlugin> + Send + Sync + 'static,
    ) -> Self {
        self.network.0.push(Arc::new(wrap));
        self
    }

    /// Customizes the machine's node, for example its volume plugins, dataplane or kubelet configuration.
    pub fn node(mut self, change: impl Fn(Node) -> Node + Send + Sync + 'static) -> Self {
        self.node.0.push(Arc::new(change));
        self
    }

    /// Whether nothing is replaced or customized.
    pub fn is_empty(&self) -> bool {
        let has_stock_node = self.runtime.is_empty() && self.network.is_empty() && self.node.is_empty();
        has_stock_node && !self.has_runtime() && !self.changes_control_plane()
    }

    pub(crate) fn has_runtime(&self) -> bool {
        self.open_runtime.is_some()
    }

    /// Rejects the options that a custom runtime would ignore.
    pub(crate) fn check_node(&self, node: &NodeConfig) -> Result<(), Failure> {
        if !self.has_runtime() {
            return Ok(());
        }

        let options = [
            ("--runtime", node.runtime.is_some()),
            ("--cgroup-driver", node.cgroup_driver.is_some()),
            ("--private-registry", node.images.private_registry.is_some()),
            ("--cni", node.cni.is_on()),
            ("--cni-conf-dir", node.cni.cni_conf_dir.is_some()),
            ("--cni-bin-dir", !node.cni.cni_bin_dir.is_empty()),
            ("--cni-timeout", node.cni.cni_timeout.is_some()),
            ("--cni-chaining", node.cni.is_chaining()),
            ("`wrap_network`", !self.network.is_empty()),
        ];
        for (option, is_set) in options {
            if is_set {
                return Err(format!("{option} has no effect: this program has a runtime of its own").into());
            }
        }
        Ok(())
    }

    pub(crate) fn has_store(&self) -> bool {
        self.open_store.is_some()
    }

    pub(crate) fn changes_control_plane(&self) -> bool {
        self.has_store() || !self.store.is_empty() || !self.cluster.is_empty()
    }

    pub(crate) fn check(&self, control_plane: &ControlPlaneConfig) -> Result<(), Failure> {
        if self.changes_control_plane() && control_plane.static_pods {
            return Err(
                "static pods would run without this program's own store and control plane changes".into()
            );
        }

        if self.has_runtime() && control_plane.static_pods {
            return Err(
                "--static-pods needs the embedded runtime or containerd: this program has a runtime of its own".into()
            );
        }

        if self.has_store() && control_plane.store != super::StoreChoice::Embedded {
            return Err("--store has no effect: this program has a store of its own".into());
        }
        Ok(())
    }
}

impl fmt::Debug for CustomBackends {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CustomBackends")
            .field("has_store", &self.has_store())
            .field("has_runtime", &self.has_runtime())
            .finish_non_exhaustive()
    }
}

/// A runtime from the caller's code, with its decorators applied.
#[derive(Clone)]
pub(crate) struct OpenedRuntime {
    pub(crate) runtime: Arc<dyn Runtime>,
    /// The name that a custom runtime reports, or `None` for the decorated fake runtime.
    pub(crate) name: Option<String>,
    pub(crate) is_simulated: bool,
}

/// The functions that customize a value, in the order in which they apply.
pub(crate) struct CustomizeFnChain<T>(Vec<BuilderCustomizer<T>>);

impl<T> CustomizeFnChain<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn apply(&self, value: T) -> T {
        self.0.iter().fold(value, |value, change| change(value))
    }
}

impl<T> Clone for CustomizeFnChain<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Default for CustomizeFnChain<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}
