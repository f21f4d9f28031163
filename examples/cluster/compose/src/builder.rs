//! What a cluster is made of.

mod startup;

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use kube_api::admission::{Admission, Webhook};
use kube_api::kinds::Kind;
use kube_api::node::NodeConnector;
use kube_api::{Clock, Level};
use kube_ctrl::ControllerManager;
use kube_ctrl::runner::{Informers, Reconcile};
use kube_sched::framework::Plugin;
use kube_store::Store;

use crate::clients::{ADMIN_ACCOUNT, Transport};
use crate::{Cluster, Dns, Failure, Node, Result, Supervisor};

pub use startup::Startup;

pub(crate) type Change<T> = Box<dyn FnOnce(T) -> T + Send>;
type ApiChange =
    Box<dyn FnOnce(kube_api::Builder) -> BoxFuture<'static, Result<kube_api::Builder, Failure>> + Send>;

/// Builds a [`Cluster`]. By default that is an API server over memory with all controllers, the scheduler and no node.
#[must_use]
#[derive(Default)]
pub struct Builder {
    store: Option<Arc<dyn Store>>,
    pub(crate) clock: Option<Clock>,
    pub(crate) seed: Option<u64>,
    api: kube_api::Config,
    api_server: Vec<ApiChange>,
    kinds: Vec<Kind>,
    connector: Option<Arc<dyn NodeConnector>>,
    controllers: kube_ctrl::Config,
    manager: Vec<Change<ControllerManager>>,
    no_controllers: bool,
    scheduler: kube_sched::Config,
    no_scheduler: bool,
    nodes: Vec<Node>,
    simulated: usize,
    /// For how many numbered nodes claims are provisioned.
    pub(crate) provisioned: usize,
    privileged: bool,
    supervisor: Option<Supervisor>,
    dns: Option<Dns>,
    #[cfg(feature = "ingress")]
    ingress: Option<crate::Ingress>,
    network_policies: bool,
    metrics_api: bool,
    pub(crate) transport: Option<Change<Transport>>,
}

/// The API server.
impl Builder {
    /// Where objects are kept. Default: in memory.
    pub fn store(self, store: Arc<dyn Store>) -> Self {
        Self { store: Some(store), ..self }
    }

    /// The wall clock of every component. Default: the system's.
    pub fn clock(self, clock: Clock) -> Self {
        Self { clock: Some(clock), ..self }
    }

    /// The seed of generated names, UIDs, jitter and the scheduler's ties. Default: names and UIDs are random.
    pub fn seed(self, seed: u64) -> Self {
        Self { seed: Some(seed), ..self }
    }

    /// The minor version of Kubernetes to serve, see [`kube_api::Builder::level`]. Default: the store's, or 1.35.
    pub fn level(self, level: Level) -> Self {
        self.api_server(move |api| api.level(level))
    }

    /// Changes the API server's settings.
    pub fn api_config(mut self, change: impl FnOnce(&mut kube_api::Config)) -> Self {
        change(&mut self.api);
        self
    }

    /// Changes whatever else the API server's own builder has: authentication, authorizers, audit, encryption.
    pub fn api_server(
        self,
        change: impl FnOnce(kube_api::Builder) -> kube_api::Builder + Send + 'static,
    ) -> Self {
        self.try_api_server(|api| std::future::ready(Ok(change(api))))
    }

    /// [`api_server`](Self::api_server) for a change that reads files or may fail. An error stops the start.
    pub fn try_api_server<F>(mut self, change: impl FnOnce(kube_api::Builder) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<kube_api::Builder, Failure>> + Send + 'static,
    {
        self.api_server.push(Box::new(|api| Box::pin(change(api))));
        self
    }

    /// Serves these kinds beside the built-in ones; [`Kind::from_crd`] makes them.
    pub fn kinds(mut self, kinds: impl IntoIterator<Item = Kind>) -> Self {
        self.kinds.extend(kinds);
        self
    }

    /// Adds an admission plugin, after the built-in ones.
    pub fn admission(self, plugin: Arc<dyn Admission>) -> Self {
        self.api_server(|api| api.admission(plugin))
    }

    /// Answers in this process for the admission and conversion webhooks at `host`: `NAME.NAMESPACE.svc`, or the host of a URL.
    pub fn webhook(self, host: impl Into<String>, webhook: impl Webhook) -> Self {
        self.api_config(|config| config.webhooks.insert(host, Arc::new(webhook)))
    }

    /// How the API server reaches kubelets outside of this process. Default: not at all.
    pub fn node_connector(self, connector: Arc<dyn NodeConnector>) -> Self {
        Self { connector: Some(connector), ..self }
    }

    /// Puts every component into `system:masters`, for an API server without the Node authorizer or without RBAC's default roles.
    pub fn privileged_components(self) -> Self {
        Self { privileged: true, ..self }
    }
}

/// Controllers, the scheduler and nodes.
impl Builder {
    /// Which built-in controllers run, as `--controllers` names them: `*` is all, `-name` leaves one out. Default: all.
    pub fn controllers(self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.controller_config(|config| config.controllers = names.into_iter().map(Into::into).collect())
    }

    /// Runs a controller of your own, as a cluster administrator, over the informers that all controllers share.
    pub fn controller<R: Reconcile>(
        self,
        make: impl FnOnce(&Arc<Informers>) -> R + Send + Sync + 'static,
    ) -> Self {
        self.controller_manager(|manager| manager.with_account(ADMIN_ACCOUNT, make))
    }

    /// Changes the controllers' settings.
    pub fn controller_config(mut self, change: impl FnOnce(&mut kube_ctrl::Config)) -> Self {
        change(&mut self.controllers);
        self
    }

    /// Changes whatever else the controller manager has: signers, eviction rates, metrics, a cloud provider.
    pub fn controller_manager(
        mut self,
        change: impl FnOnce(ControllerManager) -> ControllerManager + Send + 'static,
    ) -> Self {
        self.manager.push(Box::new(change));
        self
    }

    /// Leaves the controller manager out, with controllers of your own.
    pub fn without_controllers(self) -> Self {
        Self { no_controllers: true, ..self }
    }

    /// Adds a plugin to every profile of the scheduler; `weight` is that of its scores.
    pub fn scheduler_plugin(self, plugin: Arc<dyn Plugin>, weight: i64) -> Self {
        self.scheduler_config(|config| {
            config.profiles =
                config.profiles.drain(..).map(|profile| profile.with(plugin.clone(), weight)).collect();
        })
    }

    /// Changes the scheduler's settings.
    pub fn scheduler_config(mut self, change: impl FnOnce(&mut kube_sched::Config)) -> Self {
        change(&mut self.scheduler);
        self
    }

    /// Leaves the scheduler out.
    pub fn without_scheduler(self) -> Self {
        Self { no_scheduler: true, ..self }
    }

    /// Adds a node.
    pub fn node(mut self, node: Node) -> Self {
        self.nodes.push(node);
        self
    }

    /// Adds `node-1` to `node-COUNT`, whose containers are simulated, and a default StorageClass whose claims bind there.
    pub fn simulated_nodes(self, count: usize) -> Self {
        Self { simulated: count, provisioned: count, ..self }
    }
}

/// Add-ons. None runs by default.
impl Builder {
    /// Runs cluster DNS, and points the pods of every node at it.
    pub fn dns(self, dns: Dns) -> Self {
        Self { dns: Some(dns), ..self }
    }

    /// Serves Ingresses and Gateways. Their statuses get the addresses of the first [node](Self::node).
    #[cfg(feature = "ingress")]
    pub fn ingress(self, ingress: crate::Ingress) -> Self {
        Self { ingress: Some(ingress), ..self }
    }

    /// Enforces NetworkPolicies on every node that has a [dataplane](Node::dataplane). To hold new pods back until their policies are
    /// in force, use [`NetworkPolicies::guard`](crate::NetworkPolicies::guard) and [`Node::network_policies`].
    pub fn network_policies(self) -> Self {
        Self { network_policies: true, ..self }
    }

    /// Serves `metrics.k8s.io` from the kubelets' metrics, for `kubectl top` and autoscalers.
    pub fn metrics_api(self) -> Self {
        Self { metrics_api: true, ..self }
    }
}

impl Builder {
    /// Runs the components under a supervisor that has other tasks too. The cluster then stops with that, and not when it is dropped.
    pub fn supervisor(self, supervisor: Supervisor) -> Self {
        Self { supervisor: Some(supervisor), ..self }
    }

    /// Starts every component, and returns when all are ready. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`Error::Component`](crate::Error::Component) names the one that did not start; the others are stopped.
    pub fn start(self) -> BoxFuture<'static, Result<Cluster>> {
        // An async function is compiled wherever it is polled; boxed, it is compiled here.
        Box::pin(async move { self.start_api_server().await?.finish().await })
    }

    /// Starts only the API server, for a caller that acts between the components' starts.
    ///
    /// # Errors
    /// If the API server does not start.
    pub fn start_api_server(self) -> BoxFuture<'static, Result<Startup>> {
        Box::pin(Startup::new(self))
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("nodes", &self.nodes).finish_non_exhaustive()
    }
}
