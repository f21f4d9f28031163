//! The PodResources gRPC server.

use std::{path::Path, time::Duration};

use hyper::body::Incoming;
use tonic::{Status, body::Body};

use super::{
    messages::{Empty, GetPodResourcesRequest},
    responses::PodResourcesProviders,
};
use crate::{Error, Result, rpc, volumes::blocking};

/// The delay between attempts to bind the socket.
const LISTEN_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Serves the PodResources API on its socket under the kubelet's `root` directory. Never returns.
pub(crate) async fn serve(root: &Path, sources: PodResourcesProviders) {
    loop {
        match listen(root).await {
            Ok(listener) => {
                let sources = sources.clone();
                rpc::serve(listener, move |request| handle_request(sources.clone(), request)).await;
            }
            Err(error) => tracing::warn!(%error, "failed to serve the PodResources API"),
        }
        // Retry binding the socket, because the failure may be temporary, such as a full disk.
        tokio::time::sleep(LISTEN_RETRY_DELAY).await;
    }
}

async fn listen(root: &Path) -> Result<tokio::net::UnixListener> {
    let dir = root.join("pod-resources");
    let dir_to_create = dir.clone();
    let create_dir = move || {
        std::fs::create_dir_all(&dir_to_create)
            .map_err(Error::io(format!("create {}", dir_to_create.display())))
    };
    blocking(create_dir).await?;
    rpc::listen(&dir.join("kubelet.sock"))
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
            let get = |get_request: GetPodResourcesRequest| {
                let found = sources.get(&get_request);
                std::future::ready(found.map_err(|error| Status::unknown(error.to_string())))
            };
            rpc::unary(request, get).await
        }
        other => Status::unimplemented(format!("unknown method {other}")).into_http(),
    }
}
