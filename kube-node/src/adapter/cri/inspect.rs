//! Fetches sandbox and container statuses, and uses them to classify runtime errors.

use std::time::Duration;

use cri_client::{Client, v1};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;

use super::error::object_error;
use super::{CriRuntime, container, sandbox};
use crate::seam::{
    ContainerFilter, ContainerId, ContainerReason, ContainerState, ContainerStatus, Runtime, RuntimeInfo,
    SandboxFilter, SandboxId, SandboxState, SandboxStatus,
};
use crate::{Error, Result};

/// The maximum number of concurrent status RPCs per listing. Each listed sandbox or container needs its own
/// status RPC.
const MAX_CONCURRENT_STATUS_CALLS: usize = 8;

/// Converts nanoseconds since the Unix epoch. Zero or a negative value means that the timestamp is unset.
pub(super) fn timestamp_from_nanos(nanoseconds: i64) -> Option<Timestamp> {
    if nanoseconds <= 0 {
        return None;
    }
    Timestamp::from_nanosecond(nanoseconds.into()).ok()
}

/// Rounds a duration up to whole seconds, because CRI reads 0 as "immediately" or "no timeout".
pub(super) fn ceil_seconds(duration: Duration) -> i64 {
    let mut seconds = duration.as_secs();
    if duration.subsec_nanos() > 0 {
        seconds = seconds.saturating_add(1);
    }
    i64::try_from(seconds).unwrap_or(i64::MAX)
}

/// Returns whether the container is running, as exec, attach and reopening the log require.
pub(super) fn is_running(status: &ContainerStatus) -> bool {
    status.state == ContainerState::Running
}

/// Returns whether the container's state allows starting it.
pub(super) fn is_startable(status: &ContainerStatus) -> bool {
    // A container that exited with `StartError` counts as startable: its command could not be
    // executed, so that state is the result of the failed start, not its cause.
    status.state == ContainerState::Created || status.reason == ContainerReason::StartError
}

/// Derives readiness from the `RuntimeReady` and `NetworkReady` conditions. The first false condition
/// supplies the reason and message.
pub(super) fn runtime_info(
    version: v1::VersionResponse,
    conditions: Vec<v1::RuntimeCondition>,
) -> RuntimeInfo {
    let ready = is_condition_true(&conditions, "RuntimeReady");
    let network_ready = is_condition_true(&conditions, "NetworkReady");
    let failed = conditions.into_iter().find(|condition| !condition.status).unwrap_or_default();
    RuntimeInfo {
        name: version.runtime_name,
        version: version.runtime_version,
        ready,
        network_ready,
        reason: failed.reason,
        message: failed.message,
    }
}

fn is_condition_true(conditions: &[v1::RuntimeCondition], kind: &str) -> bool {
    conditions.iter().any(|condition| condition.r#type == kind && condition.status)
}

/// Fetches the statuses of these sandboxes, skipping any that have been removed.
pub(super) async fn sandboxes(client: &Client, ids: Vec<String>) -> Result<Vec<SandboxStatus>> {
    stream::iter(ids)
        .map(|id| sandbox_status(client.clone(), id))
        .buffer_unordered(MAX_CONCURRENT_STATUS_CALLS)
        .try_filter_map(|status| async move { Ok(status) })
        .try_collect()
        .await
}

async fn sandbox_status(client: Client, id: String) -> Result<Option<SandboxStatus>> {
    let request = v1::PodSandboxStatusRequest { pod_sandbox_id: id.clone(), verbose: false };
    match client.pod_sandbox_status(request).await {
        Ok(response) => Ok(response.status.map(sandbox::status)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(object_error("sandbox", &id)(error)),
    }
}

/// Fetches the statuses of these containers, each given with its sandbox ID, skipping any that have been removed.
pub(super) async fn containers(
    client: &Client,
    ids: Vec<(String, SandboxId)>,
) -> Result<Vec<ContainerStatus>> {
    stream::iter(ids)
        .map(|(id, sandbox)| container_status(client.clone(), id, sandbox))
        .buffer_unordered(MAX_CONCURRENT_STATUS_CALLS)
        .try_filter_map(|status| async move { Ok(status) })
        .try_collect()
        .await
}

async fn container_status(client: Client, id: String, sandbox: SandboxId) -> Result<Option<ContainerStatus>> {
    let request = v1::ContainerStatusRequest { container_id: id.clone(), verbose: false };
    match client.container_status(request).await {
        Ok(response) => Ok(response.status.map(|status| container::status(sandbox, status))),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(object_error("container", &id)(error)),
    }
}

/// Returns whether an error is too generic to interpret. Runtimes report most rejections this way, so the
/// cause has to be derived from the object's state.
fn is_unclassified(error: &Error) -> bool {
    matches!(error, Error::Failed(_) | Error::Invalid(_))
}

impl CriRuntime {
    /// Turns a generic `error` into `NotFound` if the container is gone, or into `Conflict` if its state
    /// fails `is_valid_state`.
    pub(super) async fn classify_error(
        &self,
        id: &ContainerId,
        error: Error,
        is_valid_state: fn(&ContainerStatus) -> bool,
    ) -> Error {
        if !is_unclassified(&error) {
            return error;
        }
        match self.containers(&ContainerFilter::by_id(id.clone())).await.as_deref() {
            Ok([]) => Error::not_found("container", &id.0),
            Ok([status, ..]) if !is_valid_state(status) => {
                Error::Conflict(format!("container {id} is in state {:?}: {error}", status.state))
            }
            _ => error,
        }
    }

    /// Classifies a `CreateContainer` error: `NotFound` for a missing sandbox, `Conflict` for a stopped
    /// sandbox or a duplicate name and attempt.
    pub(super) async fn classify_create_error(
        &self,
        sandbox: &SandboxId,
        name: &str,
        attempt: u32,
        error: Error,
    ) -> Error {
        // containerd also returns `NotFound` for a stopped sandbox, referring to the sandbox's process.
        if !is_unclassified(&error) && !error.is_not_found() {
            return error;
        }

        // A failed lookup is ignored, so that it does not hide the original error.
        let filter = SandboxFilter { id: Some(sandbox.clone()), ..SandboxFilter::default() };
        match self.sandboxes(&filter).await.as_deref() {
            Ok([]) => return Error::not_found("sandbox", &sandbox.0),
            Ok([status, ..]) if status.state == SandboxState::NotReady => {
                return Error::Conflict(format!("sandbox {sandbox} is not ready: {error}"));
            }
            _ => {}
        }

        let filter = ContainerFilter { sandbox: Some(sandbox.clone()), ..ContainerFilter::default() };
        let existing = self.containers(&filter).await.unwrap_or_default();
        if existing.iter().any(|other| other.name == name && other.attempt == attempt) {
            return Error::Conflict(error.to_string());
        }
        error
    }
}
