//! The gRPC server of the Pods API.

use std::{future::ready, path::Path, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use hyper::body::Incoming;
use tokio::sync::watch;
use tokio_stream::wrappers::BroadcastStream;
use tonic::{Request, Response, Status, body::Body, server::Grpc};
use tonic_prost::ProstCodec;

use super::{
    PodRegistry,
    messages::{Empty, EventType, GetPodRequest, GetPodResponse, ListPodsResponse, WatchPodsEvent},
};
use crate::host::rpc;

/// The minor version of Kubernetes that enables the API.
const FIRST_MINOR: u32 = 37;

/// Serves the API under the kubelet's `root` directory. Calls are refused while the emulated version is known
/// to be too old. Never returns.
pub(crate) async fn serve(root: &Path, pods: Arc<PodRegistry>, emulated_minor: watch::Receiver<Option<u32>>) {
    let socket = root.join("pods-api/pods-api.sock");
    rpc::serve_at(&socket, move |request| {
        handle_request(Arc::clone(&pods), *emulated_minor.borrow(), request)
    })
    .await;
}

async fn handle_request(
    pods: Arc<PodRegistry>,
    emulated_minor: Option<u32>,
    request: http::Request<Incoming>,
) -> http::Response<Body> {
    if emulated_minor.is_some_and(|minor| minor < FIRST_MINOR) {
        return Status::failed_precondition(format!("the Pods API needs Kubernetes 1.{FIRST_MINOR}"))
            .into_http();
    }

    match request.uri().path() {
        "/v1alpha1.Pods/ListPods" => {
            rpc::unary(request, |_: Empty| ready(Ok(ListPodsResponse { pods: pods.list() }))).await
        }
        "/v1alpha1.Pods/GetPod" => {
            rpc::unary(request, |message: GetPodRequest| ready(get_pod(&pods, &message.pod_uid))).await
        }
        "/v1alpha1.Pods/WatchPods" => {
            let service = tower::service_fn(move |_: Request<Empty>| {
                ready(Ok::<_, Status>(Response::new(watch_events(&pods))))
            });
            Grpc::new(ProstCodec::<WatchPodsEvent, Empty>::default()).server_streaming(service, request).await
        }
        other => Status::unimplemented(format!("unknown method {other}")).into_http(),
    }
}

/// The events of a watch. An error ends it.
pub(super) type WatchEvents = BoxStream<'static, Result<WatchPodsEvent, Status>>;

/// Returns the existing pods, a marker, and then all changes.
pub(super) fn watch_events(pods: &PodRegistry) -> WatchEvents {
    let (existing, changes) = pods.watch();
    let mut initial: Vec<_> =
        existing.into_iter().map(|pod| Ok(WatchPodsEvent::new(EventType::Added, pod))).collect();
    initial.push(Ok(WatchPodsEvent::new(EventType::InitialSyncComplete, Bytes::new())));

    let changes = BroadcastStream::new(changes)
        .map(|event| event.map_err(|_lagged| Status::resource_exhausted("the watch client is too slow")));
    futures::stream::iter(initial).chain(changes).boxed()
}

fn get_pod(pods: &PodRegistry, uid: &str) -> Result<GetPodResponse, Status> {
    match pods.get(uid) {
        Some(pod) => Ok(GetPodResponse { pod }),
        None => Err(Status::not_found(format!("pod with UID {uid} not found"))),
    }
}
