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
    let handler = move |request| {
        let is_enabled = emulated_minor.borrow().is_none_or(|minor| minor >= FIRST_MINOR);
        handle_request(is_enabled.then(|| Arc::clone(&pods)), request)
    };
    rpc::serve_at(&root.join("pods-api/pods-api.sock"), handler).await;
}

async fn handle_request(
    pods: Option<Arc<PodRegistry>>,
    request: http::Request<Incoming>,
) -> http::Response<Body> {
    let Some(pods) = pods else {
        return Status::failed_precondition(format!("the Pods API needs Kubernetes 1.{FIRST_MINOR}"))
            .into_http();
    };
    match request.uri().path() {
        "/v1alpha1.Pods/ListPods" => {
            rpc::unary(request, |_: Empty| ready(Ok(ListPodsResponse { pods: pods.list() }))).await
        }
        "/v1alpha1.Pods/GetPod" => {
            let get = |GetPodRequest { pod_uid }| {
                let not_found = || Status::not_found(format!("pod with UID {pod_uid} not found"));
                ready(pods.get(&pod_uid).map(|pod| GetPodResponse { pod }).ok_or_else(not_found))
            };
            rpc::unary(request, get).await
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
    let too_slow = |_| Status::resource_exhausted("the watch client is too slow");
    futures::stream::iter(initial)
        .chain(BroadcastStream::new(changes).map(move |event| event.map_err(too_slow)))
        .boxed()
}
