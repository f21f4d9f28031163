use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use kube::Client;
use kube_api::auth::{Authentication, AuthorizationMode, RequestHeaders};
use kube_api::pki::Pki;
use kube_api::serve::{FrontProxies, ServeConfig, serve};
use kube_ctrl::ControllerManager;
use kube_ctrl::certificates::ServingApprover;
use kube_ctrl::cloud::{LocalBalancers, ServiceController};
use kube_ctrl_metrics::MetricsServer;
use kube_store::Store;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::server::Server;
use super::{Flags, Parts, identities, join, reports};
use crate::cli::progress::Progress;
use crate::cli::{Failure, rights, scheduler};
use crate::kubelets::measurements;
use crate::{Builder, Cluster};

/// The API server with what the other parts need of it.
pub(super) struct ControlPlane {
    pub(super) api: Server,
    pub(super) pki: Pki,
    pub(super) metrics: MetricsServer,
}

impl ControlPlane {
    /// One that works outside of this process, where `admin` may do everything.
    pub(super) fn outside(admin: Client, pki: Pki) -> Result<Self, Failure> {
        // The static pod of the API server reads it.
        identities::kubelet_client(&pki)?;
        let metrics = MetricsServer::new(kube_ctrl_metrics::Config::default());
        Ok(Self { api: Server::Outside(admin), pki, metrics })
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
}

pub(super) async fn start(
    flags: &Flags,
    store: Arc<dyn Store>,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<ControlPlane, Failure> {
    let pki = identities::open(flags)?;
    let metrics = MetricsServer::new(kube_ctrl_metrics::Config::default());
    let kubelets = identities::kubelets(&pki)?;
    let (proxies, builder) = builder(flags, &pki, &metrics).await?;
    let cluster = builder.store(store).node_connector(Arc::new(kubelets)).start().await?;
    let (running, shutdown) = (cluster.clone(), parts.shutdown.clone());
    parts.spawn("control plane", async move {
        shutdown.run_until_cancelled(running.wait()).await.transpose()?;
        running.stop().await
    });
    listen(flags, &pki, proxies, cluster.api(), parts).await?;
    progress.ready("kube-apiserver", &flags.server());
    let control_plane = ControlPlane { api: Server::Inside(cluster.clone()), pki, metrics };
    grant(flags, &control_plane).await?;
    if flags.authorization_mode.contains(&AuthorizationMode::Rbac) {
        // Given by an earlier version. Here each controller acts as its own account.
        rights::revoke_controllers(&control_plane.admin()).await?;
    }
    controllers(flags, &cluster, &control_plane, parts, progress).await?;
    scheduler(&cluster, &control_plane, parts, progress).await?;
    Ok(control_plane)
}

/// The cluster that the flags describe, with its API server alone: the other roles start when its permissions are granted.
async fn builder(
    flags: &Flags,
    pki: &Pki,
    metrics: &MetricsServer,
) -> Result<(FrontProxies, Builder), Failure> {
    let (proxies, proxy_client) = identities::front_proxy(pki)?;
    let (mut headers, mut authentication) = (RequestHeaders::default(), Authentication::default());
    headers.allowed_names.push(identities::FRONT_PROXY.into());
    // With these other machines join.
    authentication.bootstrap_tokens = true;
    let (ca, trusted, metrics) = (pki.ca_pem().to_owned(), proxies.clone(), measurements(metrics));
    let (modes, encryption) = (flags.authorization_mode.clone(), flags.encryption.open().await?);
    let builder = Cluster::builder().without_controllers().without_scheduler().api_config(|config| {
        (config.service_cidr, config.pack_objects) = (flags.service_cidr, true);
        config.secondary_service_cidr = flags.second_family.service_cidr;
        (config.advertise_address, config.advertise_port) = (flags.advertise_address(), flags.secure_port);
        config.service_account_key = Some(pki.service_account_key().into());
    });
    let builder = builder.api_server(move |api| {
        let api = encryption(api).aggregated("metrics.k8s.io", "v1beta1", metrics);
        let api = api.client_authority(ca).front_proxies(&trusted, headers).proxy_client_files(proxy_client);
        api.priority_and_fairness().authentication(authentication).authorization(modes)
    });
    Ok((proxies, builder))
}

/// Gives the parts of a cluster their permissions, which Kubernetes has no roles for.
pub(super) async fn grant(flags: &Flags, control_plane: &ControlPlane) -> Result<(), Failure> {
    if flags.authorization_mode.contains(&AuthorizationMode::Rbac) {
        let admin = control_plane.admin();
        rights::grant_provisioner(&admin).await?;
        rights::grant_dns(&admin).await?;
        rights::grant_policies(&admin).await?;
        rights::grant_ingress(&admin).await?;
    }
    Ok(())
}

/// Serves the API over TLS and writes the administrator's kubeconfig.
async fn listen(
    flags: &Flags,
    pki: &Pki,
    proxies: FrontProxies,
    api: &kube_api::ApiServer,
    parts: &mut Parts,
) -> Result<(), Failure> {
    let tls = proxies.tls_config(&identities::api_server(flags, pki)?)?;
    let mut config = ServeConfig::default();
    identities::follow_api_server(pki, &mut config)?;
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
    identities::write_admin(flags, pki)
}

async fn controllers(
    flags: &Flags,
    cluster: &Cluster,
    control_plane: &ControlPlane,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let config = kube_ctrl::Config {
        root_ca: control_plane.pki.ca_pem().into(),
        cluster_cidr: super::families::joined(&flags.cluster_cidrs()),
        ..kube_ctrl::Config::default()
    };
    super::storage::make_classes(&control_plane.admin()).await?;
    let (signer, counted, mut metrics) =
        (identities::signer(&control_plane.pki)?, kube_ctrl::Metrics::default(), Registry::default());
    counted.register(&mut metrics);
    let change = |manager| {
        let manager = super::storage::with_own(flags, with_addresses(flags.load_balancer_cidr, manager))
            .counting(counted);
        reports::serve(("kube-controller-manager", 10257), manager.ready(), metrics, control_plane, parts);
        signer.into_iter().fold(manager, ControllerManager::signing)
    };
    cluster.start_controllers(config, change).await?;
    progress.ready("kube-controllers", &format!("{} controllers", kube_ctrl::controllers().len()));
    Ok(())
}

/// Adds what a cluster without a cloud needs once: addresses as load balancers, and certificates and volumes for the kubelets of machines that join.
pub(super) fn with_addresses(range: IpNet, manager: ControllerManager) -> ControllerManager {
    let manager = manager.with_account("service-controller", move |informers| {
        ServiceController::new(informers, Arc::new(LocalBalancers::new(informers.get(), range)))
    });
    super::storage::with_workers(manager.with_account(join::APPROVER, ServingApprover::new))
}

async fn scheduler(
    cluster: &Cluster,
    control_plane: &ControlPlane,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let (config, mut metrics) = (kube_sched::Config::default(), Registry::default());
    config.metrics.register(&mut metrics);
    let ready = cluster.start_scheduler(config).await?;
    reports::serve(("kube-scheduler", scheduler::PORT), ready, metrics, control_plane, parts);
    progress.ready("kube-scheduler", "default-scheduler");
    Ok(())
}

/// Waits until a part says that it is ready.
pub(super) async fn until(mut ready: watch::Receiver<bool>) -> Result<(), Failure> {
    ready.wait_for(|ready| *ready).await.map(|_| ()).map_err(|_| "ended before it was ready".into())
}

/// The `n`th address of a range.
pub(super) fn nth(range: IpNet, n: u32) -> Option<IpAddr> {
    let address = match range.network() {
        IpAddr::V4(first) => IpAddr::from(std::net::Ipv4Addr::from(u32::from(first).checked_add(n)?)),
        IpAddr::V6(first) => IpAddr::from(std::net::Ipv6Addr::from(u128::from(first).checked_add(n.into())?)),
    };
    range.contains(&address).then_some(address)
}
