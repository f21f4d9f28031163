//! Starts a control plane node's components in dependency order.

use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::data_dir::DataDir;
use kube_cluster_programs::progress::Progress;
use tokio_util::sync::CancellationToken;

use super::lifecycle::{self, RunningMachine};
use super::{self_check, summary};
use crate::components::bootstrap::rbac;
use crate::components::control_plane::{self, ControlPlaneHandle, api_server_names, metrics_api};
use crate::components::health::HealthBoard;
use crate::components::node::{self, ControlPlaneHosting, mesh, simulated};
use crate::components::store::{self, OpenedStore};
use crate::components::{
    self, addons, disabled, encryption, host_setup, ingress, maintenance, static_pods, virtual_ips,
};
use crate::config::MachineConfig;
use crate::host::{neighbors, rootless};
use crate::resolve::settings::SettingsSpec;
use crate::resolve::{membership, ranges, settings};
use crate::state::history::DataDirState;
use crate::state::settings::PublishedSettings;
use crate::state::{former_join, last_runtime, node_name, pki, role, store_kind};

/// Creates a cluster in the data directory, or resumes the existing one, and runs it until `shutdown`.
/// Containers keep running after shutdown.
///
/// # Errors
/// Fails if the configuration is invalid, or if a component fails to start or fails later.
pub async fn run(mut machine: MachineConfig, shutdown: CancellationToken) -> Result<(), Failure> {
    // Reject a joined machine before taking the data directory's lock, which the joined node's process may hold.
    role::refuse_joined(&machine.data_dir)?;
    machine.validate()?;

    let dir = DataDir::inspect(&machine.data_dir)?;
    neighbors::refuse_copy_of_running(&machine.data_dir)?;
    last_runtime::load_into(&mut machine);
    let mut machine = former_join::with_former_settings(machine)?;
    last_runtime::check(&machine)?;
    // A newer format is refused before the record is written.
    dir.check()?;
    DataDirState::read(&machine.data_dir)?;
    let _lock = dir.open()?.hold_until_exit();

    rootless::select_runtime(&mut machine).await?;
    store_kind::check_custom(&mut machine).await?;
    node_name::resolve_and_save(&mut machine)?;
    let mut machine = membership::with_membership(machine)?;
    machine.maintenance.addons_dir.clone_from(&machine.control_plane.addons_dir);
    maintenance::prepare(&machine).await?;

    lifecycle::run(shutdown, async |health, supervisor, progress| {
        let started = start(machine, health, supervisor, progress).await;
        dir.record_created();
        started
    })
    .await
}

/// Writes the certificates and kubeconfigs that the components need to run as separate processes.
///
/// # Errors
/// Fails if the data directory is not writable, or belongs to a machine that has joined a cluster.
pub fn write_certificates(mut machine: MachineConfig) -> Result<(), Failure> {
    role::refuse_joined(&machine.data_dir)?;
    let dir = DataDir::inspect(&machine.data_dir)?;
    dir.make_private()?;
    if !dir.is_ours() {
        dir.claim()?;
    }

    node_name::load_into(&mut machine);
    pki::write_all(&ranges::load_saved(&machine)?.unwrap_or(machine))?;
    dir.record_created();
    Ok(())
}

async fn start(
    machine: MachineConfig,
    health: &HealthBoard,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<RunningMachine, Failure> {
    progress.say(&summary::greeting(&machine));
    if cfg!(debug_assertions) {
        progress.say(&summary::unoptimized_notice(std::env::var("CARGO_MANIFEST_DIR").ok().as_deref()));
    }
    let store = match machine.control_plane.static_pods {
        true => None,
        false => {
            static_pods::stop(&machine, &static_pods::generated_roles(&machine.manifests())).await?;
            Some(store::open(&machine, progress).await?)
        }
    };
    let (mut machine, is_first_start) =
        ranges::resolve_and_save(&machine, store.as_ref().map(|store| &*store.wrapped), progress).await?;
    let (settings, control_plane) =
        start_control_plane(&mut machine, None, store, health, supervisor, progress).await?;
    let admin = control_plane.assembly.admin();
    // The demo needs an untainted node and relies on the built-in components.
    if is_first_start
        && machine.control_plane.demo
        && !machine.roles.has_taints()
        && machine.cluster.disable.is_empty()
    {
        self_check::run(&machine, &admin, progress).await;
    }
    progress.say(&summary::summary(&machine, &admin).await?);
    let stop_message = format!("stopping{}", summary::shutdown_note(&machine));
    Ok(RunningMachine { machine, settings, assembly: control_plane.assembly, stop_message })
}

/// Starts a control plane node, whether it created the cluster or joined it. Without a `store`, the
/// components run as static pods.
pub(crate) async fn start_control_plane(
    machine: &mut MachineConfig,
    inherited: Option<PublishedSettings>,
    store: Option<OpenedStore>,
    health: &HealthBoard,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<(SettingsSpec, ControlPlaneHandle), Failure> {
    store_kind::save(machine);
    let declares_virtual_ips =
        machine.cluster.virtual_ip.is_some() || machine.cluster.load_balancer_range.is_some();
    mesh::check(machine)?;
    let settings = settings::resolve(machine, inherited, store.as_ref().map(|store| &*store.wrapped)).await?;
    let machine = &*machine;
    host_setup::start(machine, supervisor, progress).await?;
    if declares_virtual_ips {
        virtual_ips::check(machine)?;
    }
    control_plane::prepare(machine, supervisor).await?;
    let control_plane = match store {
        Some(store) => {
            let (handle, cluster) = control_plane::start(machine, store, supervisor, progress).await?;
            let hosting = ControlPlaneHosting::InProcess(&handle.pki);
            node::start_and_wait(machine, &handle.assembly, hosting, health, progress).await?;
            simulated::start(machine, cluster, progress).await?;
            handle
        }
        None => static_pods::start(machine, health, supervisor, progress).await?,
    };
    let assembly = &control_plane.assembly;
    components::settings::restart_if_changed(&settings, assembly).await?;
    components::settings::publish(&settings, assembly).await;
    rbac::allow_joining(machine, &control_plane).await?;
    virtual_ips::start(machine, assembly, progress);
    disabled::clean_up_cluster(machine, assembly).await;
    api_server_names::publish(machine, assembly).await;
    encryption::start(machine, assembly.admin(), supervisor);
    metrics_api::start(machine, assembly, progress).await;
    ingress::start(machine, assembly, Some(&control_plane), progress).await?;
    addons::start(machine, assembly.admin(), health, supervisor)?;
    Ok((settings, control_plane))
}
