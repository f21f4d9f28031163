use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use http::Response;
use http::header::{CONTENT_TYPE, HeaderValue};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::route::Place;
use super::{Body, choice, find};
use crate::log::{self, Query};
use crate::seam::{ContainerId, ContainerState, Runtime, RuntimeEvent, RuntimeEventKind};
use crate::{Error, Result};

/// Pieces of a log that wait for a slow client.
const QUEUE: usize = 4;

/// Answers with a log. `pod` is what the kubelet knows of the pod; `None` if it knows no pods at all.
pub(super) async fn answer(
    runtime: &dyn Runtime,
    at: &Place,
    pod: Option<Option<Arc<Pod>>>,
    parameters: &[(String, String)],
    now: Timestamp,
) -> Result<Response<Body>> {
    let query = Query::from_parameters(parameters, now)?;
    // Subscribed before the container is looked at, so that its end is not missed in between.
    let events = runtime.events();
    let instances = find::instances(runtime, at).await?;
    let container = match pod {
        Some(pod) => {
            let pod = pod.ok_or_else(|| Error::not_found("pod", &at.pod))?;
            choice::of_pod(instances, at, &pod, query.previous)?
        }
        None => choice::newest(instances, at, query.previous)?,
    };
    let ended = end_of(events, container.id.clone(), container.state != ContainerState::Running);
    let (to, lines) = mpsc::channel::<Bytes>(QUEUE);
    let path: PathBuf = container.log_path;
    if path.as_os_str().is_empty() {
        tokio::spawn(log::send_lines(runtime.logs(&container.id).await?, query, ended, to));
    } else {
        tokio::fs::metadata(&path).await.map_err(|_| Error::not_found("log", path.display().to_string()))?;
        tokio::spawn(async move {
            if let Err(error) = log::send(&path, &query, ended, to).await {
                tracing::debug!(%error, "failed to send a container log");
            }
        });
    }
    let body =
        StreamBody::new(ReceiverStream::new(lines).map(|piece| Ok::<_, Infallible>(Frame::data(piece))));
    let mut response = Response::new(body.boxed_unsync());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    Ok(response)
}

/// Resolves when the container has ended.
async fn end_of(mut events: BoxStream<'static, RuntimeEvent>, id: ContainerId, has_ended: bool) {
    if has_ended {
        return;
    }
    while let Some(event) = events.next().await {
        match event.kind {
            RuntimeEventKind::ContainerExited(ended) | RuntimeEventKind::ContainerRemoved(ended)
                if ended == id =>
            {
                return;
            }
            // Its end may be among what was lost. Ending early lets the client ask again; never ending would not.
            RuntimeEventKind::Lagged => return,
            _ => {}
        }
    }
}
