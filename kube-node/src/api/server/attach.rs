//! Attaching to a container.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::FutureExt;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::mpsc;

use super::channel::{STDOUT, channel_message};
use super::route::ContainerPathParams;
use crate::{
    Error, Result,
    container::log::{self, Query},
    pod::spec::containers,
    seam::{ContainerState, ContainerStatus, ExecRequest, ExecSession, Runtime},
};

/// Returns the log path of a container with `stdinOnce`, as created by `kubectl run -i`. The attaching client
/// has just started the container and wants all its output, but may attach after it was printed.
pub(super) fn stdin_once_log_path(
    pod: &Pod,
    target: &ContainerPathParams,
    container: &ContainerStatus,
) -> Option<PathBuf> {
    let declared = containers(pod).into_iter().find(|declared| declared.name() == target.container)?;
    if declared.spec.stdin_once == Some(true) { Some(container.log_path.clone()) } else { None }
}

/// Attaches to the container's streams. The session succeeds whatever the exit code, which is in the pod
/// status: clients treat any other outcome as a failed attach and print the log instead. With `allow_exited`,
/// attaching to an exited container yields an empty session.
pub(super) async fn open_session(
    runtime: &dyn Runtime,
    container: &ContainerStatus,
    request: ExecRequest,
    allow_exited: bool,
) -> Result<ExecSession> {
    let exit = std::future::ready(Ok(0)).boxed();
    let empty_session = ExecSession { stdin: None, stdout: None, stderr: None, resize: None, exit };
    if allow_exited && container.state == ContainerState::Exited {
        return Ok(empty_session);
    }
    match runtime.attach(&container.id, request).await {
        Ok(session) => Ok(ignore_exit_code(session)),
        // The attach failed because the container exited after its status was read.
        Err(Error::NotFound { .. } | Error::Conflict(_)) if allow_exited => Ok(empty_session),
        Err(error) => Err(error),
    }
}

/// Makes an attach session report success instead of the container's exit code.
pub(super) fn ignore_exit_code(session: ExecSession) -> ExecSession {
    let exit = session.exit.map(|ended| ended.map(|_code| 0));
    ExecSession { exit: exit.boxed(), ..session }
}

/// Sends the output that a container printed before the client attached.
pub(super) async fn replay_log(log: &Path, to: &mpsc::Sender<Bytes>) {
    let (lines, mut read) = mpsc::channel::<Bytes>(1);
    let forward = async {
        while let Some(lines) = read.recv().await {
            // Ignore a failed send: the session relay detects a client disconnect on its own.
            let _gone = to.send(channel_message(STDOUT, &lines)).await;
        }
    };
    let query = Query::default();
    let (sent, ()) =
        futures::future::join(log::send(log, &query, std::future::ready(()), lines), forward).await;
    if let Err(error) = sent {
        tracing::debug!(%error, "failed to send a container log to an attached client");
    }
}
