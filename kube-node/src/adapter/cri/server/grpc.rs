//! The table of RPCs. Messages pass tonic as bytes and every answer as a stream, which on the wire is the same as a unary one: the
//! generated server would compile tonic's machinery once for each of 35 methods.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use hyper::body::Incoming;
use prost::Message;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Request, Response, Status};

use super::Service;
use crate::Error;

/// The largest request in bytes; that of kubelets and containerd.
const MAX_REQUEST: usize = 16 << 20;

const EVENTS: &str = "/runtime.v1.RuntimeService/GetContainerEvents";

/// Calls that are finished without their client, which would otherwise leave half a sandbox, or a container that is never killed.
const UNCANCELLED: [&str; 7] = [
    "RunPodSandbox",
    "StopPodSandbox",
    "RemovePodSandbox",
    "CreateContainer",
    "StartContainer",
    "StopContainer",
    "RemoveContainer",
];

macro_rules! rpcs {
    ($($service:ident { $($name:ident => $method:ident,)* })*) => {
        async fn unary(service: &Service, path: &str, message: Bytes) -> Result<Bytes, Status> {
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

type Replies = BoxStream<'static, Result<Bytes, Status>>;

impl Service {
    pub(super) fn answer(
        self: Arc<Self>,
        request: http::Request<Incoming>,
    ) -> BoxFuture<'static, http::Response<tonic::body::Body>> {
        let path = request.uri().path().to_owned();
        let call = tower::service_fn(move |request: Request<Bytes>| {
            let replies = self.clone().call(path.clone(), request.into_inner());
            async move { replies.await.map(Response::new) }
        });
        let mut grpc = tonic::server::Grpc::new(Raw).max_decoding_message_size(MAX_REQUEST);
        Box::pin(async move { grpc.server_streaming(call, request).await })
    }

    async fn call(self: Arc<Self>, path: String, message: Bytes) -> Result<Replies, Status> {
        if path == EVENTS {
            return Ok(self.events().map_ok(|event| event.encode_to_vec().into()).map_err(status).boxed());
        }
        let is_uncancelled = path.rsplit('/').next().is_some_and(|name| UNCANCELLED.contains(&name));
        let reply = async move {
            let reply = unary(&self, &path, message).await;
            reply.inspect_err(|status| tracing::debug!(path, error = status.message(), "CRI call failed"))
        };
        let reply = match is_uncancelled {
            true => tokio::spawn(reply).await.map_err(|error| Status::internal(error.to_string()))??,
            false => reply.await?,
        };
        Ok(stream::iter([Ok(reply)]).boxed())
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

/// Messages as they are.
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put(message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}
