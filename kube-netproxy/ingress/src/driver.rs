//! Keeps routes and certificates in step with a cluster, and serves by them.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::networking::v1::Ingress;
use kube::Client;
use kube_ctrl_informer::Clock;
use kube_ctrl_informer::events::Recorder;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::access::{AuthSecrets, auth_secret};
use crate::certificates::{Certificates, certified};
use crate::doors::Doors;
use crate::gateway::{Door, Plan, Ports};
use crate::listen::Server;
use crate::problems::{AGAIN, Reporter, missing_certificates};
use crate::routes::{Routes, served};
use crate::secrets::Read;
use crate::world::{Known, World};
use crate::writer::Writer;
use crate::{Config, Error, Metrics};

/// Changes within this time are taken in together.
const GATHER: Duration = Duration::from_millis(10);
/// When a status that could not be written is tried again.
const RETRY: Duration = Duration::from_secs(5);

/// An ingress controller and reverse proxy for a cluster's Ingresses and, optionally, its Gateways.
#[doc(alias = "IngressController")]
pub struct IngressProxy {
    client: Client,
    config: Config,
    certificates: Arc<Certificates>,
    ready: watch::Sender<bool>,
    metrics: Metrics,
    runtimes: Vec<Handle>,
}

impl fmt::Debug for IngressProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IngressProxy").field("config", &self.config).finish_non_exhaustive()
    }
}

impl IngressProxy {
    /// Creates a proxy, which does nothing until it is run. The client needs permission to read Ingresses,
    /// IngressClasses, Services, EndpointSlices and Secrets (those of type `kubernetes.io/tls` and those named in
    /// annotations), and to write Events and Ingress status.
    ///
    /// # Errors
    /// [`Error::Certificate`] if [`Config::fallback`] is invalid.
    pub fn new(client: Client, config: Config) -> Result<Self, Error> {
        let fallback = config.fallback.as_ref();
        let fallback =
            fallback.map(|one| certified(one.cert_pem.as_bytes(), one.key_pem.as_bytes())).transpose()?;
        let certificates = Arc::new(Certificates::new(fallback));
        Ok(Self {
            client,
            config,
            certificates,
            ready: watch::Sender::default(),
            metrics: Metrics::default(),
            runtimes: Vec::new(),
        })
    }

    /// Distributes connections round-robin over these runtimes. Each connection stays on one runtime, which has its own
    /// upstream connection pool. One single-threaded runtime per CPU works best: a request then never waits for another
    /// thread. The runtimes must outlive the proxy. Default: all connections use the runtime that runs the proxy.
    #[must_use]
    pub fn on(mut self, runtimes: Vec<Handle>) -> Self {
        self.runtimes = runtimes;
        self
    }

    /// The proxy's metrics.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.metrics.clone()
    }

    /// Becomes true once all existing Ingresses can be served.
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Serves HTTP on one listener and HTTPS on the other, each optional, until `shutdown`; then drains in-flight
    /// requests for up to [`Config::drain`].
    pub fn run(
        self,
        http: Option<TcpListener>,
        https: Option<TcpListener>,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        // An async function's code belongs to whoever polls it: boxed here, it is compiled in this crate, once.
        Box::pin(self.serve(http, https, shutdown))
    }

    async fn serve(self, http: Option<TcpListener>, https: Option<TcpListener>, shutdown: CancellationToken) {
        let server = Arc::new(Server::new(&self.config, self.metrics.clone(), &self.runtimes));
        // The sockets close also where this future is dropped.
        let end = shutdown.child_token();
        let _end = end.clone().drop_guard();
        let open = |listener: TcpListener, is_encrypted| {
            let port = listener.local_addr().map_or(0, |address| address.port());
            server.open(
                listener,
                Door { gateway: None, port, is_encrypted },
                &self.certificates,
                end.clone(),
            );
            port
        };
        let ports = Ports { http: http.map(|one| open(one, false)), https: https.map(|one| open(one, true)) };
        let (world, changed) = (World::default(), Arc::new(Notify::new()));
        let followed = world.follow(&self.client, &self.config, &changed);
        ports.https.inspect(|port| server.forwarder.https_port.store(*port, Ordering::Relaxed));
        let (recorder, events) = Recorder::new(self.client.clone(), Clock::system());
        let rebuilt = self.rebuild(&world, &changed, &server, ports, Reporter::new(recorder));
        let work = futures::future::join4(followed, rebuilt, server.sweep(), events.run(end.clone()));
        shutdown.run_until_cancelled(work).await;
        server.tasks.close();
        let _ = tokio::time::timeout(self.config.drain, server.tasks.wait()).await;
    }

    /// Has no end.
    async fn rebuild(
        &self,
        world: &World,
        changed: &Arc<Notify>,
        server: &Arc<Server>,
        ports: Ports,
        mut reporter: Reporter,
    ) {
        world.settled(&self.config).await;
        let (mut read, mut known, writer) = (Read::default(), Known::default(), Writer(self.client.clone()));
        let mut doors = self.config.gateway_endpoint.map(|ip| Doors::new(server.clone(), ip));
        let mut secrets = AuthSecrets::default();
        loop {
            let ours = served(&world.ingresses.list(), &world.classes.list(), &self.config);
            secrets
                .watch(ours.iter().filter_map(|one| auth_secret(one)).collect(), &self.client, changed)
                .await;
            let routes = routes(&ours, world, &secrets, &mut reporter);
            let Plan { tables, certificates, statuses, fronts } = world.plan(&self.config, ports, &mut known);
            self.certificates.replace(read.hosts(&ours, &|key| world.secrets.get(key)), certificates);
            *server.forwarder.rules.write() = (tables, routes);
            self.ready.send_replace(true);
            let mut told = true;
            if let Some(doors) = &mut doors {
                told = doors.keep(&fronts, &world.services.list(), &writer).await;
                if self.config.announce {
                    told &= doors.announce(ports, world, &writer).await;
                }
            }
            told &= writer.tell(&ours, &self.config.addresses).await & writer.write(&statuses).await;
            tokio::select! {
                () = changed.notified() => {}
                () = tokio::time::sleep(if told { AGAIN } else { RETRY }) => {}
            }
            tokio::time::sleep(GATHER).await;
        }
    }
}

/// The routes of these Ingresses, whose owners are told what is wrong with them.
fn routes(ours: &[Arc<Ingress>], world: &World, secrets: &AuthSecrets, reporter: &mut Reporter) -> Routes {
    let find = |namespace: &str, name: &str| world.find(namespace, name);
    let (routes, problems) = Routes::build(ours, &find, &|key, layout| secrets.users(key, layout));
    reporter.report(ours.iter().zip(problems).flat_map(|(ingress, problems)| {
        let certificates = missing_certificates(ingress, |key| world.secrets.get(key).is_some());
        problems.into_iter().chain(certificates).map(move |problem| (&**ingress, problem))
    }));
    routes
}
