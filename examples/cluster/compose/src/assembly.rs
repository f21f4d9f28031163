//! The context for starting components: API clients for each identity, and a task supervisor.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures::future::BoxFuture;
use kube::Client;
use kube_api::{Clock, User};
use kube_netproxy::policy::Policies;
use tokio::sync::watch;

use crate::clients::{self, ClientFactory};
use crate::{Failure, TaskSupervisor, rbac};

/// Starts nodes, cluster DNS and the ingress controller against an in-process or remote API server. Cheap to clone.
///
/// [`Cluster::assembly`](crate::Cluster::assembly) returns the `ComponentAssembler` of an in-process cluster.
#[derive(Clone)]
pub struct ComponentAssembler {
    pub(crate) clients: ClientFactory,
    pub(crate) supervisor: TaskSupervisor,
    pub(crate) clock: Clock,
    pub(crate) policies: SharedPolicies,
}

impl ComponentAssembler {
    pub(crate) fn new(clients: ClientFactory, supervisor: TaskSupervisor, clock: Clock) -> Self {
        Self { clients, supervisor, clock, policies: SharedPolicies::default() }
    }

    /// Creates an assembler for a control plane node whose API server is a separate process. `admin`
    /// impersonates each component's user.
    pub fn impersonating(admin: Client, supervisor: TaskSupervisor) -> Self {
        Self::new(ClientFactory::Impersonating(admin), supervisor, Clock::system())
    }

    /// Creates an assembler for a worker node. Every component uses the node's client, and no component
    /// installs API objects.
    pub fn as_node(client: Client, supervisor: TaskSupervisor) -> Self {
        Self::new(ClientFactory::Node(client), supervisor, Clock::system())
    }

    /// Returns the supervisor of the components' tasks.
    pub fn supervisor(&self) -> &TaskSupervisor {
        &self.supervisor
    }

    /// Returns whether components are started with admin credentials, as on a control plane node.
    pub fn is_control_plane(&self) -> bool {
        !matches!(self.clients, ClientFactory::Node(_))
    }

    /// Returns the admin client, or the node's client on a worker. The client retries while an out-of-process
    /// API server restarts, so a request may be sent twice.
    pub fn admin(&self) -> Client {
        match &self.clients {
            ClientFactory::Impersonating(admin) => clients::with_retries(admin.clone()),
            _ => self.admin_without_retries(),
        }
    }

    /// Like [`admin`](Self::admin), but without retries, as leader election requires.
    pub fn admin_without_retries(&self) -> Client {
        match &self.clients {
            ClientFactory::Impersonating(admin) => admin.clone(),
            clients => clients.client(User::admin(), "cluster"),
        }
    }

    /// Returns the client of a component such as `kube-proxy`, which authenticates as `system:<name>`.
    pub fn component(&self, name: &str) -> Client {
        self.clients.system(name)
    }

    /// Returns a controller's client, which authenticates as the ServiceAccount `account` in `kube-system`.
    pub fn controller(&self, account: &str) -> Client {
        self.clients.controller(account)
    }

    /// Returns an add-on's client, which authenticates as the ServiceAccount `account` in `kube-system`.
    pub(crate) fn addon_client(&self, account: &str) -> Client {
        self.clients.component(account, clients::service_account("kube-system", account))
    }

    /// Reconciles the RBAC roles for DNS, ingress, network policies and the volume provisioner, which
    /// upstream does not define.
    pub async fn grant_addon_roles(&self) {
        self.reconcile("the roles of built-in components", write_addon_roles).await;
    }
}

/// Writes every role, even after a failure, so that one rejected role does not hold back the other add-ons.
async fn write_addon_roles(admin: Client) -> Result<(), Failure> {
    let policies = rbac::grant_policies(&admin).await;
    let dns = rbac::grant_dns(&admin).await;
    let ingress = rbac::grant_ingress(&admin).await;
    let provisioner = rbac::grant_provisioner(&admin).await;
    policies.and(dns).and(ingress).and(provisioner)
}

impl fmt::Debug for ComponentAssembler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ComponentAssembler")
            .field("is_control_plane", &self.is_control_plane())
            .finish_non_exhaustive()
    }
}

/// The cache of an assembler's first NetworkPolicy enforcer, which its ingress controller reads. Either may start first.
#[derive(Clone, Default)]
pub(crate) struct SharedPolicies {
    pub(crate) sender: watch::Sender<Policies>,
    pub(crate) has_writer: Arc<AtomicBool>,
}

/// A caller's change to a component, applied before the component runs.
pub(crate) type CustomizeFn<T> = Box<dyn FnOnce(T) -> T + Send>;

/// A network component of a node that has been constructed but not started.
pub(crate) struct NetworkComponent {
    pub(crate) name: &'static str,
    pub(crate) ready: watch::Receiver<bool>,
    pub(crate) run: BoxFuture<'static, Result<(), Failure>>,
}
