//! Starts a control plane node's components in dependency order.

use std::sync::Arc;

use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::data_dir::DataDir;
use kube_cluster_programs::failure::{Error, ErrorKind, ResultExt};
use kube_cluster_programs::progress::Progress;

use super::lifecycle::{Interrupted, Lifecycle, RunningMachine};
use super::{self_check, summary};
use crate::components::bootstrap::rbac;
use crate::components::control_plane::{
    self, ControlPlaneHandle, api_server_names, machine_controllers, metrics_api, version,
};
use crate::components::gateway_forwarding::GatewayForwarding;
use crate::components::ha::shared_store;
use crate::components::health::HealthBoard;
use crate::components::identity::cluster::ClusterLifetime;
use crate::components::maintenance::deleted_namespaces::{self, ApiServerStore};
use crate::components::node::{self, ControlPlaneHosting, mesh, simulated};
use crate::components::store::{self, OpenedStore};
use crate::components::{
    addons, certificates, disabled, encryption, host_setup, identity, ingress, maintenance, rollout,
    settings, static_pods, virtual_ips,
};
use crate::config::store_spec::StoreSpec;
use crate::config::{MachineConfig, ResolvedSettings};
use crate::host::local_node::LocalNode;
use crate::host::{copied_mounts, neighbors, rootless};
use crate::procedures::admin::volume::path_update;
use crate::resolve::membership::check_shared_flags;
use crate::resolve::settings::SettingsSpec;
use crate::resolve::specs::CertificatesSpec;
use crate::resolve::{AwaitingCidrs, AwaitingSettings, ResolvedMachine, StartupFacts, ranges};
use crate::state::history::DataDirState;
use crate::state::membership::ControlPlaneMembership;
use crate::state::{former_join, last_runtime, node_name, role, store_kind};

/// Checks the configuration and the data directory without writing, and adds the settings that it remembers.
pub(super) fn inspect(machine: MachineConfig) -> Result<(MachineConfig, DataDir), Failure> {
    // Reject a joined machine before taking the data directory's lock, which the joined node's process may hold.
    role::refuse_joined(&machine.data_dir)?;
    let machine = machine.for_start()?;

    let dir = DataDir::inspect(&machine.data_dir)?;
    neighbors::refuse_copy_of_running(&machine.data_dir)?;
    let machine = former_join::with_former_settings(last_runtime::apply(machine))?;
    last_runtime::check(&machine)?;
    // A newer format is refused before the record is written.
    dir.check()?;
    DataDirState::read(&machine.data_dir)?;

    // Earlier releases started with such a flag, so a refusal would stop the machine in an upgrade.
    if let Some(record) = ControlPlaneMembership::read(&machine.data_dir)?
        && let Err(error) = check_shared_flags(&machine, &record)
    {
        tracing::warn!("{error}");
    }
    Ok((machine, dir))
}

/// Runs the machine that creates the cluster.
pub(super) async fn run(machine: MachineConfig, lifecycle: &Lifecycle) -> Result<(), Failure> {
    let (machine, dir) = inspect(machine)?;
    neighbors::refuse_second_runtime(&machine)?;
    copied_mounts::clear(&machine.data_dir);
    lifecycle.keep_lock(dir.open()?);

    let fallback_runtime = rootless::select_runtime(&machine, &lifecycle.progress()).await?;
    let machine = MachineConfig { backends: machine.backends.opening_store_once(), ..machine };

    let store_spec = StoreSpec::new(&machine);
    tokio::select! {
        biased;
        checked = store_kind::check_custom(&store_spec) => checked?,
        () = lifecycle.shutdown.cancelled() => return Err(Interrupted.into()),
    }

    let node_name = node_name::resolve_and_save(&machine)?;
    let pending = AwaitingCidrs::new(machine, StartupFacts { node_name, fallback_runtime })?;
    maintenance::prepare(&pending.data_dir_spec(), &lifecycle.progress()).await?;

    lifecycle
        .run(async |supervisor, progress| {
            let started = start(pending, lifecycle, supervisor, progress).await;
            dir.record_created();
            started
        })
        .await
}

/// Writes the certificates and kubeconfigs that the components need to run as separate processes.
///
/// # Errors
/// Fails if the data directory is not writable, or belongs to a machine that has joined a cluster.
pub fn write_certificates(machine: MachineConfig) -> Result<(), Error> {
    role::refuse_joined(&machine.data_dir)?;
    let dir = DataDir::inspect(&machine.data_dir)?;
    dir.make_private()?;
    if !dir.is_ours() {
        dir.claim()?;
    }

    let machine = node_name::apply(machine.normalized_if_valid());
    let machine = ranges::load_saved(&machine)?.unwrap_or(machine);
    certificates::write_all(&CertificatesSpec::detect(&machine))?;
    dir.record_created();
    Ok(())
}

async fn start(
    pending: AwaitingCidrs,
    lifecycle: &Lifecycle,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<RunningMachine, Failure> {
    let pending = pending.open_custom_runtime().await?;
    let node = pending.provisional_node();
    let store_spec = pending.in_process_store();
    progress.say(&summary::greeting(&node, store_spec.as_ref()));
    if cfg!(debug_assertions) {
        progress.say(&summary::unoptimized_notice(std::env::var("CARGO_MANIFEST_DIR").ok().as_deref()));
    }

    let store = match &store_spec {
        None => None,
        Some(spec) => {
            // The static pods of an earlier start may still run, and use the same store.
            static_pods::stop(&node, &static_pods::generated_roles(&node.manifests())).await?;
            Some(open_store(spec, &node, lifecycle, progress).await?)
        }
    };

    let (pending, is_first_start) =
        pending.resolve_cidrs(store.as_ref().map(|store| &*store.wrapped), progress).await?;
    let (machine, control_plane) =
        start_control_plane(pending, store, lifecycle, supervisor, progress).await?;

    let admin = control_plane.assembly.admin();
    if is_first_start && machine.has_demo {
        self_check::run(&machine, &admin, progress).await;
    }

    // Clients may already have overloaded the API server, which is no reason to stop it.
    match summary::summary(&machine, &admin).await {
        Ok(summary) => progress.say(&summary),
        Err(error) => tracing::warn!(%error, "failed to read the startup summary"),
    }

    let stop_message = format!("stopping{}", summary::shutdown_note(&machine));
    Ok(RunningMachine { machine, assembly: control_plane.assembly, stop_message })
}

pub(super) async fn open_store(
    spec: &StoreSpec,
    node: &LocalNode,
    lifecycle: &Lifecycle,
    progress: &mut Progress,
) -> Result<OpenedStore, Failure> {
    let mut store = store::open(spec, progress).await?;
    lifecycle.keep_store(store.release.clone());

    if spec.is_external {
        shared_store::admit(&*store.wrapped, node).await?;
    }
    store.lifetime = identity::store::admit(&*store.wrapped, spec).await?;
    Ok(store)
}

/// Starts a control plane node, whether it created the cluster or joined it. Without a `store`, the
/// components run as static pods.
pub(super) async fn start_control_plane(
    pending: AwaitingSettings,
    store: Option<OpenedStore>,
    lifecycle: &Lifecycle,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<(Arc<ResolvedMachine>, ControlPlaneHandle), Failure> {
    store_kind::save(&pending.store());
    mesh::check(&pending.requested_network())?;

    // Only the machine that sets the virtual IPs checks them. The merged settings do not show which one that is.
    let requests_virtual_ips = pending.requests_virtual_ips();
    let machine = pending.resolve_settings(store.as_ref().map(|store| &*store.wrapped)).await?;

    let firewall = host_setup::start(&machine.host, supervisor, progress).await?;
    if requests_virtual_ips {
        virtual_ips::check(&machine.virtual_ips).with_kind(ErrorKind::InvalidConfig)?;
        refuse_used_addresses(&machine.settings).await?;
    }

    encryption::prepare(&machine.encryption)?;
    version::prepare(&machine.version)?;
    control_plane::prepare(&machine.control_plane, supervisor).await?;

    let api_server_store = match &store {
        Some(store) => ApiServerStore::InProcess(store.wrapped.clone()),
        None => ApiServerStore::Remote(Box::new(machine.control_plane.store.clone())),
    };

    let health = &lifecycle.health;
    let forwarding = &GatewayForwarding::default();
    let handle = match store {
        Some(store) => start_in_process(&machine, store, lifecycle, forwarding, supervisor, progress).await?,
        None => {
            let handle = static_pods::start(
                &machine.static_pods,
                &machine.node,
                health,
                forwarding,
                supervisor,
                progress,
            )
            .await?;

            // The etcd pod keeps its store on disk.
            publish_lifetime(&handle, ClusterLifetime::Lasting).await;
            handle
        }
    };

    if let Some(firewall) = firewall {
        firewall.watch(&handle.assembly);
    }
    let admin = handle.assembly.admin();
    deleted_namespaces::start(&machine.maintenance, &machine.encryption, api_server_store, admin, supervisor);
    start_cluster_services(&machine, &handle, health, forwarding, supervisor, progress).await?;
    Ok((machine, handle))
}

/// Starts the control plane in this process, and then the machine's nodes.
async fn start_in_process(
    machine: &ResolvedMachine,
    store: OpenedStore,
    lifecycle: &Lifecycle,
    forwarding: &GatewayForwarding,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<ControlPlaneHandle, Failure> {
    let spec = &machine.control_plane;
    shared_store::record(spec)?;

    let lifetime = store.lifetime;
    let (handle, cluster) = control_plane::start(spec, store, supervisor, progress).await?;
    publish_lifetime(&handle, lifetime).await;

    let hosting = ControlPlaneHosting::InProcess { pki: &handle.pki, command: lifecycle.visible_command() };
    node::start_and_wait(&machine.node, &handle.assembly, hosting, &lifecycle.health, forwarding, progress)
        .await?;
    simulated::start(&machine.simulated_nodes, cluster, progress).await?;

    // A single control plane node already runs the machine's controllers in its controller manager, so only the
    // label is left. An HA member runs them separately, under their own Lease.
    if ControlPlaneMembership::read(&spec.node.data_dir)?.is_some() {
        machine_controllers::start(spec, &handle).await?;
    } else {
        machine_controllers::label_node(spec, &handle.assembly).await;
    }
    Ok(handle)
}

/// Asks the LAN about a new cluster's virtual IPs. A later change is checked by its rollout.
async fn refuse_used_addresses(spec: &SettingsSpec) -> Result<(), Failure> {
    if spec.sources.inherited.is_some() || DataDirState::read(&spec.node.data_dir)?.has_objects() {
        return Ok(());
    }

    let checked = virtual_ips::check_unused(&ResolvedSettings::default(), &spec.cluster).await;
    checked
        .map_err(|cause| format!("--virtual-ip and --load-balancer-range need unused addresses: {cause}"))
        .with_kind(ErrorKind::AddressInUse)
}

/// Records in the cluster's identity whether its store is ephemeral.
async fn publish_lifetime(handle: &ControlPlaneHandle, lifetime: ClusterLifetime) {
    handle
        .assembly
        .reconcile_once("the cluster's identity", move |admin| {
            identity::cluster::set_lifetime(admin, lifetime)
        })
        .await;
}

/// Starts the components that need a running API server and node.
async fn start_cluster_services(
    machine: &ResolvedMachine,
    handle: &ControlPlaneHandle,
    health: &HealthBoard,
    forwarding: &GatewayForwarding,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let assembly = &handle.assembly;
    let control_plane = &machine.control_plane;

    Box::pin(rollout::propose_at_start(&machine.settings, assembly.admin_without_retries())).await;
    settings::SettingsFollower::new(&machine.settings, assembly).restart_if_changed().await?;
    settings::publish(&machine.settings, assembly).await;
    rbac::allow_joining(control_plane, handle).await?;

    virtual_ips::start(&machine.virtual_ips, assembly, forwarding, health, progress);
    disabled::clean_up_cluster(&machine.host.disabled, assembly).await;
    api_server_names::publish(&control_plane.node.name, &control_plane.controllers.reserved_names, assembly)
        .await;

    Box::pin(path_update::start(&control_plane.node, assembly)).await;
    encryption::start(&machine.encryption, assembly.admin(), supervisor);
    metrics_api::start(control_plane, assembly, progress).await;
    ingress::start(&machine.ingress, assembly, Some(handle), forwarding, health, progress).await?;
    addons::start(&machine.addons, assembly.admin(), health, supervisor)
}

#[cfg(test)]
mod tests {
    use kube_store::{Config, MemoryStore, StoreExt};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::config::{CustomBackends, MachineConfig, RuntimeChoice};

    #[tokio::test]
    async fn custom_store_over_existing_cluster_must_have_its_objects() {
        let dir = tempfile::tempdir().unwrap();
        DataDirState::default().write(dir.path()).unwrap();
        std::fs::create_dir(dir.path().join("store")).unwrap();
        std::fs::write(dir.path().join("store/00000001.log"), "").unwrap();

        let store: Arc<dyn kube_store::Store> =
            Arc::new(MemoryStore::with_config(Config::default()).unwrap());
        let opened = store.clone();
        let mut machine = MachineConfig::new(dir.path());
        machine.node.runtime = Some(RuntimeChoice::Fake);
        machine.backends = CustomBackends::default().store(move |_| std::future::ready(Ok(opened.clone())));

        // The cancelled token keeps a start that passes the checks from touching the host.
        let shutdown = CancellationToken::new();
        shutdown.cancel();
        let refusal = crate::run(machine.clone(), shutdown).await.unwrap_err().to_string();
        assert!(refusal.contains("own store is empty"), "{refusal}");
        assert!(!DataDirState::read(dir.path()).unwrap().external_store);

        store.put("/registry/core/namespaces/default", "{}".to_owned()).await.unwrap();
        store_kind::check_custom(&StoreSpec::new(&machine)).await.unwrap();
    }
}
