//! Attaching to a container.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::FutureExt;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::mpsc;

use super::channel::{STDOUT, output};
use super::route::Place;
use crate::log::{self, Query};
use crate::pod::spec::containers;
use crate::seam::{ContainerState, ContainerStatus, ExecRequest, ExecSession, Runtime};
use crate::{Error, Result};

/// The log of a container that reads its input once, as `kubectl run -i` makes them. Whoever attaches has just started it and wants what it
/// prints, but may come when that is over.
pub(super) fn log_of_once(pod: &Pod, at: &Place, container: &ContainerStatus) -> Option<PathBuf> {
    let containers = containers(pod);
    let spec = containers.iter().find(|container| container.name() == at.container).map(|found| &found.spec);
    spec.filter(|spec| spec.stdin_once == Some(true)).map(|_| container.log_path.clone())
}

/// Joins the container's streams. The session ends well however the container does: its exit code is in the pod's status, and clients take
/// any other end for a session that could not be had, and print the log instead. With `may_be_over` a container that has ended is
/// joined too, and says nothing.
pub(super) async fn join(
    runtime: &dyn Runtime,
    container: &ContainerStatus,
    request: ExecRequest,
    may_be_over: bool,
) -> Result<ExecSession> {
    let exit = std::future::ready(Ok(0)).boxed();
    let over = ExecSession { stdin: None, stdout: None, stderr: None, resize: None, exit };
    if may_be_over && container.state == ContainerState::Exited {
        return Ok(over);
    }
    match runtime.attach(&container.id, request).await {
        Ok(session) => Ok(ends_well(session)),
        // It has ended since it was looked at.
        Err(Error::NotFound { .. } | Error::Conflict(_)) if may_be_over => Ok(over),
        Err(error) => Err(error),
    }
}

/// An attached session without the container's exit code.
pub(super) fn ends_well(session: ExecSession) -> ExecSession {
    let exit = session.exit.map(|ended| ended.map(|_code| 0));
    ExecSession { exit: exit.boxed(), ..session }
}

/// Sends what a container has printed before anybody could see it.
pub(super) async fn tell(log: &Path, to: &mpsc::Sender<Bytes>) {
    let (lines, mut read) = mpsc::channel::<Bytes>(1);
    let pass_on = async {
        while let Some(lines) = read.recv().await {
            // A client that has gone is noticed elsewhere.
            let _gone = to.send(output(STDOUT, &lines)).await;
        }
    };
    let query = Query::default();
    let (sent, ()) =
        futures::future::join(log::send(log, &query, std::future::ready(()), lines), pass_on).await;
    if let Err(error) = sent {
        tracing::debug!(%error, "failed to send a container log to an attached client");
    }
}
