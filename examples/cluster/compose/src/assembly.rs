//! The context in which components start: an API server, identities for it, and a supervisor.

use std::fmt;

use kube::Client;
use kube_api::{Clock, User};

use crate::clients::{self, Clients};
use crate::{Supervisor, rbac};

/// Starts nodes, DNS and the ingress against an API server, whether that is in this process or elsewhere. Cheap to clone.
///
/// [`Cluster::assembly`](crate::Cluster::assembly) is that of a cluster in this process.
#[derive(Clone)]
pub struct Assembly {
    pub(crate) clients: Clients,
    pub(crate) supervisor: Supervisor,
    pub(crate) clock: Clock,
}

impl Assembly {
    /// For a control plane node whose API server is another process. `admin` impersonates each component's own user.
    pub fn impersonating(admin: Client, supervisor: Supervisor) -> Self {
        Self { clients: Clients::Impersonating(admin), supervisor, clock: Clock::system() }
    }

    /// For a worker. Every component uses the node's client, and none installs objects.
    pub fn as_node(client: Client, supervisor: Supervisor) -> Self {
        Self { clients: Clients::Node(client), supervisor, clock: Clock::system() }
    }

    /// The supervisor of the components.
    pub fn supervisor(&self) -> &Supervisor {
        &self.supervisor
    }

    /// Whether it has an administrator's credentials.
    pub fn is_control_plane(&self) -> bool {
        !matches!(self.clients, Clients::Node(_))
    }

    /// The administrator's client, or on a worker the node's. It retries while an API server in another process is replaced, so
    /// requests may be sent twice.
    pub fn admin(&self) -> Client {
        match &self.clients {
            Clients::Impersonating(admin) => clients::retrying(admin.clone()),
            _ => self.admin_without_retries(),
        }
    }

    /// As [`admin`](Self::admin), but requests fail at once, as leader election needs.
    pub fn admin_without_retries(&self) -> Client {
        match &self.clients {
            Clients::Impersonating(admin) => admin.clone(),
            clients => clients.client(User::admin(), "cluster"),
        }
    }

    /// The client of a component such as `kube-proxy`, whose user is `system:` and its name.
    pub fn component(&self, name: &str) -> Client {
        self.clients.system(name)
    }

    /// The client of a controller, by its ServiceAccount in `kube-system`.
    pub fn controller(&self, account: &str) -> Client {
        self.clients.controller(account)
    }

    /// The client of an add-on, by its ServiceAccount in `kube-system`.
    pub(crate) fn addon(&self, account: &str) -> Client {
        self.clients.component(account, clients::service_account("kube-system", account))
    }

    /// Reconciles the roles of DNS, the ingress, network policies and the volume provisioner, which Kubernetes does not define.
    pub async fn grant_addon_roles(&self) {
        let write = |admin: Client| async move {
            let policies = rbac::grant_policies(&admin).await;
            let (dns, ingress) = (rbac::grant_dns(&admin).await, rbac::grant_ingress(&admin).await);
            policies.and(dns).and(ingress).and(rbac::grant_provisioner(&admin).await)
        };
        self.reconcile("the roles of built-in components", write).await;
    }
}

impl fmt::Debug for Assembly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Assembly").field("is_control_plane", &self.is_control_plane()).finish_non_exhaustive()
    }
}
