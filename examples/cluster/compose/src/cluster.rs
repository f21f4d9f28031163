//! A running cluster.

use std::fmt;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use kube::Client;
use kube_api::{ApiServer, Clock, User};
use kube_ctrl::ControllerManager;
use kube_netproxy::Proxy;
use kube_node::Agent;
use kube_node::server::Allowed;
use kube_sched::Scheduler;
use kube_store::Store;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::clients::Clients;
use crate::kubelets::{Agents, Elsewhere};
use crate::working::Roles;
use crate::{Builder, Error, Node, Result, clients};

/// A cluster in this process. Cheap to clone; it stops when the last clone is dropped.
#[derive(Clone)]
pub struct Cluster {
    api: ApiServer,
    store: Arc<dyn Store>,
    pub(crate) clients: Clients,
    kubelets: Arc<Agents<Elsewhere>>,
    roles: Roles,
    clock: Clock,
    seed: Option<u64>,
    tasks: TaskTracker,
    /// The first error of a component.
    failure: Arc<Mutex<Option<Error>>>,
    pub(crate) shutdown: CancellationToken,
    _stop: Arc<DropGuard>,
}

impl Cluster {
    /// The builder of a cluster.
    pub fn builder() -> Builder {
        Builder::default()
    }

    pub(crate) fn new(
        api: ApiServer,
        store: Arc<dyn Store>,
        clients: Clients,
        (kubelets, roles): (Arc<Agents<Elsewhere>>, Roles),
        (clock, seed): (Clock, Option<u64>),
    ) -> Self {
        let (tasks, failure, shutdown) = (TaskTracker::new(), Arc::default(), CancellationToken::new());
        let _stop = Arc::new(shutdown.clone().drop_guard());
        Self { api, store, clients, kubelets, roles, clock, seed, tasks, failure, shutdown, _stop }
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
        self.clock
    }

    /// A client of a cluster administrator.
    pub fn admin(&self) -> Client {
        self.client_as(User::admin())
    }

    /// A client of this user, with the permissions that RBAC gives it.
    pub fn client_as(&self, user: User) -> Client {
        self.clients.client(user, "kube-cluster")
    }

    #[doc(hidden)]
    pub fn client_of(&self, user: User, program: &str) -> Client {
        self.clients.client(user, program)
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
        self.shutdown.cancelled().await;
        self.tasks.close();
        self.tasks.wait().await;
        self.failure.lock().take().map_or(Ok(()), Err)
    }

    /// Stops every component and waits for it. Containers keep running, as they do when a kubelet ends.
    ///
    /// # Errors
    /// That of a component that has failed.
    pub async fn stop(&self) -> Result<()> {
        self.shutdown.cancel();
        self.wait().await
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
        let config =
            kube_ctrl::Config { clock: self.clock, seed: self.seed.unwrap_or(config.seed), ..config };
        let (manager, clients) =
            (ControllerManager::new(self.clients.system(NAME), config), self.clients.clone());
        let manager = change(manager.acting_as(move |account| clients.controller(account)));
        let ready = manager.ready();
        self.roles.controllers.begin(ready.clone());
        self.spawn(NAME, manager.run(self.shutdown.clone()).map(|ended| Ok(ended?)).boxed());
        self.until(NAME, ready, |ready| *ready).await
    }

    /// Starts a scheduler; the receiver says whether it is ready.
    ///
    /// # Errors
    /// If the settings are wrong.
    pub async fn start_scheduler(&self, config: kube_sched::Config) -> Result<watch::Receiver<bool>> {
        const NAME: &str = "kube-scheduler";
        let config =
            kube_sched::Config { clock: self.clock, seed: self.seed.unwrap_or(config.seed), ..config };
        let scheduler = Scheduler::new(self.clients.system(NAME), config).map_err(Error::of(NAME))?;
        let ready = scheduler.ready();
        self.roles.scheduler.begin(ready.clone());
        self.spawn(NAME, scheduler.run(self.shutdown.clone()).map(Ok).boxed());
        self.until(NAME, ready.clone(), |ready| *ready).await.map(|()| ready)
    }

    /// Starts a node. Cancelling the token stops its kubelet and its kube-proxy, and leaves its Node object.
    ///
    /// # Errors
    /// If its settings are wrong.
    pub fn add_node(&self, node: Node) -> BoxFuture<'_, Result<CancellationToken>> {
        Box::pin(self.start_node(node))
    }

    async fn start_node(&self, node: Node) -> Result<CancellationToken> {
        let Node { runtime, mut config, storage, proxy } = node;
        let (name, stop) = (config.node_name.clone(), self.shutdown.child_token());
        if let Some((dataplane, proxy)) = proxy {
            let config =
                kube_netproxy::Config { node_name: name.clone(), node_ips: config.node_ips.clone(), ..proxy };
            let proxy = Proxy::new(self.clients.system("kube-proxy"), dataplane, config).with_node();
            let status = proxy.status();
            self.spawn("kube-proxy", proxy.run(stop.clone()).map(|ended| Ok(ended?)).boxed());
            self.until("kube-proxy", status, |status| status.ready).await?;
        }
        config.seed ^= self.seed.unwrap_or_default();
        let agent = Agent::new(self.clients.kubelet(&name), runtime, storage, self.clock, config);
        let agent = agent.map_err(Error::of("kubelet"))?;
        self.kubelets.add(&name, agent.server(Allowed::default())).await;
        let ready = agent.ready();
        self.spawn("kubelet", agent.run(stop.clone()).map(Ok).boxed());
        self.until("kubelet", ready, |ready| *ready).await.map(|()| stop)
    }

    /// Runs a component; its error or panic stops the cluster.
    pub(crate) fn spawn(
        &self,
        component: &'static str,
        work: BoxFuture<'static, Result<(), Box<dyn std::error::Error + Send + Sync>>>,
    ) {
        let (failure, shutdown) = (self.failure.clone(), self.shutdown.clone());
        self.tasks.spawn(async move {
            if let Err(source) = tokio::spawn(work).await.unwrap_or_else(|panic| Err(panic.into())) {
                failure.lock().get_or_insert(Error::Component { component, source });
                shutdown.cancel();
            }
        });
    }

    async fn until<T>(
        &self,
        component: &'static str,
        mut state: watch::Receiver<T>,
        is_ready: fn(&T) -> bool,
    ) -> Result<()> {
        let ready = async { state.wait_for(is_ready).await.is_ok() };
        if self.shutdown.run_until_cancelled(ready).await == Some(true) {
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
