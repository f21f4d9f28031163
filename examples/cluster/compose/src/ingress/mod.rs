//! Ingresses and Gateways on a node's ports (feature `ingress`). One control plane node writes their statuses.

mod classes;
mod peers;
mod rbac;

use std::fmt;
use std::net::IpAddr;

use futures::FutureExt;
use kube_netproxy_ingress::Peers;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::builder::Change;
use crate::cores::Cores;
use crate::{Assembly, Error, Result};
use peers::PeerTracker;

pub use kube_netproxy_ingress::{Config, Identity, IngressProxy};
#[doc(hidden)]
pub use {classes::remove_classes, peers::label_node};

/// An ingress controller with the default IngressClass `cluster`, for [`Builder::ingress`](crate::Builder::ingress) or
/// [`Assembly::start_ingress`].
#[must_use]
#[non_exhaustive]
pub struct Ingress {
    /// The listener for HTTP.
    pub http: Option<TcpListener>,
    /// The listener for HTTPS.
    pub https: Option<TcpListener>,
    /// The proxy's settings. By default it also serves Ingresses without a class, and Gateways, and writes statuses.
    pub config: Config,
    /// Further IngressClasses to create and serve.
    pub classes: Vec<String>,
    /// Whether the Gateway API's CRDs and a GatewayClass are installed. Default: no.
    pub gateway_api: bool,
    /// Whether workers that serve Ingresses may read the Secrets that those name. Default: no.
    pub share_secrets: bool,
    /// Whether there are several control plane nodes, which elect the writer of statuses. Default: no.
    pub leader_election: bool,
    /// Threads of its own for the connections. Default: the current runtime.
    pub threads: Option<Cores>,
    changes: Vec<Change<IngressProxy>>,
}

impl Ingress {
    /// An ingress on these listeners.
    pub fn new(http: Option<TcpListener>, https: Option<TcpListener>) -> Self {
        let config = Config { classless: true, gateways: true, announce: true, ..Config::default() };
        let (classes, changes) = (Vec::new(), Vec::new());
        Self {
            http,
            https,
            config,
            classes,
            gateway_api: false,
            share_secrets: false,
            leader_election: false,
            threads: None,
            changes,
        }
    }

    /// Gets the proxy before it runs, for its metrics or a default certificate that is renewed.
    pub fn configure(mut self, change: impl FnOnce(IngressProxy) -> IngressProxy + Send + 'static) -> Self {
        self.changes.push(Box::new(change));
        self
    }

    async fn install(&mut self, assembly: &Assembly) {
        classes::reconcile(assembly, std::mem::take(&mut self.classes), self.gateway_api).await;
        if self.config.gateway_endpoint.is_some() {
            let addresses = |admin| async move { rbac::gateway_addresses(&admin).await };
            assembly.reconcile("the role for the addresses of Gateways", addresses).await;
        }
    }

    /// Follows the other proxies, and lets those on workers read the Secrets that are in use.
    fn track_peers(
        &self,
        assembly: &Assembly,
        proxy: IngressProxy,
        node: &str,
        addresses: Vec<IpAddr>,
    ) -> IngressProxy {
        let (peers, following) = watch::channel(Peers::default());
        if assembly.is_control_plane() {
            let (supervisor, (has_workers, workers)) = (&assembly.supervisor, watch::channel(None));
            let tracker = PeerTracker {
                node: node.to_owned(),
                addresses,
                is_ha: self.leader_election,
                peers,
                has_workers,
            };
            supervisor.spawn("ingress", tracker.run(assembly.admin(), supervisor.shutdown()));
            let shared =
                if self.share_secrets { proxy.secrets() } else { watch::channel(Default::default()).1 };
            supervisor.spawn_until_shutdown("ingress", rbac::secrets(assembly.admin(), shared, workers));
        }
        proxy.among(following)
    }
}

impl Assembly {
    /// Starts an ingress on the node with this name and these addresses. The receiver says when it has its routes; without a listener
    /// nothing is served, and there is none. It needs the [roles of add-ons](Self::grant_addon_roles).
    ///
    /// # Errors
    /// If its settings are wrong.
    pub async fn start_ingress(
        &self,
        mut ingress: Ingress,
        node: &str,
        addresses: Vec<IpAddr>,
    ) -> Result<Option<watch::Receiver<bool>>> {
        let (is_worker, serves) =
            (!self.is_control_plane(), ingress.http.is_some() || ingress.https.is_some());
        if !is_worker {
            self.reconcile("the role by which nodes serve Ingresses", async |admin| {
                rbac::routes(&admin).await
            })
            .await;
        }
        self.supervisor.spawn_until_shutdown("ingress", label_node(self.admin(), node.to_owned(), serves));
        if !serves {
            return Ok(None);
        }
        if !is_worker {
            ingress.install(self).await;
        }
        let config = Config { secrets_by_name: is_worker, ..ingress.config.clone() };
        let proxy =
            IngressProxy::new(self.addon(crate::rbac::INGRESS), config).map_err(Error::of("ingress"))?;
        let proxy = ingress.track_peers(self, proxy, node, addresses);
        let Ingress { http, https, threads, changes, .. } = ingress;
        let proxy = changes.into_iter().fold(proxy, |proxy, change| change(proxy));
        let proxy = threads.iter().map(Cores::runtimes).fold(proxy, IngressProxy::on);
        let ready = proxy.ready();
        self.supervisor.spawn_infallible(
            "ingress",
            proxy.run(http, https, self.supervisor.shutdown()).map(|()| drop(threads)),
        );
        Ok(Some(ready))
    }
}

impl fmt::Debug for Ingress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ingress")
            .field("http", &self.http)
            .field("https", &self.https)
            .finish_non_exhaustive()
    }
}
