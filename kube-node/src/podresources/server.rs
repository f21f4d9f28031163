//! The PodResources gRPC server.

use std::{path::Path, time::Duration};

use hyper::body::Incoming;
use tonic::{Status, body::Body};

use super::{
    answers::Sources,
    messages::{Empty, GetRequest},
};
use crate::{Error, Result, rpc, volumes::blocking};

/// Between two attempts to listen.
const RETRY: Duration = Duration::from_secs(10);

/// Answers on the socket in the kubelet's folder `root`. Does not return.
pub(crate) async fn serve(root: &Path, sources: Sources) {
    loop {
        match listen(root).await {
            Ok(listener) => {
                let sources = sources.clone();
                rpc::serve(listener, move |request| answer(sources.clone(), request)).await;
            }
            Err(error) => tracing::warn!(%error, "failed to serve the PodResources API"),
        }
        // The disk may have been full.
        tokio::time::sleep(RETRY).await;
    }
}

async fn listen(root: &Path) -> Result<tokio::net::UnixListener> {
    let folder = root.join("pod-resources");
    let made = folder.clone();
    let make =
        move || std::fs::create_dir_all(&made).map_err(Error::io(format!("create {}", made.display())));
    blocking(make).await?;
    rpc::listen(&folder.join("kubelet.sock"))
}

async fn answer(sources: Sources, request: http::Request<Incoming>) -> http::Response<Body> {
    match request.uri().path() {
        "/v1.PodResourcesLister/List" => {
            rpc::unary(request, |_: Empty| std::future::ready(Ok(sources.list()))).await
        }
        "/v1.PodResourcesLister/GetAllocatableResources" => {
            rpc::unary(request, |_: Empty| std::future::ready(Ok(sources.allocatable()))).await
        }
        "/v1.PodResourcesLister/Get" => {
            let get = |question: GetRequest| {
                let found = sources.get(&question);
                std::future::ready(found.map_err(|error| Status::unknown(error.to_string())))
            };
            rpc::unary(request, get).await
        }
        other => Status::unimplemented(format!("unknown method {other}")).into_http(),
    }
}
