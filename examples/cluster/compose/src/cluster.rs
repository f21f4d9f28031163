//! The handle to a running in-process cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use kube::Client;
use kube_api::{ApiServer, Clock, User};
use kube_ctrl::ControllerManager;
use kube_sched::Scheduler;
use kube_store::Store;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::clients::InProcessTransport;
use crate::component_status::ComponentStatuses;
use crate::defaults::ClusterDefaults;
use crate::kubelets::{self, KubeletConnector, RemoteKubeletConnector};
use crate::node::registration;
use crate::{ComponentAssembler, Error, Node, Result, RunningNode, clients, rbac};

/// An in-process Kubernetes cluster. Cheap to clone. The cluster stops when the last clone is dropped,
/// and its clients then get 503.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) api: ApiServer,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) assembly: ComponentAssembler,
    pub(crate) transport: InProcessTransport,
    pub(crate) kubelets: Arc<KubeletConnector<RemoteKubeletConnector>>,
    pub(crate) roles: ComponentStatuses,
    pub(crate) seed: Option<u64>,
    pub(crate) defaults: Arc<ClusterDefaults>,
    pub(crate) addon_roles: Arc<OnceCell<()>>,
    pub(crate) metrics_api: Arc<OnceCell<()>>,
    /// The stop token of each node that has been started, by name.
    pub(crate) running_nodes: Arc<Mutex<BTreeMap<String, CancellationToken>>>,
    /// Stops the cluster when the last clone is dropped. `None` if the caller provided the supervisor.
    pub(crate) _stop: Option<Arc<StopOnDrop>>,
}

/// The guards that stop a cluster which owns its supervisor.
pub(crate) struct StopOnDrop {
    /// Ends the clients' watches, and refuses their further requests.
    pub(crate) _clients: DropGuard,
    /// Shuts the components down.
    pub(crate) _components: DropGuard,
}

impl Cluster {
    /// Returns the `ComponentAssembler` for starting additional components in this cluster.
    pub fn assembly(&self) -> &ComponentAssembler {
        &self.assembly
    }

    /// Returns the API server, which is a `tower::Service`.
    pub fn api(&self) -> &ApiServer {
        &self.api
    }

    /// Returns the cluster's storage backend.
    pub fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    /// Returns the wall clock that all components use.
    pub fn clock(&self) -> Clock {
        self.assembly.clock
    }

    /// Returns a client with cluster-admin permissions, which no request limit applies to.
    pub fn admin(&self) -> Client {
        clients::in_process(self.transport.clone(), User::admin(), "kube-cluster")
    }

    /// Returns a client that authenticates as `user` and is subject to RBAC and to the request limits.
    pub fn client_as(&self, user: User) -> Client {
        clients::for_user(self.transport.clone(), user, "kube-cluster")
    }

    /// Returns a client that authenticates as a ServiceAccount. The ServiceAccount does not have to exist.
    pub fn service_account_client(&self, namespace: &str, name: &str) -> Client {
        self.client_as(clients::service_account(namespace, name))
    }

    /// Waits until a component fails or [`Cluster::stop`] is called, and then until all components have exited.
    ///
    /// # Errors
    /// Returns the error of the first component that failed. Only the first caller receives it.
    pub async fn wait(&self) -> Result<()> {
        self.assembly.supervisor.wait().await
    }

    /// Stops all components and waits for them to exit. Containers keep running, as they do when a kubelet exits.
    ///
    /// # Errors
    /// Returns the error of a component that has failed.
    pub async fn stop(&self) -> Result<()> {
        self.assembly.supervisor.stop().await
    }
}

/// Methods that add components to a running cluster. Each returns once its component is ready.
impl Cluster {
    /// Starts a controller manager in a cluster that was built [without](crate::Builder::without_controllers) one.
    /// `change` customizes the manager before it runs.
    ///
    /// # Errors
    /// Returns an error if the controller manager's configuration is invalid.
    pub async fn start_controllers(
        &self,
        config: kube_ctrl::Config,
        change: impl FnOnce(ControllerManager) -> ControllerManager,
    ) -> Result<()> {
        const NAME: &str = "kube-controller-manager";
        let config = kube_ctrl::Config {
            clock: self.assembly.clock,
            seed: self.seed.unwrap_or(config.seed),
            ..config
        };

        let manager = ControllerManager::new(self.assembly.clients.system(NAME), config);
        let clients = self.assembly.clients.clone();
        let manager = change(manager.acting_as(move |account| clients.controller(account)));
        let ready = manager.ready();
        self.roles.controllers.mark_started(ready.clone());
        let supervisor = &self.assembly.supervisor;
        supervisor.spawn_background(NAME, manager.run(supervisor.shutdown()).err_into());
        self.wait_until_ready(NAME, ready).await
    }

    /// Starts a scheduler, and returns a receiver that reports its readiness.
    ///
    /// # Errors
    /// Returns an error if the scheduler's configuration is invalid.
    pub async fn start_scheduler(&self, config: kube_sched::Config) -> Result<watch::Receiver<bool>> {
        let ready = self.spawn_scheduler(config)?;
        self.wait_until_ready("kube-scheduler", ready.clone()).await?;
        Ok(ready)
    }

    pub(crate) fn spawn_scheduler(&self, config: kube_sched::Config) -> Result<watch::Receiver<bool>> {
        const NAME: &str = "kube-scheduler";
        let config = kube_sched::Config {
            clock: self.assembly.clock,
            seed: self.seed.unwrap_or(config.seed),
            ..config
        };
        let scheduler =
            Scheduler::new(self.assembly.clients.system(NAME), config).map_err(Error::for_component(NAME))?;
        let ready = scheduler.ready();
        self.roles.scheduler.mark_started(ready.clone());
        let supervisor = &self.assembly.supervisor;
        supervisor.spawn_background(NAME, scheduler.run(supervisor.shutdown()).map(Ok));
        Ok(ready)
    }

    /// Starts a node. Cancelling the returned token stops the node's kubelet and network components, but
    /// keeps the Node object.
    ///
    /// # Errors
    /// Returns an error if the node's configuration is invalid, if the API server rejects its Node, or if a
    /// node of that name is running.
    pub fn add_node(&self, node: Node) -> BoxFuture<'_, Result<CancellationToken>> {
        Box::pin(self.start_node(node))
    }

    async fn start_node(&self, mut node: Node) -> Result<CancellationToken> {
        node.config.seed ^= self.seed.unwrap_or_default();
        self.defaults.configure_node(&mut node);
        if self.serves("networking.k8s.io", "networkpolicies") {
            self.defaults.configure_policies(&mut node).await;
        }
        if node.policies.needs_roles() || node.dns.is_some() {
            self.grant_addon_roles().await;
        }

        // The kubelet would retry a rejected registration forever, so the caller gets the error here.
        let name = node.config.node_name.clone();
        registration::check(&self.assembly.clients.kubelet(&name), &node.config).await?;
        let node = self.start_unique_node(node)?;
        self.kubelets.add(&name, node.server).await;

        for (component, ready) in node.network {
            self.wait_until_ready(component, ready).await?;
        }
        self.wait_until_ready("kubelet", node.ready).await?;
        Ok(node.stop)
    }

    fn start_unique_node(&self, node: Node) -> Result<RunningNode> {
        let name = node.config.node_name.clone();

        // The lock is held until the node is recorded, so that two nodes of one name cannot both start.
        let mut running = self.running_nodes.lock();
        running.retain(|_, stop| !stop.is_cancelled());
        if running.contains_key(&name) {
            return Err(Error::Invalid(format!(
                "duplicate node name {name:?}: a node of that name is running"
            )));
        }
        let node = self.assembly.start_node(node)?;
        running.insert(name, node.stop.clone());
        Ok(node)
    }

    /// Starts serving `metrics.k8s.io`, unless that has been done.
    pub(crate) async fn start_metrics_api(&self) {
        let start = async {
            let grant = |admin: Client| async move { rbac::grant_metrics(&admin).await };
            self.assembly.reconcile("the roles of the metrics API", grant).await;
            let supervisor = self.assembly.supervisor();
            let scraper = kubelets::serve_metrics(&self.api, supervisor.shutdown()).await;
            supervisor.spawn_until_shutdown("metrics", scraper);
        };
        self.metrics_api.get_or_init(|| start).await;
    }

    pub(crate) fn serves(&self, group: &str, plural: &str) -> bool {
        self.api.kinds().find_any_version(group, plural).is_some()
    }

    pub(crate) async fn grant_addon_roles(&self) {
        self.addon_roles.get_or_init(|| self.assembly.grant_addon_roles()).await;
    }

    pub(crate) async fn wait_until_ready(
        &self,
        component: &'static str,
        mut ready: watch::Receiver<bool>,
    ) -> Result<()> {
        let shutdown = self.assembly.supervisor.shutdown();
        let became_ready = async { ready.wait_for(|ready| *ready).await.is_ok() };
        if shutdown.run_until_cancelled(became_ready).await == Some(true) {
            return Ok(());
        }

        // If a component has failed, stopping returns its error, which says more than the one below.
        self.stop().await?;
        Err(Error::for_component(component)("stopped before it was ready"))
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("seed", &self.seed).finish_non_exhaustive()
    }
}
