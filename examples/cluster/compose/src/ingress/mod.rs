//! Serves Ingresses and Gateways on a node's ports. One control plane node writes their statuses.
//! Requires the `ingress` feature.

mod classes;
mod gateway_api;
mod peers;
mod policy_check;
mod rbac;

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use futures::FutureExt;
use kube_netproxy_ingress::Peers;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::assembly::CustomizeFn;
use crate::cores::PerCoreRuntimes;
use crate::{ComponentAssembler, Error, Result};
use peers::{Confirmations, IngressNodeTracker, WorkerAccess, publish_node};
use policy_check::EnforcedPolicies;

pub use kube_netproxy_ingress::internal::{ForwardedPort, with_forwarded_ports};
pub use kube_netproxy_ingress::{Config, Identity, IngressProxy};
pub use {classes::remove_classes, peers::label_node};

/// An ingress controller with the default IngressClass `cluster`. Pass it to
/// [`Builder::ingress`](crate::Builder::ingress) or [`ComponentAssembler::start_ingress`].
///
/// Requires the `ingress` feature.
///
/// ```
/// # use kube_cluster_compose as kube_cluster;
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), kube_cluster::Failure> {
/// use k8s_openapi::api::networking::v1::IngressClass;
/// use kube::Api;
/// use kube_cluster::{Cluster, IngressController};
/// use tokio::net::TcpListener;
///
/// // Serves plain HTTP, also for charts that expect the class `nginx`.
/// let http = TcpListener::bind("127.0.0.1:0").await?;
/// let mut ingress = IngressController::new(Some(http), None);
/// ingress.classes.push("nginx".into());
///
/// let cluster = Cluster::builder().ingress(ingress).start().await?;
/// let classes = Api::<IngressClass>::all(cluster.admin());
/// assert!(classes.get_opt("nginx").await?.is_some());
/// cluster.stop().await?;
/// # Ok(())
/// # }
/// ```
#[must_use]
#[non_exhaustive]
pub struct IngressController {
    /// The listener for HTTP.
    pub http: Option<TcpListener>,
    /// The listener for HTTPS.
    pub https: Option<TcpListener>,
    /// The proxy's configuration. By default the proxy also serves Gateways and Ingresses without a class,
    /// writes their statuses, and keeps a namespace from reaching past another's NetworkPolicies.
    pub config: Config,
    /// Additional IngressClasses to create and serve.
    pub classes: Vec<String>,
    /// Whether to install the Gateway API CRDs and a GatewayClass. Default: `false`.
    pub gateway_api: bool,
    /// Whether worker nodes that serve Ingresses may read the Secrets and ConfigMaps that Ingresses and Gateways use.
    /// Default: `false`.
    pub share_secrets: bool,
    /// Whether to elect a leader to write statuses, for clusters with several control plane nodes. Default:
    /// `false`.
    pub leader_election: bool,
    /// Dedicated threads for serving connections. Default: the current runtime.
    pub threads: Option<PerCoreRuntimes>,
    /// The build that this machine reports in its Node's health annotation, if it has one.
    #[doc(hidden)]
    pub build: Option<String>,
    customizers: Vec<CustomizeFn<IngressProxy>>,
}

impl IngressController {
    /// Creates an ingress controller that serves on the given listeners.
    pub fn new(http: Option<TcpListener>, https: Option<TcpListener>) -> Self {
        let config = Config { classless: true, gateways: true, announce: true, ..Config::default() };
        Self {
            http,
            https,
            config,
            classes: Vec::new(),
            gateway_api: false,
            share_secrets: false,
            leader_election: false,
            threads: None,
            build: None,
            customizers: Vec::new(),
        }
    }

    /// Customizes the proxy before it runs, for example to expose its metrics or to set a renewing default
    /// certificate.
    pub fn configure(mut self, change: impl FnOnce(IngressProxy) -> IngressProxy + Send + 'static) -> Self {
        self.customizers.push(Box::new(change));
        self
    }

    async fn install(&mut self, assembly: &ComponentAssembler) {
        classes::reconcile(assembly, std::mem::take(&mut self.classes)).await;
        gateway_api::reconcile(assembly, self.gateway_api).await;
        if self.config.gateway_endpoint.is_some() {
            let addresses = |admin| async move { rbac::grant_gateway_addresses(&admin).await };
            assembly.reconcile("the role for the addresses of Gateways", addresses).await;
        }
    }

    /// Tracks the ingress proxies on other nodes, and grants those on workers read access to the objects in use.
    fn track_peers(
        &self,
        assembly: &ComponentAssembler,
        proxy: IngressProxy,
        node: &str,
        addresses: Vec<IpAddr>,
    ) -> IngressProxy {
        let (peers, peers_receiver) = watch::channel(Peers::default());
        if assembly.is_control_plane() {
            let supervisor = &assembly.supervisor;
            let (worker_access, access) = watch::channel(WorkerAccess::Unmanaged);
            let tracker = IngressNodeTracker {
                node: node.to_owned(),
                addresses,
                is_ha: self.leader_election,
                shares_secrets: self.share_secrets,
                peers,
                worker_access,
            };
            supervisor.spawn("ingress", tracker.run(assembly.admin(), supervisor.shutdown()));

            let mut secrets = proxy.secrets();
            let mut config_maps = proxy.config_maps();
            if !self.share_secrets {
                // A set that stays empty revokes what was shared before.
                let (_, nothing) = watch::channel(BTreeSet::new());
                secrets = nothing.clone();
                config_maps = nothing;
            }
            let share_secrets =
                rbac::run_access_sync(assembly.admin(), rbac::SECRETS, secrets, access.clone());
            supervisor.spawn_until_shutdown("ingress", share_secrets);
            let share_config_maps =
                rbac::run_access_sync(assembly.admin(), rbac::CONFIG_MAPS, config_maps, access);
            supervisor.spawn_until_shutdown("ingress", share_config_maps);
        }
        proxy.with_peers(peers_receiver)
    }
}

impl ComponentAssembler {
    /// Starts an ingress controller on the node with the given name and addresses. Returns a receiver that
    /// reports when the routes are loaded, or `None` if there is no listener to serve. Requires the [add-on
    /// RBAC roles](Self::grant_addon_roles).
    ///
    /// Requires the `ingress` feature.
    ///
    /// # Errors
    /// Returns an error if the ingress configuration is invalid.
    pub async fn start_ingress(
        &self,
        mut ingress: IngressController,
        node: &str,
        addresses: Vec<IpAddr>,
    ) -> Result<Option<watch::Receiver<bool>>> {
        let is_worker = !self.is_control_plane();
        let has_listener = ingress.http.is_some() || ingress.https.is_some();
        if !is_worker {
            self.reconcile("the role by which nodes serve Ingresses", async |admin| {
                rbac::grant_route_access(&admin).await
            })
            .await;
        }
        if !has_listener {
            self.supervisor.spawn_until_shutdown("ingress", label_node(self.admin(), node.to_owned(), false));
            return Ok(None);
        }
        let config =
            Config { secrets_by_name: is_worker, node_name: node.to_owned(), ..ingress.config.clone() };
        let mut proxy = IngressProxy::new(self.addon_client(crate::rbac::INGRESS), config)
            .map_err(Error::for_component("ingress"))?;

        // The leader learns from each Node whether it serves Ingresses, and which Gateway listeners it has bound.
        let mut confirmed = None;
        if ingress.config.gateways && ingress.config.gateway_endpoint.is_some() {
            confirmed =
                Some(Confirmations { listeners: proxy.confirmed_listeners(), build: ingress.build.take() });
        }
        self.supervisor
            .spawn_until_shutdown("ingress", publish_node(self.admin(), node.to_owned(), true, confirmed));

        if !is_worker {
            ingress.install(self).await;
            proxy = kube_netproxy_ingress::internal::with_policy_check(
                proxy,
                Arc::new(EnforcedPolicies(self.policies.sender.subscribe())),
            );
        }
        proxy = ingress.track_peers(self, proxy, node, addresses);

        let IngressController { http, https, threads, customizers, .. } = ingress;
        for customize in customizers {
            proxy = customize(proxy);
        }
        if let Some(threads) = &threads {
            proxy = proxy.with_runtimes(threads.runtimes());
        }

        // Dropping the threads cancels their connections, so they must outlive the proxy.
        let ready = proxy.ready();
        let run = proxy.run(http, https, self.supervisor.shutdown());
        self.supervisor.spawn_infallible("ingress", run.map(|()| drop(threads)));
        Ok(Some(ready))
    }
}

impl fmt::Debug for IngressController {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IngressController")
            .field("http", &self.http)
            .field("https", &self.https)
            .finish_non_exhaustive()
    }
}
