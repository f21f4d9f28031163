//! The connection to a container runtime, and one method for each of its RPCs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::v1::image_service_client::ImageServiceClient;
use crate::v1::runtime_service_client::RuntimeServiceClient;
use crate::{CallObserver, Config, Error, ObserveCall, Result, v1};

/// A CRI connection to a container runtime. Clones share the connection, calls run concurrently, and the next call
/// reconnects after a connection loss.
///
/// Every method is one CRI RPC: it takes and returns the specification's messages and never retries. Dropping a call's
/// future cancels the RPC; the runtime may already have executed it.
#[doc(alias("RuntimeService", "ImageService"))]
#[derive(Clone, Debug)]
pub struct Client {
    runtime: RuntimeServiceClient<Channel>,
    images: ImageServiceClient<Channel>,
    config: Config,
    observe: Option<ObserveCall>,
}

/// A stream of container events, which ends when the runtime closes it.
pub type Events = futures::stream::BoxStream<'static, Result<v1::ContainerEventResponse>>;

impl Client {
    /// Connects to the runtime that listens on the unix socket `socket`.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if the socket does not accept connections.
    pub async fn connect(socket: impl AsRef<Path>, config: Config) -> Result<Self> {
        let socket = socket.as_ref().to_owned();

        // The URI authority is a placeholder that is never resolved. The socket path cannot be used there,
        // because grpc-go rejects an authority that is a path.
        let endpoint = Endpoint::from_static("http://localhost").connect_timeout(config.request_timeout);
        match endpoint.connect_with_connector(unix_connector(socket.clone())).await {
            Ok(channel) => Ok(Self::from_channel(channel, config)),
            Err(error) => Err(Error::Unreachable { socket, source: error.into() }),
        }
    }

    fn from_channel(channel: Channel, config: Config) -> Self {
        let limit = config.max_message_bytes;
        Self {
            runtime: RuntimeServiceClient::new(channel.clone()).max_decoding_message_size(limit),
            images: ImageServiceClient::new(channel).max_decoding_message_size(limit),
            config,
            observe: None,
        }
    }

    /// Returns this client with an observer for its unary calls, unless it has one.
    #[must_use]
    pub fn with_default_observer(self, observe: ObserveCall) -> Self {
        Self { observe: self.observe.or(Some(observe)), ..self }
    }

    /// Starts observing a call, given the client's field for its service and the name of its request type.
    fn start_observer(
        &self,
        service: &str,
        request: &'static str,
        metadata: &mut MetadataMap,
    ) -> Option<Box<dyn CallObserver>> {
        let observe = self.observe?;
        let service =
            if service == "images" { "runtime.v1.ImageService" } else { "runtime.v1.RuntimeService" };
        // Each request type is named after its method.
        let method = request.trim_end_matches("Request");

        let observer = observe(service, method)?;
        observer.add_metadata(metadata);
        Some(observer)
    }

    /// Subscribes to container events (`GetContainerEvents`).
    ///
    /// # Errors
    /// Returns [`Error::Unsupported`] if the runtime lacks `GetContainerEvents` (containerd before 1.7). List
    /// containers periodically in that case.
    pub async fn container_events(&self) -> Result<Events> {
        const RPC: &str = "get_container_events";

        // The timeout applies only to the subscription, not to the stream.
        let timeout = self.config.request_timeout;
        let mut service = self.runtime.clone();
        let call = service.get_container_events(v1::GetEventsRequest {});
        let events = call_with_timeout(RPC, timeout, None, call).await?;

        Ok(events.map_err(move |status| Error::from_status(RPC, timeout, &status)).boxed())
    }
}

fn unix_connector(
    socket: PathBuf,
) -> impl tower::Service<Uri, Response = TokioIo<UnixStream>, Error = std::io::Error, Future: Send + 'static>
+ Send
+ 'static {
    tower::service_fn(move |_: Uri| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    })
}

async fn call_with_timeout<T>(
    rpc: &'static str,
    deadline: Duration,
    observer: Option<Box<dyn CallObserver>>,
    call: impl Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T> {
    let Ok(response) = tokio::time::timeout(deadline, call).await else {
        return Err(Error::Deadline { rpc, after: deadline });
    };

    if let Some(observer) = observer {
        match &response {
            Ok(_) => observer.finish(tonic::Code::Ok, ""),
            Err(status) => observer.finish(status.code(), status.message()),
        }
    }
    response.map(tonic::Response::into_inner).map_err(|status| Error::from_status(rpc, deadline, &status))
}

/// Generates one client method per RPC from its service, name, message types, and a function that computes
/// its timeout.
macro_rules! rpcs {
    ($($(#[$doc:meta])* $service:ident.$name:ident($request:ident) -> $response:ident, $deadline:expr;)*) => {
        impl Client {
            $(
                $(#[$doc])*
                pub async fn $name(&self, request: v1::$request) -> Result<v1::$response> {
                    let deadline: fn(&Config, &v1::$request) -> Duration = $deadline;
                    let deadline = deadline(&self.config, &request);
                    let mut service = self.$service.clone();
                    let mut message = tonic::Request::new(request);
                    message.set_timeout(deadline);
                    let metadata = message.metadata_mut();
                    let observer = self.start_observer(stringify!($service), stringify!($request), metadata);
                    call_with_timeout(stringify!($name), deadline, observer, service.$name(message)).await
                }
            )*
        }
    };
}

/// Adds a request's own timeout in seconds, such as a grace period, to the RPC timeout.
fn plus_seconds(base: Duration, seconds: i64) -> Duration {
    base.saturating_add(Duration::from_secs(u64::try_from(seconds).unwrap_or(0)))
}

rpcs! {
    /// Returns the runtime's name and version.
    runtime.version(VersionRequest) -> VersionResponse, |c, _| c.request_timeout;
    /// Returns whether the runtime and its network are ready.
    runtime.status(StatusRequest) -> StatusResponse, |c, _| c.request_timeout;
    /// Creates and starts a pod sandbox, including its network.
    runtime.run_pod_sandbox(RunPodSandboxRequest) -> RunPodSandboxResponse, |c, _| c.request_timeout * 2;
    /// Stops a sandbox and its containers. Succeeds if it is already stopped or does not exist.
    runtime.stop_pod_sandbox(StopPodSandboxRequest) -> StopPodSandboxResponse, |c, _| c.request_timeout;
    /// Removes a sandbox and its containers. Succeeds if it does not exist.
    runtime.remove_pod_sandbox(RemovePodSandboxRequest) -> RemovePodSandboxResponse, |c, _| c.request_timeout;
    /// Returns a sandbox's state and IP addresses.
    runtime.pod_sandbox_status(PodSandboxStatusRequest) -> PodSandboxStatusResponse, |c, _| c.request_timeout;
    /// Lists the sandboxes that match a filter.
    runtime.list_pod_sandbox(ListPodSandboxRequest) -> ListPodSandboxResponse, |c, _| c.request_timeout;
    /// Creates a container in a sandbox without starting it.
    runtime.create_container(CreateContainerRequest) -> CreateContainerResponse, |c, _| c.request_timeout;
    /// Starts a created container.
    runtime.start_container(StartContainerRequest) -> StartContainerResponse, |c, _| c.request_timeout;
    /// Stops a container by sending its stop signal, and SIGKILL after `timeout` seconds.
    runtime.stop_container(StopContainerRequest) -> StopContainerResponse, |c, r| plus_seconds(c.request_timeout, r.timeout);
    /// Removes a container, killing it first if it is running. Succeeds if it does not exist.
    runtime.remove_container(RemoveContainerRequest) -> RemoveContainerResponse, |c, _| c.request_timeout;
    /// Lists the containers that match a filter.
    runtime.list_containers(ListContainersRequest) -> ListContainersResponse, |c, _| c.request_timeout;
    /// Returns a container's state, exit code and timestamps.
    runtime.container_status(ContainerStatusRequest) -> ContainerStatusResponse, |c, _| c.request_timeout;
    /// Updates the resource limits of a running container.
    runtime.update_container_resources(UpdateContainerResourcesRequest) -> UpdateContainerResourcesResponse, |c, _| c.request_timeout;
    /// Makes the runtime reopen a container's log file after it was rotated.
    runtime.reopen_container_log(ReopenContainerLogRequest) -> ReopenContainerLogResponse, |c, _| c.request_timeout;
    /// Runs a command in a container and returns its output. With a `timeout` of zero, only this client's
    /// request timeout applies.
    runtime.exec_sync(ExecSyncRequest) -> ExecSyncResponse, |c, r| plus_seconds(c.request_timeout, r.timeout);
    /// Prepares a streaming exec session. Open the returned URL with [`crate::streaming`].
    runtime.exec(ExecRequest) -> ExecResponse, |c, _| c.request_timeout;
    /// Prepares a session attached to a container's main process. Open the returned URL with [`crate::streaming`].
    runtime.attach(AttachRequest) -> AttachResponse, |c, _| c.request_timeout;
    /// Prepares a port-forward session to a sandbox.
    runtime.port_forward(PortForwardRequest) -> PortForwardResponse, |c, _| c.request_timeout;
    /// Returns the resource usage of one container.
    runtime.container_stats(ContainerStatsRequest) -> ContainerStatsResponse, |c, _| c.request_timeout;
    /// Returns the resource usage of all containers that match a filter.
    runtime.list_container_stats(ListContainerStatsRequest) -> ListContainerStatsResponse, |c, _| c.request_timeout;
    /// Returns the resource usage of one sandbox.
    runtime.pod_sandbox_stats(PodSandboxStatsRequest) -> PodSandboxStatsResponse, |c, _| c.request_timeout;
    /// Returns the resource usage of all sandboxes that match a filter.
    runtime.list_pod_sandbox_stats(ListPodSandboxStatsRequest) -> ListPodSandboxStatsResponse, |c, _| c.request_timeout;
    /// Tells the runtime the node's pod CIDR.
    runtime.update_runtime_config(UpdateRuntimeConfigRequest) -> UpdateRuntimeConfigResponse, |c, _| c.request_timeout;
    /// Returns the runtime's configuration, which names its cgroup driver.
    runtime.runtime_config(RuntimeConfigRequest) -> RuntimeConfigResponse, |c, _| c.request_timeout;
    /// Checkpoints a container to a file. With a `timeout` of zero, only this client's request timeout applies.
    runtime.checkpoint_container(CheckpointContainerRequest) -> CheckpointContainerResponse, |c, r| plus_seconds(c.request_timeout, r.timeout);
    /// Lists the descriptors of the metrics that the runtime can report.
    runtime.list_metric_descriptors(ListMetricDescriptorsRequest) -> ListMetricDescriptorsResponse, |c, _| c.request_timeout;
    /// Returns the metrics of all sandboxes.
    runtime.list_pod_sandbox_metrics(ListPodSandboxMetricsRequest) -> ListPodSandboxMetricsResponse, |c, _| c.request_timeout;
    /// Updates the resource limits of a running sandbox.
    runtime.update_pod_sandbox_resources(UpdatePodSandboxResourcesRequest) -> UpdatePodSandboxResourcesResponse, |c, _| c.request_timeout;
    /// Lists the images that the runtime has stored.
    images.list_images(ListImagesRequest) -> ListImagesResponse, |c, _| c.request_timeout;
    /// Returns the status of an image, which is empty if the image is not present.
    images.image_status(ImageStatusRequest) -> ImageStatusResponse, |c, _| c.request_timeout;
    /// Pulls an image from its registry.
    images.pull_image(PullImageRequest) -> PullImageResponse, |c, _| c.pull_timeout;
    /// Removes an image. Succeeds if it does not exist.
    images.remove_image(RemoveImageRequest) -> RemoveImageResponse, |c, _| c.request_timeout;
    /// Returns the usage of the filesystems that store images.
    images.image_fs_info(ImageFsInfoRequest) -> ImageFsInfoResponse, |c, _| c.request_timeout;
}
