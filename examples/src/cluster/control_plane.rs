use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_api::ApiServer;
use kube_api::auth::{Authentication, AuthorizationMode, RequestHeaders};
use kube_api::node::TlsConnector;
use kube_api::pki::Pki;
use kube_api::serve::{FrontProxies, ServeConfig, serve};
use kube_ctrl::ControllerManager;
use kube_ctrl::certificates::ServingApprover;
use kube_ctrl::cloud::{LocalBalancers, ServiceController};
use kube_ctrl::localpath::{Folders, LocalPathProvisioner, MemoryFolders, PROVISIONER};
use kube_ctrl_metrics::MetricsServer;
use kube_node::VolumeFolders;
use kube_sched::Scheduler;
use kube_store::Store;
use prometheus_client::registry::Registry;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::server::Server;
use super::working::Roles;
use super::{Flags, Parts, Runtime, identities, join, objects, reports};
use crate::agents::{Agents, measurements};
use crate::progress::Progress;
use crate::volumes::{self, LocalFolders};
use crate::{Failure, machine, rights, scheduler};

/// The API server with what the other parts need of it.
pub(super) struct ControlPlane {
    pub(super) api: Server,
    pub(super) pki: Pki,
    pub(super) agents: Arc<Agents<TlsConnector>>,
    pub(super) metrics: MetricsServer,
    roles: Roles,
}

impl ControlPlane {
    /// One that works outside of this process, where `admin` may do everything.
    pub(super) fn outside(admin: Client, pki: Pki) -> Result<Self, Failure> {
        let agents = agents(&pki)?;
        let metrics = MetricsServer::new(kube_ctrl_metrics::Config::default());
        Ok(Self { api: Server::Outside(admin), pki, agents, metrics, roles: Roles::default() })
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
    let config = kube_api::Config {
        service_cidr: flags.service_cidr,
        advertise_address: flags.advertise_address(),
        advertise_port: flags.secure_port,
        service_account_key: Some(pki.service_account_key().into()),
        pack_objects: true,
        ..kube_api::Config::default()
    };
    let (agents, roles) = (agents(&pki)?, Roles::default());
    let metrics = MetricsServer::new(kube_ctrl_metrics::Config::default());
    let (proxies, proxy_client) = identities::front_proxy(&pki)?;
    let mut headers = RequestHeaders::default();
    headers.allowed_names.push(identities::FRONT_PROXY.into());
    let builder = ApiServer::builder(store).config(config).node_connector(agents.clone());
    let builder = builder.aggregated("metrics.k8s.io", "v1beta1", measurements(&metrics));
    let builder = roles.list_in(builder);
    let builder =
        builder.client_authority(pki.ca_pem()).front_proxies(&proxies, headers).proxy_client(proxy_client);
    let builder = flags.encryption.apply(builder).await?;
    let mut authentication = Authentication::default();
    // With these other machines join.
    authentication.bootstrap_tokens = true;
    let builder = builder.priority_and_fairness().authentication(authentication);
    let api = builder.authorization(flags.authorization_mode.iter().copied()).build().await?;
    listen(flags, &pki, proxies, &api, parts).await?;
    progress.ready("kube-apiserver", &flags.server());
    let control_plane = ControlPlane { api: Server::Inside(api), pki, agents, metrics, roles };
    grant(flags, &control_plane).await?;
    if flags.authorization_mode.contains(&AuthorizationMode::Rbac) {
        // Given by an earlier version. Here each controller acts as its own account.
        rights::revoke_controllers(&control_plane.admin()).await?;
    }
    controllers(flags, &control_plane, parts, progress).await?;
    scheduler(&control_plane, parts, progress).await?;
    Ok(control_plane)
}

fn agents(pki: &Pki) -> Result<Arc<Agents<TlsConnector>>, Failure> {
    Ok(Arc::new(Agents::new(TlsConnector::new(&identities::kubelet_client(pki)?, pki.ca_pem())?)))
}

/// Gives the parts of a cluster their rights, which Kubernetes has no roles for.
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
    api: &ApiServer,
    parts: &mut Parts,
) -> Result<(), Failure> {
    let tls = proxies.tls_config(&identities::api_server(flags, pki)?)?;
    let mut config = ServeConfig::default();
    config.front_proxies = Some(proxies);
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
    control_plane: &ControlPlane,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let client = control_plane.client("system:kube-controller-manager", &[]);
    let config = kube_ctrl::Config {
        root_ca: control_plane.pki.ca_pem().into(),
        cluster_cidr: flags.cluster_cidr.to_string(),
        ..kube_ctrl::Config::default()
    };
    make_class(&control_plane.admin()).await?;
    let manager = ControllerManager::new(client, config).acting_as(control_plane.accounts());
    let mut manager = with_volumes(flags, with_addresses(flags.load_balancer_cidr, manager));
    if let Some(authority) = identities::signer(&control_plane.pki)? {
        manager = manager.signing(authority);
    }
    let (ready, counted, mut metrics) = (manager.ready(), kube_ctrl::Metrics::default(), Registry::default());
    counted.register(&mut metrics);
    let manager = manager.counting(counted);
    control_plane.roles.controllers.begin(ready.clone());
    reports::serve(("kube-controller-manager", 10257), ready.clone(), metrics, control_plane, parts);
    parts.spawn("kube-controller-manager", manager.run(parts.shutdown.clone()));
    until(ready).await?;
    progress.ready("kube-controllers", &format!("{} controllers", kube_ctrl::controllers().len()));
    Ok(())
}

/// Makes the storage class of the machines' folders.
pub(super) async fn make_class(admin: &Client) -> Result<(), Failure> {
    let classes = objects::all::<StorageClass>(admin);
    let known = classes.list(&ListParams::default()).await?.items;
    objects::create(&classes, volumes::class(!objects::has_default(&known, volumes::DEFAULT))).await?;
    let ours = known.iter().filter(|class| class.data["provisioner"] == PROVISIONER);
    // Those of earlier versions name no nodes.
    for class in ours.filter(|class| class.data["allowedTopologies"].is_null()) {
        let patch = Patch::Merge(json!({"allowedTopologies": volumes::topologies()}));
        classes.patch(&class.name_any(), &PatchParams::default(), &patch).await?;
    }
    Ok(())
}

/// Adds what a cluster without a cloud needs once: addresses as load balancers, and certificates for the agents of machines that join.
pub(super) fn with_addresses(range: IpNet, manager: ControllerManager) -> ControllerManager {
    let manager = manager.with_account("service-controller", move |informers| {
        ServiceController::new(informers, Arc::new(LocalBalancers::new(informers.get(), range)))
    });
    manager.with_account(join::APPROVER, ServingApprover::new)
}

/// Adds folders of this machine as volumes.
pub(super) fn with_volumes(flags: &Flags, manager: ControllerManager) -> ControllerManager {
    let simulated: Arc<dyn Folders> = Arc::new(MemoryFolders::default());
    let folders: Arc<dyn Folders> = match flags.runtime() {
        Runtime::Fake => simulated.clone(),
        _ => Arc::new(LocalFolders(VolumeFolders::new(flags.data_dir.join("volumes")))),
    };
    let others: Vec<String> = (0..flags.nodes).map(|n| format!("fake-{n}")).collect();
    manager
        .with_account(rights::PROVISIONER, move |informers| {
            LocalPathProvisioner::new(informers, [machine::host_name()], folders)
        })
        .with_account(rights::PROVISIONER, move |informers| {
            LocalPathProvisioner::new(informers, others, simulated)
        })
}

async fn scheduler(
    control_plane: &ControlPlane,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let client = control_plane.client("system:kube-scheduler", &[]);
    let (config, mut metrics) = (kube_sched::Config::default(), Registry::default());
    config.metrics.register(&mut metrics);
    let scheduler = Scheduler::new(client, config)?;
    let (ready, shutdown) = (scheduler.ready(), parts.shutdown.clone());
    control_plane.roles.scheduler.begin(ready.clone());
    reports::serve(("kube-scheduler", scheduler::PORT), ready.clone(), metrics, control_plane, parts);
    parts.spawn("kube-scheduler", async move {
        scheduler.run(shutdown).await;
        Ok::<_, Failure>(())
    });
    until(ready).await?;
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
