//! The builder that configures a cluster's components.

pub(crate) mod credentials;
mod election;
mod startup;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kube_api::admission::{Admission, InProcessWebhook};
use kube_api::kinds::Kind;
use kube_api::node::NodeConnector;
use kube_api::{Clock, Level};
use kube_ctrl::ControllerManager;
use kube_ctrl::runner::{Informers, Reconcile};
use kube_sched::framework::Plugin;
use kube_store::Store;

use crate::assembly::CustomizeFn;
use crate::clients::{ADMIN_ACCOUNT, InProcessTransport};
use crate::{Cluster, ClusterDnsServer, Failure, Node, Result, TaskSupervisor};

pub use startup::StartingCluster;

type ApiServerCustomizer =
    Box<dyn FnOnce(kube_api::Builder) -> BoxFuture<'static, Result<kube_api::Builder, Failure>> + Send>;

/// Builds a [`Cluster`]. The default is an API server with an in-memory store, all controllers, the scheduler
/// and no nodes.
///
/// ServiceAccount tokens need a [signing key](kube_api::Config::service_account_key), and CSRs need a
/// [signer](Self::controller_manager). If the builder has a [node](Self::node) that is not simulated and no key, it gets a
/// random one, and a placeholder [root CA](kube_ctrl::Config::root_ca) where none exists, so that pods can mount their
/// token. Set both if tokens must outlive the process, if pods call the API, or if all such nodes are added after the
/// start.
///
/// ```
/// # use kube_cluster_compose as kube_cluster;
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), kube_cluster::Failure> {
/// use std::sync::Arc;
///
/// use kube_cluster::Cluster;
/// use kube_store::{MemoryStore, StoreExt};
///
/// let store = Arc::new(MemoryStore::new());
/// let cluster = Cluster::builder().store(store.clone()).simulated_nodes(1).start().await?;
/// assert!(store.get("/registry/core/nodes/node-1").await?.is_some());
/// cluster.stop().await?;
/// # Ok(())
/// # }
/// ```
#[must_use]
#[derive(Default)]
pub struct Builder {
    pub(crate) store: Option<Arc<dyn Store>>,
    compaction_interval: Option<Duration>,
    pub(crate) clock: Option<Clock>,
    pub(crate) seed: Option<u64>,
    api: kube_api::Config,
    api_server: Vec<ApiServerCustomizer>,
    webhooks: Vec<(String, Arc<dyn InProcessWebhook>)>,
    kinds: Vec<Kind>,
    connector: Option<Arc<dyn NodeConnector>>,
    controllers: kube_ctrl::Config,
    manager: Vec<CustomizeFn<ControllerManager>>,
    /// Whether the controller manager is disabled, or has been started.
    no_controllers: bool,
    scheduler: kube_sched::Config,
    /// Whether the scheduler is disabled, or has been started.
    no_scheduler: bool,
    candidate: Option<election::Candidate>,
    nodes: Vec<Node>,
    simulated_node_count: usize,
    /// The simulated nodes on which PVCs are dynamically provisioned.
    pub(crate) provisioned_nodes: Vec<String>,
    privileged: bool,
    supervisor: Option<TaskSupervisor>,
    dns: Option<ClusterDnsServer>,
    #[cfg(feature = "ingress")]
    ingress: Option<crate::IngressController>,
    network_policies: bool,
    metrics_api: bool,
    pub(crate) transport: Option<CustomizeFn<InProcessTransport>>,
}

impl Cluster {
    /// Returns a cluster builder with the default configuration.
    pub fn builder() -> Builder {
        Builder::default()
    }
}

/// API server options.
impl Builder {
    /// Sets the storage backend, which the cluster [compacts](Self::compaction_interval). Default: in memory.
    /// Open an `EmbeddedStore` with `kube_cluster::store_config`, which reserves room for the control plane.
    pub fn store(self, store: Arc<dyn Store>) -> Self {
        Self { store: Some(store), ..self }
    }

    /// Sets how often the history of the [store](Self::store) is compacted, and how much of it is kept. Zero
    /// leaves compaction to the store. Default: 5 min.
    pub fn compaction_interval(self, interval: Duration) -> Self {
        Self { compaction_interval: Some(interval), ..self }
    }

    /// Sets the wall clock of all components. Default: the system clock.
    pub fn clock(self, clock: Clock) -> Self {
        Self { clock: Some(clock), ..self }
    }

    /// Sets the random seed for generated names, UIDs, jitter and scheduler tie-breaking. Default: names and
    /// UIDs are random.
    pub fn seed(self, seed: u64) -> Self {
        Self { seed: Some(seed), ..self }
    }

    /// Sets the Kubernetes minor version to serve; see [`kube_api::Builder::level`]. Default: the version
    /// of the cluster in the store, or the newest for a new one.
    pub fn level(self, level: Level) -> Self {
        self.api_server(move |api| api.level(level))
    }

    /// Modifies the API server's configuration.
    pub fn api_config(mut self, change: impl FnOnce(&mut kube_api::Config)) -> Self {
        change(&mut self.api);
        self
    }

    /// Customizes the API server's own builder, for example its authentication, authorizers, audit or encryption.
    /// The [clock](Self::clock), [seed](Self::seed) and [webhooks](Self::webhook) stay in effect if `change`
    /// replaces the configuration.
    pub fn api_server(
        self,
        change: impl FnOnce(kube_api::Builder) -> kube_api::Builder + Send + 'static,
    ) -> Self {
        self.try_api_server(|api| std::future::ready(Ok(change(api))))
    }

    /// Like [`api_server`](Self::api_server), but async and fallible, for example to read files. An error
    /// aborts startup.
    pub fn try_api_server<F>(mut self, change: impl FnOnce(kube_api::Builder) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<kube_api::Builder, Failure>> + Send + 'static,
    {
        self.api_server.push(Box::new(|api| Box::pin(change(api))));
        self
    }

    /// Serves `kinds` in addition to the built-in kinds. [`Kind::from_crd`] creates a kind from a CRD.
    ///
    /// ```
    /// # use kube_cluster_compose as kube_cluster;
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), kube_cluster::Failure> {
    /// use kube_api::kinds::Kind;
    /// use kube_cluster::Cluster;
    ///
    /// let schema = serde_json::json!({"openAPIV3Schema": {"type": "object"}});
    /// let crd = serde_json::json!({"metadata": {"name": "teams.example.com"}, "spec": {
    ///     "group": "example.com", "scope": "Cluster", "names": {"kind": "Team", "plural": "teams"},
    ///     "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    /// }});
    /// let cluster = Cluster::builder().kinds(Kind::from_crd(&crd)?).start().await?;
    ///
    /// let served = cluster.admin().list_api_group_resources("example.com/v1").await?;
    /// assert_eq!(served.resources[0].kind, "Team");
    /// # Ok(())
    /// # }
    /// ```
    pub fn kinds(mut self, kinds: impl IntoIterator<Item = Kind>) -> Self {
        self.kinds.extend(kinds);
        self
    }

    /// Adds an admission plugin that runs after the built-in plugins.
    ///
    /// ```
    /// # use kube_cluster_compose as kube_cluster;
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), kube_cluster::Failure> {
    /// # use std::sync::Arc;
    /// # use kube_cluster::testing::TestCluster;
    /// use kube_api::admission::{Admission, Lookup, Operation, Review};
    /// use kube_api::{Result, async_trait};
    /// use serde_json::Value;
    ///
    /// #[derive(Debug)]
    /// struct DefaultTier;
    ///
    /// #[async_trait]
    /// impl Admission for DefaultTier {
    ///     fn handles(&self, review: &Review<'_>) -> bool {
    ///         review.is(Operation::Create, "", "namespaces")
    ///     }
    ///
    ///     async fn admit(&self, _: &Review<'_>, new: &mut Value, _: Option<&Value>, _: &dyn Lookup) -> Result<()> {
    ///         new["metadata"]["labels"]["tier"] = "free".into();
    ///         Ok(())
    ///     }
    /// }
    ///
    /// let cluster = TestCluster::builder().with(|builder| builder.admission(Arc::new(DefaultTier))).start().await?;
    /// cluster.apply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}").await?;
    ///
    /// let namespace = cluster.object("v1", "Namespace", "shop").get().await?;
    /// assert_eq!(namespace["metadata"]["labels"]["tier"], "free");
    /// # Ok(())
    /// # }
    /// ```
    pub fn admission(self, plugin: Arc<dyn Admission>) -> Self {
        self.api_server(|api| api.admission(plugin))
    }

    /// Registers an in-process handler for the admission and conversion webhooks at `host`, which is
    /// `NAME.NAMESPACE.svc` or the host of a URL.
    pub fn webhook(mut self, host: impl Into<String>, webhook: impl InProcessWebhook) -> Self {
        self.webhooks.push((host.into(), Arc::new(webhook)));
        self
    }

    /// Sets the connector through which the API server reaches kubelets in other processes. Default: they are
    /// unreachable.
    pub fn node_connector(self, connector: Arc<dyn NodeConnector>) -> Self {
        Self { connector: Some(connector), ..self }
    }

    /// Adds every component to `system:masters`, for an API server without the Node authorizer or the default
    /// RBAC roles.
    pub fn privileged_components(self) -> Self {
        Self { privileged: true, ..self }
    }
}

/// Controller, scheduler and node options.
impl Builder {
    /// Selects the built-in controllers, in the syntax of `--controllers`: `*` enables all, and `-name`
    /// disables one. Default: all.
    pub fn controllers(self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.controller_config(|config| config.controllers = names.into_iter().map(Into::into).collect())
    }

    /// Adds a custom controller, which runs with cluster-admin permissions and uses the shared informers. It needs no
    /// role, not even for its Events. In a `TestCluster`, a wait that times out shows its errors and refused requests.
    ///
    /// ```
    /// # use kube_cluster_compose as kube_cluster;
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), kube_cluster::Failure> {
    /// # use kube_cluster::testing::TestCluster;
    /// use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
    /// use kube_ctrl::runner::{Action, Informer, Key, Plan, Reconcile, Wiring};
    ///
    /// /// Gives each namespace the ServiceAccount `deployer`.
    /// struct Deployers(Informer<Namespace>);
    ///
    /// impl Reconcile for Deployers {
    ///     type View = std::sync::Arc<Namespace>;
    ///
    ///     fn name(&self) -> &'static str {
    ///         "deployer-controller"
    ///     }
    ///
    ///     fn wire(&self, wiring: &Wiring) {
    ///         wiring.primary::<Namespace>();
    ///     }
    ///
    ///     async fn observe(&self, key: &Key) -> kube_ctrl::Result<Option<Self::View>> {
    ///         Ok(self.0.get(key).filter(|namespace| namespace.metadata.deletion_timestamp.is_none()))
    ///     }
    ///
    ///     fn plan(&self, namespace: &Self::View, _now: jiff::Timestamp) -> Plan {
    ///         let mut account = ServiceAccount::default();
    ///         account.metadata.name = Some("deployer".into());
    ///         account.metadata.namespace = namespace.metadata.name.clone();
    ///         Plan::of(vec![Action::Ensure(account.into())])
    ///     }
    /// }
    ///
    /// let cluster = TestCluster::builder()
    ///     .with(|builder| builder.controller(|informers| Deployers(informers.get())))
    ///     .start()
    ///     .await?;
    /// cluster.wait_for("default/deployer", |_: &ServiceAccount| true).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn controller<R: Reconcile>(
        self,
        make: impl FnOnce(&Arc<Informers>) -> R + Send + Sync + 'static,
    ) -> Self {
        self.controller_manager(|manager| manager.with_account(ADMIN_ACCOUNT, make))
    }

    /// Modifies the controller manager's configuration.
    pub fn controller_config(mut self, change: impl FnOnce(&mut kube_ctrl::Config)) -> Self {
        change(&mut self.controllers);
        self
    }

    /// Customizes the controller manager itself, for example its signers, eviction rates, metrics or cloud
    /// provider.
    pub fn controller_manager(
        mut self,
        change: impl FnOnce(ControllerManager) -> ControllerManager + Send + 'static,
    ) -> Self {
        self.manager.push(Box::new(change));
        self
    }

    /// Disables the controller manager, including any custom controllers.
    pub fn without_controllers(self) -> Self {
        Self { no_controllers: true, ..self }
    }

    /// Adds a plugin to every scheduler profile, with `weight` as its score weight.
    ///
    /// ```
    /// # use kube_cluster_compose as kube_cluster;
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), kube_cluster::Failure> {
    /// # use std::sync::Arc;
    /// # use kube_cluster::testing::TestCluster;
    /// use kube_sched::framework::{Cycle, Filter, NodeFilter, Plugin, Status};
    /// use kube_sched::snapshot::NodeView;
    ///
    /// #[derive(Debug)]
    /// struct Licensed;
    ///
    /// impl Plugin for Licensed {
    ///     fn name(&self) -> &'static str {
    ///         "Licensed"
    ///     }
    ///
    ///     kube_sched::takes_part!(Filter);
    /// }
    ///
    /// impl Filter for Licensed {
    ///     fn compile<'a>(&'a self, _: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
    ///         Some(Box::new(Self))
    ///     }
    /// }
    ///
    /// impl NodeFilter for Licensed {
    ///     fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
    ///         if node.name() == "node-3" { Ok(()) } else { Err(Status::unresolvable("node(s) had no licence")) }
    ///     }
    /// }
    ///
    /// let builder = TestCluster::builder().with(|builder| builder.scheduler_plugin(Arc::new(Licensed), 1));
    /// let cluster = builder.nodes(3).start().await?;
    /// cluster.apply("{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: c, image: web}]}}").await?;
    ///
    /// let pod = cluster.object("v1", "Pod", "web").wait_ready().await?;
    /// assert_eq!(pod["spec"]["nodeName"], "node-3");
    /// # Ok(())
    /// # }
    /// ```
    pub fn scheduler_plugin(self, plugin: Arc<dyn Plugin>, weight: i64) -> Self {
        self.scheduler_config(|config| {
            config.profiles =
                config.profiles.drain(..).map(|profile| profile.with(plugin.clone(), weight)).collect();
        })
    }

    /// Modifies the scheduler's configuration.
    pub fn scheduler_config(mut self, change: impl FnOnce(&mut kube_sched::Config)) -> Self {
        change(&mut self.scheduler);
        self
    }

    /// Disables the scheduler.
    pub fn without_scheduler(self) -> Self {
        Self { no_scheduler: true, ..self }
    }

    /// Adds a node to the cluster.
    pub fn node(mut self, node: Node) -> Self {
        self.nodes.push(node);
        self
    }

    /// Adds the nodes `node-1` to `node-COUNT` with simulated containers, and a default StorageClass that
    /// provisions volumes on them.
    pub fn simulated_nodes(self, count: usize) -> Self {
        let provisioned_nodes = (1..=count).map(crate::node::numbered_name).collect();
        Self { simulated_node_count: count, provisioned_nodes, ..self }
    }
}

/// Add-on options.
impl Builder {
    /// Runs cluster DNS, and makes it the nameserver of the pods on every node. The nodes and the ingress
    /// controller take its domain, unless they have their own. Default: none.
    pub fn dns(self, dns: ClusterDnsServer) -> Self {
        Self { dns: Some(dns), ..self }
    }

    /// Runs the ingress controller for Ingresses and Gateways. Their statuses report the addresses of the
    /// first [node](Self::node). The pod and Service CIDRs are added to its `cluster_networks`. Default: none.
    ///
    /// Requires the `ingress` feature.
    #[cfg(feature = "ingress")]
    pub fn ingress(self, ingress: crate::IngressController) -> Self {
        Self { ingress: Some(ingress), ..self }
    }

    /// Also applies NetworkPolicies to the [dataplanes](Node::dataplane) of simulated nodes, for example to test
    /// one. Nodes with real containers [enforce them](Node#networkpolicies) in any case.
    pub fn network_policies(self) -> Self {
        Self { network_policies: true, ..self }
    }

    /// Serves `metrics.k8s.io` from the kubelets' metrics, for `kubectl top` and autoscalers. Default: not served.
    pub fn metrics_api(self) -> Self {
        Self { metrics_api: true, ..self }
    }
}

impl Builder {
    /// Runs the components under an existing supervisor. The cluster then stops with that supervisor instead
    /// of on drop.
    pub fn supervisor(self, supervisor: TaskSupervisor) -> Self {
        Self { supervisor: Some(supervisor), ..self }
    }

    /// Runs the controller manager and the scheduler only while `identity` holds their Leases. Each term takes
    /// their settings from a new builder that `configure` returns, and the start does not wait for them.
    #[doc(hidden)]
    pub fn leader_election(
        self,
        identity: String,
        configure: impl Fn() -> BoxFuture<'static, Result<Self, Failure>> + Send + Sync + 'static,
    ) -> Self {
        Self { candidate: Some(election::Candidate { identity, configure: Arc::new(configure) }), ..self }
    }

    /// Starts all components and waits until they are ready. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Returns [`Error::Component`](crate::Error::Component) for a component that failed to start. The other
    /// components are stopped.
    pub fn start(self) -> BoxFuture<'static, Result<Cluster>> {
        // An unboxed future would be compiled in every crate that polls it. Boxing compiles it once, in this crate.
        Box::pin(async move { self.start_api_server().await?.finish().await })
    }

    /// Starts only the API server, so that the caller can act between the starts of the remaining components.
    ///
    /// # Errors
    /// Returns an error if the API server fails to start.
    pub fn start_api_server(self) -> BoxFuture<'static, Result<StartingCluster>> {
        Box::pin(StartingCluster::new(self))
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("nodes", &self.nodes).finish_non_exhaustive()
    }
}
