//! Starts the in-process control plane through [`Cluster::builder`]. Also holds the setup that it shares with
//! the static pod control plane.

pub(crate) mod api_server_names;
mod controllers;
pub(crate) mod machine_controllers;
pub(crate) mod metrics_api;
mod missing_ingress_class;
mod options;
pub(crate) mod version;

use std::sync::Arc;
use std::time::Duration;

use kube_api::auth::RequestHeaders;
use kube_api::internal::BuilderExt;
use kube_api::pki::Pki;
use kube_api::serve::{FrontProxies, ServeConfig, serve};
use kube_cluster_compose::{
    BackgroundRuntime, Builder, Cluster, ComponentAssembler, Failure, TaskSupervisor, rbac,
};
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::node_role::{bind, wildcard_address};
use kube_cluster_programs::progress::Progress;
use kube_ctrl::ControllerManager;
use kube_ctrl::cloud::{CloudConfig, LocalBalancers, ServiceController};
use kube_ctrl::internal::with_built_in;
use rustix::process::{getpriority_process, setpriority_process};

use super::store::{OpenedStore, quota, server};
use super::{bootstrap, certificates, storage};
use crate::config::store_spec::StoreSpec;
use crate::resolve::specs::{ControlPlaneSpec, ControllersSpec, StorageSpec};
use crate::state::pki;
use controllers::InProcessControllers;
use missing_ingress_class::MissingIngressClassController;

/// The ServiceAccount name with which a controller uses the controller manager's own client.
const MANAGERS_OWN_ACCOUNT: &str = "";

/// A handle to this machine's API server (in-process or static pod) and the cluster CA.
pub(crate) struct ControlPlaneHandle {
    pub(crate) assembly: ComponentAssembler,
    pub(crate) pki: Pki,
}

/// Runs the setup that precedes the control plane, whether it runs in-process or as static pods.
pub(crate) async fn prepare(spec: &ControlPlaneSpec, supervisor: &TaskSupervisor) -> Result<(), Failure> {
    if !spec.store.is_external {
        supervisor.spawn_until_shutdown("store quota", quota::run(spec.node.data_dir.clone()));
    }

    // An in-process control plane reports invalid arguments when it starts, but a static pod would only crash.
    if spec.static_pods {
        spec.arguments.check().await.with_kind(ErrorKind::InvalidConfig)?;
    }
    Ok(())
}

/// Starts the in-process control plane. The returned cluster has no nodes yet.
pub(crate) async fn start(
    spec: &ControlPlaneSpec,
    store: OpenedStore,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<(ControlPlaneHandle, Cluster), Failure> {
    // The cluster supervises the wrapped store, but a wrapper may not forward its failure.
    kube_cluster_compose::store::supervise(store.inner.clone(), supervisor);
    if spec.store.is_external {
        server::serve_for_backups(&spec.node.data_dir, store.inner, supervisor).await;
    } else {
        let serving = server::serve(spec, store.inner, supervisor.shutdown(), progress).await?;
        supervisor.spawn("etcd", serving);
    }

    let pki = pki::open(&spec.node.data_dir)?;
    let controllers = InProcessControllers::new(spec)?;

    let builder = Cluster::builder().store(store.wrapped.clone());
    let (proxies, builder) = with_api_server(builder, spec, &pki, supervisor)?;
    let mut builder = controllers.configure(builder).await.with_kind(ErrorKind::InvalidConfig)?;
    if spec.arguments.has_metrics_api {
        builder = builder.metrics_api();
    }

    // The caller's changes come after the machine's, so that they can override those.
    let builder = spec.customize.apply(builder).supervisor(with_controller_threads(supervisor)?);

    let mut startup = builder.start_api_server().await?;
    if !Arc::ptr_eq(startup.cluster().store(), &store.wrapped) {
        let cause = "CustomBackends::cluster has replaced the store, which backups would miss: use CustomBackends::store";
        return Err(ErrorKind::InvalidConfig.because(cause));
    }

    let control_plane = ControlPlaneHandle { assembly: startup.cluster().assembly().clone(), pki };
    listen(spec, &control_plane, proxies, startup.cluster().api()).await?;
    progress.ready("kube-apiserver", &spec.endpoint.url());

    install_objects(spec, &control_plane.assembly).await;
    controllers.start(&mut startup, &control_plane, progress).await?;
    if controllers.is_elected {
        drain_on_shutdown(startup.cluster().api().clone(), supervisor);
    }

    let cluster = startup.finish().await?;
    Ok((control_plane, cluster))
}

/// Takes a stopping API server out of the `kubernetes` Service, so that pods use the others at once.
fn drain_on_shutdown(api: kube_api::ApiServer, supervisor: &TaskSupervisor) {
    let shutdown = supervisor.shutdown();
    supervisor.spawn_infallible("API server endpoint", async move {
        shutdown.cancelled().await;
        api.drain(Duration::ZERO).await;
    });
}

/// Gives the controllers and the scheduler threads that get about a quarter of the CPU time while the API server
/// needs it. After a restart, the nodes' connections and Leases are more urgent than the controllers' lists.
fn with_controller_threads(supervisor: &TaskSupervisor) -> std::io::Result<TaskSupervisor> {
    const NICE_INCREMENT: i32 = 5;

    // On Linux, both calls apply to the calling thread.
    let nice = getpriority_process(None)? + NICE_INCREMENT;
    let runtime = BackgroundRuntime::start("controllers", move || {
        // A thread whose priority stays as it is still works.
        let _ = setpriority_process(None, nice);
    })?;

    runtime.handle().spawn(kube_cluster_programs::collect_periodically());
    Ok(supervisor.with_background_runtime(runtime))
}

fn compaction_interval(store: &StoreSpec) -> Duration {
    if store.custom.is_some() {
        kube_api::Config::default().compaction_interval
    } else if store.is_external {
        store.etcd.compaction_interval()
    } else {
        // The built-in stores compact themselves.
        Duration::ZERO
    }
}

/// Adds the API server's settings to `builder`. Also returns the trusted front proxies, which its listener needs.
fn with_api_server(
    builder: Builder,
    spec: &ControlPlaneSpec,
    pki: &Pki,
    supervisor: &TaskSupervisor,
) -> Result<(FrontProxies, Builder), Failure> {
    let (proxies, proxy_client) = pki::front_proxy(pki)?;
    let mut headers = RequestHeaders::default();
    headers.allowed_names.push(pki::FRONT_PROXY.into());

    let options = spec.arguments.api_server_options()?;
    let config = kube_api::Config {
        service_cidr: spec.node.ranges.services,
        secondary_service_cidr: spec.node.ranges.second_services,
        compaction_interval: compaction_interval(&spec.store),
        advertise_address: spec.endpoint.address.ip(),
        advertise_port: spec.endpoint.address.port(),
        service_account_key: Some(pki.service_account_key().into()),
        ..options.config().with_kind(ErrorKind::InvalidConfig)?
    };

    let ca = pki.ca_pem().to_owned();
    let trusted = proxies.clone();
    let supervisor = supervisor.clone();

    let builder = builder.api_config(|api| *api = config).try_api_server(|api| async move {
        let applied = options.apply(api).await.with_kind(ErrorKind::InvalidConfig)?;
        let api = applied.builder;
        let audit = applied.audit;

        if let Some(sink) = audit {
            let shutdown = supervisor.shutdown();
            supervisor.spawn_infallible("audit", async move {
                shutdown.cancelled().await;
                sink.flush().await;
            });
        }
        Ok(api.client_authority(ca).front_proxies(&trusted, headers).proxy_client_files(proxy_client))
    });

    let builder = builder.node_connector(Arc::new(pki::kubelet_connector(pki)?));
    Ok((proxies, builder))
}

/// Serves the API over TLS and writes the admin kubeconfig.
async fn listen(
    spec: &ControlPlaneSpec,
    control_plane: &ControlPlaneHandle,
    proxies: FrontProxies,
    api: &kube_api::ApiServer,
) -> Result<(), Failure> {
    let ControlPlaneHandle { assembly, pki } = control_plane;

    let tls = proxies.tls_config(&certificates::api_server(&spec.certificates, pki)?)?;
    let mut config = ServeConfig::default();
    pki::reload_api_server_certificate(pki, &mut config)?;

    let listener = bind(wildcard_address(spec.endpoint.address.port())).await?;
    let supervisor = assembly.supervisor();
    let serving = serve(listener, tls, api.clone(), config, supervisor.shutdown());
    let api = api.clone();
    supervisor.spawn_infallible("kube-apiserver", async move {
        serving.await;
        api.flush_traces().await;
    });

    certificates::write_admin(&spec.certificates, pki)
}

async fn install_objects(spec: &ControlPlaneSpec, assembly: &ComponentAssembler) {
    if spec.has_rbac {
        assembly.grant_addon_roles().await;
        // Revokes the shared controller role that an earlier release granted. Each controller uses its own
        // ServiceAccount instead.
        assembly
            .reconcile_once("the controllers' former role", |admin| async move {
                rbac::revoke_controllers(&admin).await
            })
            .await;
    }

    ensure_storage_classes(&spec.controllers.storage, assembly).await;
}

/// Adds the cluster-wide controllers that a cluster without a cloud provider needs: load balancer IP
/// allocation, warnings of unserved Ingresses, and CSR approval and volume provisioning for joined nodes.
pub(crate) fn with_cluster_controllers(
    spec: &ControllersSpec,
    mut manager: ControllerManager,
) -> ControllerManager {
    if spec.load_balancers.is_enabled {
        let cidr = spec.load_balancers.cidr;
        let explicit_range = spec.load_balancers.range;
        let mut cloud = CloudConfig::default();
        cloud.load_balancers_on_nodes = spec.load_balancers.on_nodes;

        manager = with_built_in(manager, "service-controller", move |informers| {
            let balancers = match explicit_range {
                Some((first, last)) => LocalBalancers::between(informers.get(), first, last),
                None => LocalBalancers::new(informers.get(), cidr),
            };
            ServiceController::new(informers, Arc::new(balancers), &cloud)
        });
    }

    manager = with_built_in(manager, MANAGERS_OWN_ACCOUNT, MissingIngressClassController::new);

    let approver = api_server_names::approver(spec.reserved_names.clone());
    manager = with_built_in(manager, bootstrap::rbac::APPROVER, approver);

    if spec.storage.is_enabled {
        manager = storage::with_worker_provisioner(&spec.storage, manager);
    }
    manager
}

/// Adds this machine's local volume provisioners, unless local storage is disabled.
pub(crate) fn with_local_provisioners(spec: &StorageSpec, manager: ControllerManager) -> ControllerManager {
    if spec.is_enabled { storage::with_local_provisioners(spec, manager) } else { manager }
}

/// Creates the built-in StorageClasses, unless local storage is disabled.
pub(crate) async fn ensure_storage_classes(spec: &StorageSpec, assembly: &ComponentAssembler) {
    if spec.is_enabled {
        assembly
            .reconcile(
                "the StorageClasses",
                |admin| async move { storage::ensure_storage_classes(&admin).await },
            )
            .await;
    }
}
