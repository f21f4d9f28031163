//! The operations that carry out a pod's plan. Each runs in its own task, on a snapshot of the pod, and returns
//! its result to the worker.

mod api;
mod claims;
mod hooks;
mod mounts;
mod pull;
mod resize;
mod sandbox;
mod snapshot;
mod start;
mod stop;
mod volumes;

use k8s_openapi::api::core::v1::ResourceRequirements;

use crate::{
    Result,
    pod::{
        plan::PodAction,
        resize::{PodLevelResources, pod_level_resources},
        start_failure::ContainerStartError,
        worker_state::PodOperationKey,
    },
    seam::ContainerId,
    state::metrics::CounterMetric,
    storage::volumes::{MountError, MountedVolumes},
};

pub(super) use api::send_status;
pub(super) use hooks::probe_target;
pub(super) use snapshot::PodSnapshot;

/// A container and the resources that it runs with.
#[derive(Debug)]
pub(crate) struct AppliedResources {
    pub(super) id: ContainerId,
    pub(super) resources: ResourceRequirements,
}

/// The result of a pod worker's background operation.
#[derive(Debug)]
pub(crate) enum PodOperationResult {
    Mounted(Result<MountedVolumes, MountError>),
    Unmounted(Result<()>),
    VolumesReleased(Result<()>),
    SandboxCreated(Result<()>),
    /// The result of stopping or removing a sandbox.
    SandboxTornDown(Result<()>),
    /// The name of a container, and the result of starting it.
    Started(String, Result<AppliedResources, ContainerStartError>),
    PreStopFinished,
    /// The containers that were resized, and the new pod-level resources or the error that stopped the resize.
    Resized(Vec<AppliedResources>, Result<PodLevelResources>),
    Stopped(ContainerId, Result<()>),
    Removed(ContainerId, Result<()>),
    /// The result of deleting the pod from the API server.
    Deleted(Result<()>),
    /// The result of a status patch: the updated pod as JSON.
    Reported(Result<String>),
}

/// Returns the key under which a pod action is tracked while it runs, so that conflicting actions do not run
/// concurrently. `Forget` has none, because it only ends the worker.
pub(super) fn operation_key(action: &PodAction) -> Option<PodOperationKey> {
    let key = match action {
        PodAction::Mount | PodAction::Unmount | PodAction::ReleaseVolumes => PodOperationKey::Volumes,
        PodAction::RunSandbox { .. } | PodAction::StopSandbox(_) | PodAction::RemoveSandbox(_) => {
            PodOperationKey::Sandbox
        }
        PodAction::Start { name, .. } => PodOperationKey::Start(name.clone()),
        PodAction::PreStop { id, .. } => PodOperationKey::PreStop(id.clone()),
        PodAction::Stop { id, .. } => PodOperationKey::Stop(id.clone()),
        PodAction::Resize(_) => PodOperationKey::Resize,
        PodAction::RemoveContainer(id) => PodOperationKey::Remove(id.clone()),
        PodAction::DeletePod => PodOperationKey::Delete,
        PodAction::Forget => return None,
    };
    Some(key)
}

/// Executes a planned action.
pub(super) async fn perform(snapshot: PodSnapshot, action: PodAction) -> PodOperationResult {
    match action {
        PodAction::Mount => PodOperationResult::Mounted(volumes::mount(&snapshot).await),
        // `Forget` never arrives here, because an action without an `operation_key` is not started.
        PodAction::Unmount | PodAction::Forget => {
            PodOperationResult::Unmounted(volumes::unmount(&snapshot).await)
        }
        PodAction::ReleaseVolumes => PodOperationResult::VolumesReleased(volumes::release(&snapshot).await),
        PodAction::RunSandbox { attempt } => {
            PodOperationResult::SandboxCreated(sandbox::run_sandbox(&snapshot, attempt).await)
        }
        PodAction::StopSandbox(id) => {
            PodOperationResult::SandboxTornDown(sandbox::stop_sandbox(&snapshot, &id).await)
        }
        PodAction::RemoveSandbox(id) => {
            PodOperationResult::SandboxTornDown(sandbox::remove_sandbox(&snapshot, &id).await)
        }
        PodAction::Start { name, attempt } => {
            let result = start::start(&snapshot, &name, attempt).await;
            if result.is_err() && attempt == 0 {
                sandbox::count_user_namespaced(&snapshot, CounterMetric::UserNamespacedErrors);
            }
            PodOperationResult::Started(name, result)
        }
        PodAction::PreStop { id, name, grace, message } => {
            stop::pre_stop(&snapshot, &id, &name, grace, message).await;
            PodOperationResult::PreStopFinished
        }
        PodAction::Resize(changes) => {
            let mut applied = Vec::new();
            let result = resize::resize(&snapshot, &changes, &mut applied).await;
            PodOperationResult::Resized(applied, result.map(|()| pod_level_resources(&snapshot.pod)))
        }
        PodAction::Stop { id, name, grace, message, hooks, .. } => {
            let pre_stop = if hooks { stop::PreStop::Run { message } } else { stop::PreStop::Skip };
            let result = stop::stop(&snapshot, &id, &name, grace, pre_stop).await;
            PodOperationResult::Stopped(id, result)
        }
        PodAction::RemoveContainer(id) => {
            let result = stop::remove(&snapshot, &id).await;
            PodOperationResult::Removed(id, result)
        }
        PodAction::DeletePod => {
            claims::unprepare(&snapshot).await;
            PodOperationResult::Deleted(api::delete_pod(&snapshot).await)
        }
    }
}

/// Joins error messages as upstream's aggregate errors do: several are listed in brackets.
fn aggregate(messages: &[String]) -> String {
    match messages {
        [message] => message.clone(),
        _ => format!("[{}]", messages.join(", ")),
    }
}
