//! Dispatches CRI RPCs to their handlers. Messages go through tonic as raw bytes, and every response as a
//! stream, which is wire-compatible with a unary response. A generated server would instantiate tonic's
//! generic code for each of the 35 methods.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use hyper::body::Incoming;
use prost::Message;
use tonic::{Code, Request, Response, Status};

use super::{CriService, binary_env};
use crate::{Error, host::rpc::BytesCodec};

/// The maximum request size in bytes, the same as in the kubelet and containerd.
const MAX_REQUEST_BYTES: usize = 16 << 20;

const CREATE_CONTAINER_PATH: &str = "/runtime.v1.RuntimeService/CreateContainer";
const EVENTS_PATH: &str = "/runtime.v1.RuntimeService/GetContainerEvents";

/// RPCs that run to completion even if the client cancels. Cancelling them could leave a half-created sandbox
/// or a container that is never killed.
const UNCANCELLABLE_RPCS: [&str; 7] = [
    "RunPodSandbox",
    "StopPodSandbox",
    "RemovePodSandbox",
    "CreateContainer",
    "StartContainer",
    "StopContainer",
    "RemoveContainer",
];

/// Defines `unary`, which decodes a request, calls the handler for its path and encodes the response.
macro_rules! rpcs {
    ($($service:ident { $($name:ident => $method:ident,)* })*) => {
        async fn unary(service: &CriService, path: &str, message: Bytes) -> Result<Bytes, Status> {
            match path {
                $($(concat!("/runtime.v1.", stringify!($service), "/", stringify!($name)) => {
                    let request = Message::decode(message).map_err(malformed)?;
                    Ok(Box::pin(service.$method(request)).await.map_err(status)?.encode_to_vec().into())
                })*)*
                _ => Err(Status::unimplemented(format!("{path} is not implemented"))),
            }
        }
    };
}

rpcs! {
    RuntimeService {
        Version => version,
        Status => status,
        RuntimeConfig => runtime_config,
        UpdateRuntimeConfig => update_runtime_config,
        RunPodSandbox => run_pod_sandbox,
        StopPodSandbox => stop_pod_sandbox,
        RemovePodSandbox => remove_pod_sandbox,
        PodSandboxStatus => pod_sandbox_status,
        ListPodSandbox => list_pod_sandbox,
        UpdatePodSandboxResources => update_pod_sandbox_resources,
        CreateContainer => create_container,
        StartContainer => start_container,
        StopContainer => stop_container,
        RemoveContainer => remove_container,
        ListContainers => list_containers,
        ContainerStatus => container_status,
        UpdateContainerResources => update_container_resources,
        ReopenContainerLog => reopen_container_log,
        ExecSync => exec_sync,
        Exec => exec,
        Attach => attach,
        PortForward => port_forward,
        ContainerStats => container_stats,
        ListContainerStats => list_container_stats,
        PodSandboxStats => pod_sandbox_stats,
        ListPodSandboxStats => list_pod_sandbox_stats,
    }
    ImageService {
        ListImages => list_images,
        ImageStatus => image_status,
        PullImage => pull_image,
        RemoveImage => remove_image,
        ImageFsInfo => image_fs_info,
    }
}

type ResponseStream = BoxStream<'static, Result<Bytes, Status>>;

impl CriService {
    pub(super) fn handle_request(
        self: Arc<Self>,
        request: http::Request<Incoming>,
    ) -> BoxFuture<'static, http::Response<tonic::body::Body>> {
        let path = request.uri().path().to_owned();
        let call = tower::service_fn(move |request: Request<Bytes>| {
            let replies = self.clone().call(path.clone(), request.into_inner());
            async move { replies.await.map(Response::new) }
        });
        let mut grpc = tonic::server::Grpc::new(BytesCodec).max_decoding_message_size(MAX_REQUEST_BYTES);
        Box::pin(async move { grpc.server_streaming(call, request).await })
    }

    async fn call(self: Arc<Self>, path: String, message: Bytes) -> Result<ResponseStream, Status> {
        if path == EVENTS_PATH {
            return Ok(self.events().map_ok(|event| event.encode_to_vec().into()).map_err(status).boxed());
        }

        let message = if path == CREATE_CONTAINER_PATH { binary_env::sanitize(message) } else { message };
        let is_uncancellable = path.rsplit('/').next().is_some_and(|name| UNCANCELLABLE_RPCS.contains(&name));
        let call = self.call_unary(path, message);
        let reply = if is_uncancellable {
            // A task of its own keeps running when the client disconnects and this future is dropped.
            tokio::spawn(call).await.map_err(|error| Status::internal(error.to_string()))??
        } else {
            call.await?
        };
        Ok(stream::iter([Ok(reply)]).boxed())
    }

    async fn call_unary(self: Arc<Self>, path: String, message: Bytes) -> Result<Bytes, Status> {
        let reply = unary(&self, &path, message).await;
        if let Err(status) = &reply {
            tracing::debug!(path, error = status.message(), "CRI call failed");
        }
        reply
    }
}

fn malformed(error: prost::DecodeError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn status(error: Error) -> Status {
    let code = match error {
        Error::NotFound { .. } => Code::NotFound,
        Error::Conflict(_) => Code::FailedPrecondition,
        Error::Invalid(_) => Code::InvalidArgument,
        Error::Unsupported(_) => Code::Unimplemented,
        Error::Unavailable { .. } => Code::Unavailable,
        Error::Deadline(_) => Code::DeadlineExceeded,
        _ => Code::Unknown,
    };
    Status::new(code, error.to_string())
}
