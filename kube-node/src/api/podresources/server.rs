//! The PodResources gRPC server.

use std::path::Path;

use hyper::body::Incoming;
use tonic::{Status, body::Body};

use super::{
    messages::{Empty, GetPodResourcesRequest},
    responses::PodResourcesProviders,
};
use crate::host::rpc;

/// Serves the PodResources API on its socket under the kubelet's `root` directory. Never returns.
pub(crate) async fn serve(root: &Path, sources: PodResourcesProviders) {
    let handler = move |request| handle_request(sources.clone(), request);
    rpc::serve_at(&root.join("pod-resources/kubelet.sock"), handler).await;
}

async fn handle_request(
    sources: PodResourcesProviders,
    request: http::Request<Incoming>,
) -> http::Response<Body> {
    match request.uri().path() {
        "/v1.PodResourcesLister/List" => {
            rpc::unary(request, |_: Empty| std::future::ready(Ok(sources.list()))).await
        }
        "/v1.PodResourcesLister/GetAllocatableResources" => {
            rpc::unary(request, |_: Empty| std::future::ready(Ok(sources.allocatable()))).await
        }
        "/v1.PodResourcesLister/Get" => {
            rpc::unary(request, |message: GetPodResourcesRequest| {
                std::future::ready(sources.get(&message).map_err(|error| Status::unknown(error.to_string())))
            })
            .await
        }
        other => Status::unimplemented(format!("unknown method {other}")).into_http(),
    }
}
