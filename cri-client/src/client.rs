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

    /// Starts observing a call, given the names of its gRPC service and of its request type.
    fn start_observer(
        &self,
        service: &'static str,
        request: &'static str,
        metadata: &mut MetadataMap,
    ) -> Option<Box<dyn CallObserver>> {
        let observe = self.observe?;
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

/// Generates a method of [`Client`] for each RPC of a gRPC service. `field` is the client's field for that service.
///
/// An RPC times out after [`Config::request_timeout`], unless it names a function that computes its timeout.
macro_rules! rpcs {
    (@timeout $config:expr, $request:expr) => { $config.request_timeout };
    (@timeout $config:expr, $request:expr, $timeout:ident) => { $timeout(&$config, &$request) };
    (
        service = $service:literal, field = $field:ident;
        $($(#[$doc:meta])* fn $name:ident($request:ident) -> $response:ident $(, timeout = $timeout:ident)?;)*
    ) => {
        impl Client {
            $(
                $(#[$doc])*
                pub async fn $name(&self, request: v1::$request) -> Result<v1::$response> {
                    let deadline = rpcs!(@timeout self.config, request $(, $timeout)?);
                    let mut service = self.$field.clone();
                    let mut message = tonic::Request::new(request);
                    message.set_timeout(deadline);

                    let observer = self.start_observer($service, stringify!($request), message.metadata_mut());
                    call_with_timeout(stringify!($name), deadline, observer, service.$name(message)).await
                }
            )*
        }
    };
}

rpcs! {
    service = "runtime.v1.RuntimeService", field = runtime;

    /// Returns the runtime's name and version.
    fn version(VersionRequest) -> VersionResponse;

    /// Returns whether the runtime and its network are ready.
    fn status(StatusRequest) -> StatusResponse;

    /// Creates and starts a pod sandbox, including its network.
    fn run_pod_sandbox(RunPodSandboxRequest) -> RunPodSandboxResponse, timeout = run_sandbox_timeout;

    /// Stops a sandbox and its containers. Succeeds if it is already stopped or does not exist.
    fn stop_pod_sandbox(StopPodSandboxRequest) -> StopPodSandboxResponse;

    /// Removes a sandbox and its containers. Succeeds if it does not exist.
    fn remove_pod_sandbox(RemovePodSandboxRequest) -> RemovePodSandboxResponse;

    /// Returns a sandbox's state and IP addresses.
    fn pod_sandbox_status(PodSandboxStatusRequest) -> PodSandboxStatusResponse;

    /// Lists the sandboxes that match a filter.
    fn list_pod_sandbox(ListPodSandboxRequest) -> ListPodSandboxResponse;

    /// Creates a container in a sandbox without starting it.
    fn create_container(CreateContainerRequest) -> CreateContainerResponse;

    /// Starts a created container.
    fn start_container(StartContainerRequest) -> StartContainerResponse;

    /// Stops a container by sending its stop signal, and SIGKILL after `timeout` seconds.
    fn stop_container(StopContainerRequest) -> StopContainerResponse, timeout = stop_container_timeout;

    /// Removes a container, killing it first if it is running. Succeeds if it does not exist.
    fn remove_container(RemoveContainerRequest) -> RemoveContainerResponse;

    /// Lists the containers that match a filter.
    fn list_containers(ListContainersRequest) -> ListContainersResponse;

    /// Returns a container's state, exit code and timestamps.
    fn container_status(ContainerStatusRequest) -> ContainerStatusResponse;

    /// Updates the resource limits of a running container.
    fn update_container_resources(UpdateContainerResourcesRequest) -> UpdateContainerResourcesResponse;

    /// Makes the runtime reopen a container's log file after it was rotated.
    fn reopen_container_log(ReopenContainerLogRequest) -> ReopenContainerLogResponse;

    /// Runs a command in a container and returns its output. With a `timeout` of zero, only this client's
    /// request timeout applies.
    fn exec_sync(ExecSyncRequest) -> ExecSyncResponse, timeout = exec_sync_timeout;

    /// Prepares a streaming exec session. Open the returned URL with [`crate::streaming`].
    fn exec(ExecRequest) -> ExecResponse;

    /// Prepares a session attached to a container's main process. Open the returned URL with [`crate::streaming`].
    fn attach(AttachRequest) -> AttachResponse;

    /// Prepares a port-forward session to a sandbox.
    fn port_forward(PortForwardRequest) -> PortForwardResponse;

    /// Returns the resource usage of one container.
    fn container_stats(ContainerStatsRequest) -> ContainerStatsResponse;

    /// Returns the resource usage of all containers that match a filter.
    fn list_container_stats(ListContainerStatsRequest) -> ListContainerStatsResponse;

    /// Returns the resource usage of one sandbox.
    fn pod_sandbox_stats(PodSandboxStatsRequest) -> PodSandboxStatsResponse;

    /// Returns the resource usage of all sandboxes that match a filter.
    fn list_pod_sandbox_stats(ListPodSandboxStatsRequest) -> ListPodSandboxStatsResponse;

    /// Tells the runtime the node's pod CIDR.
    fn update_runtime_config(UpdateRuntimeConfigRequest) -> UpdateRuntimeConfigResponse;

    /// Returns the runtime's configuration, which names its cgroup driver.
    fn runtime_config(RuntimeConfigRequest) -> RuntimeConfigResponse;

    /// Checkpoints a container to a file. With a `timeout` of zero, only this client's request timeout applies.
    fn checkpoint_container(CheckpointContainerRequest) -> CheckpointContainerResponse,
        timeout = checkpoint_timeout;

    /// Lists the descriptors of the metrics that the runtime can report.
    fn list_metric_descriptors(ListMetricDescriptorsRequest) -> ListMetricDescriptorsResponse;

    /// Returns the metrics of all sandboxes.
    fn list_pod_sandbox_metrics(ListPodSandboxMetricsRequest) -> ListPodSandboxMetricsResponse;

    /// Updates the resource limits of a running sandbox.
    fn update_pod_sandbox_resources(UpdatePodSandboxResourcesRequest) -> UpdatePodSandboxResourcesResponse;
}

rpcs! {
    service = "runtime.v1.ImageService", field = images;

    /// Lists the images that the runtime has stored.
    fn list_images(ListImagesRequest) -> ListImagesResponse;

    /// Returns the status of an image, which is empty if the image is not present.
    fn image_status(ImageStatusRequest) -> ImageStatusResponse;

    /// Pulls an image from its registry.
    fn pull_image(PullImageRequest) -> PullImageResponse, timeout = pull_timeout;

    /// Removes an image. Succeeds if it does not exist.
    fn remove_image(RemoveImageRequest) -> RemoveImageResponse;

    /// Returns the usage of the filesystems that store images.
    fn image_fs_info(ImageFsInfoRequest) -> ImageFsInfoResponse;
}

/// Doubles the request timeout, because the runtime also sets up the pod's network.
fn run_sandbox_timeout(config: &Config, _: &v1::RunPodSandboxRequest) -> Duration {
    config.request_timeout * 2
}

fn stop_container_timeout(config: &Config, request: &v1::StopContainerRequest) -> Duration {
    plus_seconds(config.request_timeout, request.timeout)
}

fn exec_sync_timeout(config: &Config, request: &v1::ExecSyncRequest) -> Duration {
    plus_seconds(config.request_timeout, request.timeout)
}

fn checkpoint_timeout(config: &Config, request: &v1::CheckpointContainerRequest) -> Duration {
    plus_seconds(config.request_timeout, request.timeout)
}

fn pull_timeout(config: &Config, _: &v1::PullImageRequest) -> Duration {
    config.pull_timeout
}

/// Adds a request's own timeout in seconds, such as a grace period, to the RPC timeout. A negative one adds nothing.
fn plus_seconds(base: Duration, seconds: i64) -> Duration {
    base.saturating_add(Duration::from_secs(u64::try_from(seconds).unwrap_or(0)))
}
