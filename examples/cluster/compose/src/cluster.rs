//! A running cluster.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use kube::Client;
use kube_api::{ApiServer, Clock, User};
use kube_ctrl::ControllerManager;
use kube_sched::Scheduler;
use kube_store::Store;
use tokio::sync::{OnceCell, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::clients::Transport;
use crate::kubelets::{Agents, Elsewhere};
use crate::working::Roles;
use crate::{Assembly, Builder, Error, NetworkPolicies, Node, Result, clients};

/// A cluster in this process. Cheap to clone; it stops when the last clone is dropped.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) api: ApiServer,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) assembly: Assembly,
    pub(crate) transport: Transport,
    pub(crate) kubelets: Arc<Agents<Elsewhere>>,
    pub(crate) roles: Roles,
    pub(crate) seed: Option<u64>,
    pub(crate) node_defaults: NodeDefaults,
    pub(crate) addon_roles: Arc<OnceCell<()>>,
    /// `None` with a supervisor of the caller's.
    pub(crate) _stop: Option<Arc<DropGuard>>,
}

/// What the builder has decided for every node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NodeDefaults {
    pub(crate) cluster_dns: Option<IpAddr>,
    pub(crate) network_policies: bool,
}

impl Cluster {
    /// The builder of a cluster.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Starts further components in this cluster.
    pub fn assembly(&self) -> &Assembly {
        &self.assembly
    }

    /// The API server, a `tower::Service`.
    pub fn api(&self) -> &ApiServer {
        &self.api
    }

    /// The store.
    pub fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    /// The wall clock of every component.
    pub fn clock(&self) -> Clock {
        self.assembly.clock
    }

    /// A client of a cluster administrator.
    pub fn admin(&self) -> Client {
        self.client_as(User::admin())
    }

    /// A client of this user, with the permissions that RBAC gives it.
    pub fn client_as(&self, user: User) -> Client {
        clients::in_process(self.transport.clone(), user, "kube-cluster")
    }

    /// A client of a ServiceAccount, which need not exist.
    pub fn service_account_client(&self, namespace: &str, name: &str) -> Client {
        self.client_as(clients::service_account(namespace, name))
    }

    /// Waits until a component fails or somebody calls [`Cluster::stop`], and then until all components have ended.
    ///
    /// # Errors
    /// That of the first component that failed, for the first caller.
    pub async fn wait(&self) -> Result<()> {
        self.assembly.supervisor.wait().await
    }

    /// Stops every component and waits for it. Containers keep running, as they do when a kubelet ends.
    ///
    /// # Errors
    /// That of a component that has failed.
    pub async fn stop(&self) -> Result<()> {
        self.assembly.supervisor.stop().await
    }
}

/// Components that start later. Each method returns when its component is ready.
impl Cluster {
    /// Starts a controller manager, in a cluster that was built [without](Builder::without_controllers) one. `change` gets it before it runs.
    ///
    /// # Errors
    /// If the settings are wrong.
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
        let (manager, clients) = (
            ControllerManager::new(self.assembly.clients.system(NAME), config),
            self.assembly.clients.clone(),
        );
        let manager = change(manager.acting_as(move |account| clients.controller(account)));
        let ready = manager.ready();
        self.roles.controllers.begin(ready.clone());
        self.assembly.supervisor.spawn(NAME, manager.run(self.assembly.supervisor.shutdown()));
        self.until_ready(NAME, ready).await
    }

    /// Starts a scheduler; the receiver says whether it is ready.
    ///
    /// # Errors
    /// If the settings are wrong.
    pub async fn start_scheduler(&self, config: kube_sched::Config) -> Result<watch::Receiver<bool>> {
        const NAME: &str = "kube-scheduler";
        let config = kube_sched::Config {
            clock: self.assembly.clock,
            seed: self.seed.unwrap_or(config.seed),
            ..config
        };
        let scheduler =
            Scheduler::new(self.assembly.clients.system(NAME), config).map_err(Error::of(NAME))?;
        let ready = scheduler.ready();
        self.roles.scheduler.begin(ready.clone());
        self.assembly.supervisor.spawn_infallible(NAME, scheduler.run(self.assembly.supervisor.shutdown()));
        self.until_ready(NAME, ready.clone()).await.map(|()| ready)
    }

    /// Starts a node. Cancelling the token stops its kubelet and its network components, and leaves its Node object.
    ///
    /// # Errors
    /// If its settings are wrong.
    pub fn add_node(&self, node: Node) -> BoxFuture<'_, Result<CancellationToken>> {
        Box::pin(self.start_node(node))
    }

    async fn start_node(&self, mut node: Node) -> Result<CancellationToken> {
        node.config.seed ^= self.seed.unwrap_or_default();
        if node.config.cluster_dns.is_empty() {
            node.config.cluster_dns.extend(self.node_defaults.cluster_dns);
        }
        if self.node_defaults.network_policies && node.policies.is_none() {
            node.policies = node.proxy.as_ref().map(|(dataplane, _)| NetworkPolicies::new(dataplane.clone()));
        }
        if node.policies.is_some() || node.dns.is_some() {
            self.grant_addon_roles().await;
        }
        let name = node.config.node_name.clone();
        let node = self.assembly.start_node(node)?;
        self.kubelets.add(&name, node.server).await;
        for (component, ready) in node.network.into_iter().chain([("kubelet", node.ready)]) {
            self.until_ready(component, ready).await?;
        }
        Ok(node.stop)
    }

    pub(crate) async fn grant_addon_roles(&self) {
        self.addon_roles.get_or_init(|| self.assembly.grant_addon_roles()).await;
    }

    pub(crate) async fn until_ready(
        &self,
        component: &'static str,
        mut ready: watch::Receiver<bool>,
    ) -> Result<()> {
        let ready = async { ready.wait_for(|ready| *ready).await.is_ok() };
        if self.assembly.supervisor.shutdown().run_until_cancelled(ready).await == Some(true) {
            return Ok(());
        }
        self.stop().await?;
        Err(Error::of(component)("stopped before it was ready"))
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("seed", &self.seed).finish_non_exhaustive()
    }
}
