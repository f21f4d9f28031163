//! `cluster --clean`: removes a machine's pods, and undoes its changes to the host.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::{DataDir, DataDirRecord, generated_names};
use kube_cluster_programs::failure::{Error, ErrorKind, ResultExt};
use kube_cluster_programs::host;
use kube_cluster_programs::node_role::{open_cri, pod_network, reopen_embedded};
use kube_cluster_programs::state_dir::StateDir;
use kube_netproxy::{Dataplane, Nftables};
use kube_node::internal::network::mesh::Router;
use kube_node::seam::{ContainerFilter, Runtime, SandboxFilter, SandboxStatus};
use kube_node::{LocalVolumes, VolumeFolders};
use kube_shared_transport::host_network;

use crate::components::node::mesh;
use crate::components::{dns, host_setup};
use crate::config::{MachineConfig, RuntimeChoice, local_storage};
use crate::host::mounts::unmount_pod_mounts;
use crate::host::neighbors::Neighbors;
use crate::host::orphans::{self, Orphans};
use crate::host::pod_network::PodNetworkSpec;
use crate::host::{privileges, rootless, standard_paths};
use crate::procedures::report::{Report, Reporter};
use crate::procedures::termination::terminate;
use crate::resolve::custom_runtime;
use crate::state::last_runtime::{self, LastRuntime};
use crate::state::volume_dirs::{self, owner::other_owner};

/// Stops and removes the pods of earlier runs, and reverts the changes to the host. The cluster's state is kept.
/// Each pod terminates as if it were deleted, within [`MachineConfig::max_grace_period`].
/// Pods and network settings that belong to another data directory, such as the original of a copy, stay.
///
/// # Errors
/// Returns an error if the directory is missing, in use or no data directory, or if a cleanup step fails.
/// Also fails if the pods are in a custom runtime, and `machine` neither has it nor names another runtime.
pub async fn clean(machine: MachineConfig) -> Result<Report, Error> {
    let reporter = Reporter::logged();
    perform_clean(machine, &reporter).await?;
    Ok(reporter.finish())
}

/// Runs [`clean`] with the caller's reporter.
pub async fn perform_clean(machine: MachineConfig, reporter: &Reporter) -> Result<(), Failure> {
    suggest_force(&machine.data_dir, reporter);
    check_and_clean(machine, reporter).await
}

async fn check_and_clean(machine: MachineConfig, reporter: &Reporter) -> Result<(), Failure> {
    machine.backends.check_node(&machine.node).with_kind(ErrorKind::InvalidConfig)?;
    if machine.node.concrete_runtime().is_none() {
        let alternative = "stop its containers yourself and pass --runtime";
        last_runtime::check_reaches_pods(&machine.data_dir, &machine.backends, alternative)
            .with_kind(ErrorKind::WrongRuntime)?;
    }

    lock_and_clean(machine, reporter).await
}

/// Like [`clean`], but also removes the embedded runtime's pods whose files have been deleted from the data
/// directory. The directory itself may be gone, if it has left processes.
///
/// # Errors
/// Fails like [`clean`], and while the process of the deleted cluster still runs.
pub async fn force_clean(machine: MachineConfig, reporter: &Reporter) -> Result<(), Failure> {
    let dir = orphans::canonical_path(&machine.data_dir)?;
    let is_ours = DataDir::inspect(&dir)?.is_ours();
    let orphans = Orphans::find(&dir)?;

    if !is_ours && orphans.is_empty() {
        return check_and_clean(machine, reporter).await;
    }
    if is_ours {
        check_and_clean(machine, reporter).await?;
    }

    // The processes go last, because only they prove whose the mounts and the rules are.
    if privileges::is_network_admin() && (orphans.pod_count() > 0 || orphans.shares_network) {
        clean_deleted(&dir, &orphans).await?;
    }
    orphans.kill().await?;

    let count = orphans.pod_count();
    reporter.say(&format!("removed {count} pods whose files were deleted from {}", dir.display()));
    Ok(())
}

/// Reverts the changes to the host that need no record in the data directory.
async fn clean_deleted(dir: &Path, orphans: &Orphans) -> Result<(), Failure> {
    unmount_pod_mounts(dir)?;
    standard_paths::unmount(dir)?;
    standard_paths::unmount_deleted(dir);

    let neighbors = Neighbors::find(dir);
    if !orphans.shares_network || neighbors.real_cluster().is_some() {
        return Ok(());
    }

    // Opening the pod network would create the directory again.
    let empty = tempfile::tempdir()?;
    clean_network(&MachineConfig::new(empty.path()), &neighbors).await
}

/// Points to [`force_clean`] if there are pods that only it removes. This is only a hint, so errors are ignored.
fn suggest_force(dir: &Path, reporter: &Reporter) {
    if let Ok(dir) = orphans::canonical_path(dir)
        && let Ok(orphans) = Orphans::find(&dir)
        && orphans.pod_count() > 0
    {
        reporter.say("pods whose files were deleted still run: add --force to remove them");
    }
}

/// Locks the data directory, finds the runtime that has its pods, and cleans up.
pub(super) async fn lock_and_clean(mut machine: MachineConfig, reporter: &Reporter) -> Result<(), Failure> {
    let dir = machine.data_dir.clone();
    if !dir.exists() {
        return Err(format!("{} does not exist", dir.display()).into());
    }

    let inspected = DataDir::inspect(&dir)?;
    // A directory that a first start would accept has nothing to clean. Any other foreign one is an error.
    if !inspected.is_ours() && inspected.check().is_ok() {
        reporter.say(&format!("no cluster has run in {}; nothing was changed", dir.display()));
        return Ok(());
    }
    inspected.require_ours()?;

    let _lock = StateDir::lock(&dir)?;
    let has_custom_pods = matches!(LastRuntime::read(&dir), Some(LastRuntime::Custom(_)));
    if !has_custom_pods && rootless::has_state(&dir) && Neighbors::find(&dir).running_twin().is_none() {
        return rootless::clean(&dir, machine.max_grace_period).await;
    }

    // The pods are in the runtime of the last start, which the caller need not name again.
    machine = last_runtime::apply(machine);
    if machine.node.concrete_runtime().is_none() {
        machine.node.runtime = MachineConfig::stored(&dir).ok().and_then(|stored| stored.node.runtime);
    }
    last_runtime::check_is_known(&machine)?;

    if LastRuntime::read(&dir) == Some(LastRuntime::UnknownCri) && DataDirRecord::read(&dir).is_none() {
        // An earlier release wrote no record, and only a record can say that the pods are gone.
        inspected.claim()?;
    }
    clean_locked(&machine, reporter).await
}

/// Removes the pods, and then reverts the changes to the host. The caller holds the data directory's lock.
pub(crate) async fn clean_locked(machine: &MachineConfig, reporter: &Reporter) -> Result<(), Failure> {
    let dir = machine.data_dir.canonicalize()?;
    let built_in = built_in_runtime(machine);
    let neighbors = Neighbors::find(&dir).except_runtime(&built_in);
    let host_owner = neighbors.host_owner();

    // The record of an unknown or a custom runtime refuses every other runtime, so it is released with the pods. The
    // pods of an unknown one are reached only if the caller has named it.
    let releases_runtime = match LastRuntime::read(&dir) {
        Some(LastRuntime::UnknownCri) => machine.node.concrete_runtime().is_some(),
        _ => last_runtime::is_custom(machine),
    };

    // A machine that has changed its runtime may have pods in more than one.
    if let Some(opened) = custom_runtime::open(machine).await? {
        let uids = own_pod_uids(&dir, host_owner.as_deref())?;
        remove_pods(opened.runtime, Some(uids), machine.max_grace_period).await?;
    }
    if host_owner.is_none() || neighbors.has_own_pods {
        remove_embedded_pods(machine).await?;
    }
    if let RuntimeChoice::Cri(socket) = built_in {
        let uids = own_pod_uids(&dir, host_owner.as_deref())?;
        let runtime = Arc::new(open_cri(&socket, machine.cgroup_driver()).await?);
        remove_pods(machine.backends.runtime.apply(runtime), Some(uids), machine.max_grace_period).await?;
    }
    if releases_runtime {
        last_runtime::release(&dir)?;
    }

    if !privileges::is_network_admin() || host_network::is_separate() {
        tracing::debug!("skipping the host's mounts and network, which this process cannot change");
        return Ok(());
    }

    unmount_pod_mounts(&dir)?;
    detach_volumes(&dir, host_owner.as_deref()).await?;
    standard_paths::unmount(&machine.data_dir)?;

    if let Some(owner) = host_owner {
        reporter.say(&format!("the pods and the network of {} are left alone", owner.display()));
        return Ok(());
    }
    clean_network(machine, &neighbors).await
}

/// Detaches the loop devices of volumes, except in directories that a copy shares with its original.
async fn detach_volumes(dir: &Path, host_owner: Option<&Path>) -> Result<(), Failure> {
    let shared = host_owner.map(volume_dirs::external).unwrap_or_default();
    let mut dirs = &volume_dirs::external(dir) - &shared;
    dirs.insert(local_storage::default_path(dir));

    for own in dirs.iter().filter(|volumes| other_owner(volumes, dir).is_none()) {
        LocalVolumes::new(VolumeFolders::new(own)).detach_all().await?;
    }
    Ok(())
}

/// Returns the configured runtime or, for a program with its own, the one that ran in the directory before.
fn built_in_runtime(machine: &MachineConfig) -> RuntimeChoice {
    if !machine.backends.has_runtime() {
        return machine.runtime();
    }
    match LastRuntime::read(&machine.data_dir) {
        Some(LastRuntime::Known(runtime)) => runtime,
        Some(LastRuntime::UnknownCri) => machine.node.runtime.clone().unwrap_or(RuntimeChoice::Fake),
        _ => RuntimeChoice::Fake,
    }
}

/// Removes the embedded runtime's pods, including those from before a change to another runtime.
async fn remove_embedded_pods(machine: &MachineConfig) -> Result<(), Failure> {
    let has_sandboxes = !generated_names(&machine.data_dir, "sandboxes").is_empty();
    let is_wrapped =
        built_in_runtime(machine) == RuntimeChoice::Embedded && !machine.backends.runtime.is_empty();
    if !host::is_root() || (!has_sandboxes && !is_wrapped) {
        return Ok(());
    }
    let runtime = reopen_embedded(&machine.data_dir, &[machine.cidrs().pods]).await?;
    remove_pods(machine.backends.runtime.apply(Arc::new(runtime)), None, machine.max_grace_period).await
}

async fn clean_network(machine: &MachineConfig, neighbors: &Neighbors) -> Result<(), Failure> {
    dns::stop_standby().await?;
    host_setup::clean(&machine.data_dir).await?;
    Router::new(mesh::config(&PodNetworkSpec::detect(machine), ""))?.cleanup().await?;
    pod_network(&machine.data_dir, &[machine.cidrs().pods], None)?.cleanup().await?;

    // A simulated cluster has no pod network, but it has rules for its Services.
    if neighbors.in_network().next().is_none() {
        Nftables::new(kube_netproxy::Config::default())?.cleanup().await?;
    }
    Ok(())
}

/// Returns the pods to remove from a runtime that other clients, or the original of a copy, may share.
fn own_pod_uids(dir: &Path, host_owner: Option<&Path>) -> Result<BTreeSet<String>, Failure> {
    let mut uids = kubelet_pod_uids(&dir.join("kubelet/pods"))?;
    if let Some(owner) = host_owner {
        uids.retain(|uid| !owner.join("kubelet/pods").join(uid).exists());
    }
    Ok(uids)
}

/// Returns the UIDs of the pods that have a directory in this cluster's kubelet root.
fn kubelet_pod_uids(dir: &Path) -> Result<BTreeSet<String>, Failure> {
    match std::fs::read_dir(dir) {
        Ok(entries) => Ok(entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(format!("{}: {error}", dir.display()).into()),
    }
}

/// Stops and removes the pods with the given UIDs, or all pods for `None`.
pub(super) async fn remove_pods(
    runtime: Arc<dyn Runtime>,
    uids: Option<BTreeSet<String>>,
    max_grace_period: Duration,
) -> Result<(), Failure> {
    let mut sandboxes = runtime.sandboxes(&SandboxFilter::default()).await?;
    if let Some(uids) = &uids {
        sandboxes.retain(|sandbox| uids.contains(&sandbox.pod.uid));
    }

    // The agents of network plugins use the host's network, and have to outlast the other pods.
    let (on_host_network, others): (Vec<_>, Vec<_>) =
        sandboxes.into_iter().partition(|sandbox| sandbox.ips.is_empty());
    for group in [others, on_host_network] {
        terminate(&runtime, group.clone(), max_grace_period).await?;
        for sandbox in &group {
            remove_sandbox(&*runtime, sandbox).await?;
        }
    }
    Ok(())
}

async fn remove_sandbox(runtime: &dyn Runtime, sandbox: &SandboxStatus) -> Result<(), Failure> {
    let filter = ContainerFilter { sandbox: Some(sandbox.id.clone()), ..ContainerFilter::default() };
    for container in runtime.containers(&filter).await? {
        runtime.stop_container(&container.id, Duration::ZERO, None).await?;
        runtime.remove_container(&container.id).await?;
    }

    runtime.stop_sandbox(&sandbox.id).await?;
    Ok(runtime.remove_sandbox(&sandbox.id).await?)
}
