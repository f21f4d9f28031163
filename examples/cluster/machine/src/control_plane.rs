use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use kube::Client;
use kube_api::auth::{AuthorizationMode, RequestHeaders};
use kube_api::pki::Pki;
use kube_api::serve::{FrontProxies, ServeConfig, serve};
use kube_cluster_compose::{Builder, Cluster, Failure, rbac};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::scheduler;
use kube_ctrl::ControllerManager;
use kube_ctrl::cloud::{LocalBalancers, ServiceController};
use kube_store::Store;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::built_in::BuiltIn;
use super::server::Server;
use super::{
    Flags, Part, Parts, api_server_names, encryption, health_endpoint, join, maintenance, pki, storage,
};

/// How long a start waits for a component that needs a write, or a built-in object, which admission may refuse.
pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// The API server with what the other parts need of it.
pub(super) struct ControlPlane {
    pub(super) api: Server,
    pub(super) pki: Pki,
}

impl ControlPlane {
    /// One that works outside of this process, where `admin` may do everything.
    pub(super) fn outside(admin: Client, pki: Pki) -> Result<Self, Failure> {
        // The static pod of the API server reads it.
        pki::kubelet_client(&pki)?;
        Ok(Self { api: Server::Outside(admin), pki })
    }

    /// A client that is this user.
    pub(super) fn client(&self, user: &str, groups: &[&str]) -> Client {
        self.api.client(user, groups)
    }

    /// The clients of the service accounts in `kube-system`, by name.
    pub(super) fn accounts(&self) -> impl Fn(&str) -> Client + Send + Sync + use<> {
        self.api.accounts()
    }

    /// A client of one who may do everything.
    pub(super) fn admin(&self) -> Client {
        self.api.admin()
    }

    pub(super) fn built_in<'a>(&self, parts: &'a mut Parts) -> BuiltIn<'a> {
        BuiltIn { admin: self.api.admin_without_retries(), parts }
    }
}

/// What comes before the control plane, in this process or as static pods.
pub(super) async fn prepare(flags: &Flags, parts: &mut Parts) -> Result<(), Failure> {
    encryption::prepare(flags)?;
    if !matches!(flags.store, super::Store::Etcd(_)) {
        parts.beside("store quota", maintenance::quota::run(flags.data_dir.clone()));
    }
    if flags.static_pods { flags.check_options().await } else { Ok(()) }
}

pub(super) async fn start(
    flags: &Flags,
    store: Arc<dyn Store>,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<ControlPlane, Failure> {
    let pki = pki::open(flags)?;
    let kubelets = pki::kubelets(&pki)?;
    let (proxies, builder) = builder(flags, &pki, store.clone(), parts).await?;
    let cluster = builder.store(store).node_connector(Arc::new(kubelets)).start().await?;
    let (running, shutdown) = (cluster.clone(), parts.shutdown.clone());
    parts.spawn("control plane", async move {
        shutdown.run_until_cancelled(running.wait()).await.transpose()?;
        running.stop().await
    });
    listen(flags, &pki, proxies, cluster.api(), parts).await?;
    progress.ready("kube-apiserver", &flags.server());
    let control_plane = ControlPlane { api: Server::Inside(cluster.clone()), pki };
    let mut built_in = control_plane.built_in(parts);
    grant(flags, &mut built_in).await;
    make_classes(flags, &mut built_in).await;
    if flags.authorization_mode.contains(&AuthorizationMode::Rbac) {
        // Given by an earlier version. Here each controller acts as its own account.
        built_in
            .once("the controllers' former role", async |admin| rbac::revoke_controllers(&admin).await)
            .await;
    }
    controllers(flags, &cluster, &control_plane, parts, progress).await?;
    scheduler(flags, &cluster, &control_plane, parts, progress).await?;
    Ok(control_plane)
}

/// The cluster that the flags describe, with its API server alone: the other roles start when its permissions are granted.
async fn builder(
    flags: &Flags,
    pki: &Pki,
    store: Arc<dyn Store>,
    parts: &mut Parts,
) -> Result<(FrontProxies, Builder), Failure> {
    let (proxies, proxy_client) = pki::front_proxy(pki)?;
    let (mut headers, options) = (RequestHeaders::default(), flags.api_server_options()?);
    headers.allowed_names.push(pki::FRONT_PROXY.into());
    let config = kube_api::Config {
        service_cidr: flags.service_cidr,
        secondary_service_cidr: flags.second_family.service_cidr,
        pack_objects: true,
        advertise_address: flags.advertise_address(),
        advertise_port: flags.secure_port,
        service_account_key: Some(pki.service_account_key().into()),
        ..options.config()?
    };
    let (api, _, audit) = options.apply(kube_api::ApiServer::builder(store).config(config)).await?;
    let (ca, trusted, shutdown) = (pki.ca_pem().to_owned(), proxies.clone(), parts.shutdown.clone());
    if let Some(sink) = audit {
        parts.spawn("audit", async move {
            shutdown.cancelled().await;
            sink.flush().await;
            Ok::<_, Failure>(())
        });
    }
    let api = api.client_authority(ca).front_proxies(&trusted, headers).proxy_client_files(proxy_client);
    Ok((proxies, Cluster::builder().without_controllers().without_scheduler().api_server(|_| api)))
}

/// Gives the parts of a cluster their permissions, which Kubernetes has no roles for.
pub(super) async fn grant(flags: &Flags, built_in: &mut BuiltIn<'_>) {
    if flags.authorization_mode.contains(&AuthorizationMode::Rbac) {
        let write = async |admin: Client| {
            let policies = rbac::grant_policies(&admin).await;
            let (dns, ingress) = (rbac::grant_dns(&admin).await, rbac::grant_ingress(&admin).await);
            policies.and(dns).and(ingress).and(rbac::grant_provisioner(&admin).await)
        };
        built_in.keep("the roles of built-in components", write).await;
    }
}

/// Serves the API over TLS and writes the administrator's kubeconfig.
async fn listen(
    flags: &Flags,
    pki: &Pki,
    proxies: FrontProxies,
    api: &kube_api::ApiServer,
    parts: &mut Parts,
) -> Result<(), Failure> {
    let tls = proxies.tls_config(&pki::api_server(flags, pki)?)?;
    let mut config = ServeConfig::default();
    pki::follow_api_server(pki, &mut config)?;
    let listener = TcpListener::bind(("::", flags.secure_port)).await;
    let listener = match listener {
        Ok(listener) => listener,
        // A machine without IPv6.
        Err(_) => TcpListener::bind(("0.0.0.0", flags.secure_port))
            .await
            .map_err(|error| format!("port {}: {error}", flags.secure_port))?,
    };
    let (service, shutdown) = (api.clone(), parts.shutdown.clone());
    parts.spawn("kube-apiserver", async move {
        serve(listener, tls, service, config, shutdown).await;
        Ok::<_, Failure>(())
    });
    pki::write_admin(flags, pki)
}

async fn controllers(
    flags: &Flags,
    cluster: &Cluster,
    control_plane: &ControlPlane,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let settings = flags.controller_options()?.settings;
    let config = kube_ctrl::Config { root_ca: control_plane.pki.ca_pem().into(), ..settings.config()? };
    let (signer, counted, mut metrics) =
        (pki::signer(&control_plane.pki)?, kube_ctrl::Metrics::default(), Registry::default());
    counted.register(&mut metrics);
    let change = |manager| {
        let manager =
            with_volumes(flags, with_addresses(flags, manager)).evicting(settings.rates()).counting(counted);
        health_endpoint::serve(
            ("kube-controller-manager", 10257),
            manager.ready(),
            metrics,
            control_plane,
            parts,
        );
        signer.into_iter().fold(manager, ControllerManager::signing)
    };
    if is_ready_in_time("kube-controller-manager", cluster.start_controllers(config, change)).await? {
        progress.ready("kube-controllers", &format!("{} controllers", kube_ctrl::controllers().len()));
    }
    Ok(())
}

/// Adds what a cluster without a cloud needs once: addresses as load balancers, and certificates and volumes for the kubelets of machines that join.
pub(super) fn with_addresses(flags: &Flags, mut manager: ControllerManager) -> ControllerManager {
    let (range, span) = (flags.load_balancer_cidr, flags.features.load_balancer_range);
    if flags.features.has(Part::LoadBalancer) {
        manager = manager.with_account("service-controller", move |informers| {
            let balancers = match span {
                Some((first, last)) => LocalBalancers::between(informers.get(), first, last),
                None => LocalBalancers::new(informers.get(), range),
            };
            ServiceController::new(informers, Arc::new(balancers))
        });
    }
    let manager = manager.with_account(join::APPROVER, api_server_names::approver(flags));
    if flags.features.has(Part::LocalStorage) { storage::with_workers(manager) } else { manager }
}

/// Adds the provisioners of this machine, unless they are disabled.
pub(super) fn with_volumes(flags: &Flags, manager: ControllerManager) -> ControllerManager {
    if flags.features.has(Part::LocalStorage) { storage::with_own(flags, manager) } else { manager }
}

/// Creates the StorageClasses, unless they are disabled.
pub(super) async fn make_classes(flags: &Flags, built_in: &mut BuiltIn<'_>) {
    if flags.features.has(Part::LocalStorage) {
        built_in.keep("the StorageClasses", async |admin| storage::make_classes(&admin).await).await;
    }
}

async fn scheduler(
    flags: &Flags,
    cluster: &Cluster,
    control_plane: &ControlPlane,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let settings = flags.options.scheduler()?.settings(Default::default())?;
    let (mut config, mut metrics) = (settings.scheduler, Registry::default());
    for extender in settings.extenders {
        config.extenders.push(kube_sched::Extender::connect(extender).await?);
    }
    config.metrics.register(&mut metrics);
    let ready = cluster.start_scheduler(config).await?;
    health_endpoint::serve(("kube-scheduler", scheduler::PORT), ready, metrics, control_plane, parts);
    progress.ready("kube-scheduler", "default-scheduler");
    Ok(())
}

/// Waits until a part says that it is ready.
pub(super) async fn until(mut ready: watch::Receiver<bool>) -> Result<(), Failure> {
    ready.wait_for(|ready| *ready).await.map(|_| ()).map_err(|_| "ended before it was ready".into())
}

/// Waits for a component, but only for [`READY_TIMEOUT`]: it goes on trying, and the rest of the machine starts.
pub(super) async fn is_ready_in_time<E: Into<Failure>>(
    component: &str,
    ready: impl Future<Output = Result<(), E>>,
) -> Result<bool, Failure> {
    let Ok(outcome) = tokio::time::timeout(READY_TIMEOUT, ready).await else {
        tracing::warn!("{component} is not ready after {} s; the start continues", READY_TIMEOUT.as_secs());
        return Ok(false);
    };
    outcome.map(|()| true).map_err(Into::into)
}

/// The `n`th address of a range.
pub(super) fn nth(range: IpNet, n: u32) -> Option<IpAddr> {
    let address = match range.network() {
        IpAddr::V4(first) => IpAddr::from(std::net::Ipv4Addr::from(u32::from(first).checked_add(n)?)),
        IpAddr::V6(first) => IpAddr::from(std::net::Ipv6Addr::from(u128::from(first).checked_add(n.into())?)),
    };
    range.contains(&address).then_some(address)
}
