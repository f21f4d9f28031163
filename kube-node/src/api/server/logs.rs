//! The `/containerLogs/NAMESPACE/POD/CONTAINER` endpoint, which streams a container's log.

use std::convert::Infallible;
use std::path::PathBuf;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use http::Response;
use http::header::{CONTENT_TYPE, HeaderValue};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use jiff::Timestamp;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::route::ContainerPathParams;
use super::stream_limits::StreamPermit;
use super::{Body, KubeletState, find, log_instance};
use crate::{
    Error, Result,
    container::log::{self, Query},
    seam::{ContainerId, ContainerState, Runtime, RuntimeEvent, RuntimeEventKind},
};

/// The number of log chunks buffered for a slow client.
const QUEUE_CAPACITY: usize = 4;

/// Streams a container's log. `kubelet` is `None` if the server has only a runtime.
pub(super) async fn handle(
    runtime: &dyn Runtime,
    target: &ContainerPathParams,
    kubelet: Option<&KubeletState>,
    parameters: &[(String, String)],
    now: Timestamp,
    permit: StreamPermit,
) -> Result<Response<Body>> {
    let query = Query::from_parameters(parameters, now)?;
    let pod = kubelet.map(|kubelet| kubelet.pods.find(&target.namespace, &target.pod));
    // Subscribe before reading the container's state, so that an exit in between is not missed.
    let events = runtime.events();
    let instances = find::instances(runtime, target).await?;
    let container = match pod {
        Some(pod) => {
            let pod = pod.ok_or_else(|| Error::not_found("pod", &target.pod))?;
            log_instance::select_by_pod_status(instances, target, &pod, query.previous)?
        }
        None => log_instance::select_by_runtime_state(instances, target, query.previous)?,
    };

    let exited = wait_for_exit(events, container.id.clone(), container.state != ContainerState::Running);
    let (sender, lines) = mpsc::channel::<Bytes>(QUEUE_CAPACITY);
    let path: PathBuf = container.log_path;
    if path.is_empty() {
        // Without a log directory, the runtime keeps the log.
        let log = runtime.logs(&container.id).await?;
        tokio::spawn(log::send_lines(log, query, exited, sender));
    } else if tokio::fs::metadata(&path).await.is_err() {
        // A simulated runtime writes no file for a container without output.
        let Ok(log) = runtime.logs(&container.id).await else {
            return Err(Error::not_found("log", path.display().to_string()));
        };
        tokio::spawn(log::send_lines(log, query, exited, sender));
    } else {
        tokio::spawn(async move {
            if let Err(error) = log::send(&path, &query, exited, sender.clone()).await {
                // The status has been sent, so the client learns of it in the text, as from upstream's kubelet.
                let _gone = sender.send(format!("failed to read the log: {error}\n").into()).await;
            }
        });
    }

    let body = StreamBody::new(ReceiverStream::new(lines).map(move |chunk| {
        // The body owns the permit, so the stream counts against its limit until the response ends.
        let _held = &permit;
        Ok::<_, Infallible>(Frame::data(chunk))
    }));
    let mut response = Response::new(body.boxed_unsync());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    Ok(response)
}

/// Waits until the container has exited or been removed.
async fn wait_for_exit(mut events: BoxStream<'static, RuntimeEvent>, id: ContainerId, has_exited: bool) {
    if has_exited {
        return;
    }
    while let Some(event) = events.next().await {
        match event.kind {
            RuntimeEventKind::ContainerExited(exited) | RuntimeEventKind::ContainerRemoved(exited)
                if exited == id =>
            {
                return;
            }
            // The container's exit may be among the missed runtime events. Ending the log stream early lets
            // the client retry, whereas waiting could hang forever.
            RuntimeEventKind::Lagged => return,
            _ => {}
        }
    }
}
