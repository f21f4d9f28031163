//! A gRPC client for a registered device plugin.

use std::{path::Path, time::Duration};

use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use tonic::{
    Request, Status, Streaming,
    client::Grpc,
    transport::{Channel, Endpoint, Uri},
};
use tonic_prost::ProstCodec;

use super::messages::{
    AllocateResponse, ContainerAllocateResponse, ContainerDeviceIds, ContainerPreferredAllocationRequest,
    DeviceIds, DevicePluginOptions, Empty, ListAndWatchResponse, PreferredAllocationRequest,
};
use crate::{Error, Result, host::rpc};

/// The timeout for connecting to a device plugin and for each unary call.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone)]
pub(super) struct DevicePluginClient(Grpc<Channel>);

fn status_to_error(status: &Status) -> Error {
    Error::Failed(format!("device plugin: {}", status.message()))
}

impl DevicePluginClient {
    /// Connects to a device plugin's socket.
    pub(super) async fn connect(socket: &Path) -> Result<Self> {
        let path = socket.to_owned();
        let connector = tower::service_fn(move |_: Uri| {
            let path = path.clone();
            async move { rpc::connect(&path).await.map(TokioIo::new) }
        });
        let endpoint = Endpoint::from_static("http://localhost").connect_timeout(CALL_TIMEOUT);
        let channel = endpoint.connect_with_connector(connector).await.map_err(|error| {
            Error::Unavailable { what: "device plugin", reason: format!("{}: {error}", socket.display()) }
        })?;
        Ok(Self(Grpc::new(channel)))
    }

    async fn call<Q, A>(&self, method: &'static str, request: Q) -> Result<A>
    where
        Q: prost::Message + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        let mut grpc = self.0.clone();
        let response = async {
            grpc.ready().await.map_err(|error| Error::Failed(format!("device plugin: {error}")))?;
            let request = Request::new(rpc::encode(&request));
            let path = PathAndQuery::from_static(method);
            let response = grpc.unary(request, path, rpc::BytesCodec).await;
            response
                .and_then(|response| rpc::decode(response.into_inner()))
                .map_err(|status| status_to_error(&status))
        };
        let response = tokio::time::timeout(CALL_TIMEOUT, response).await;
        response.map_err(|_| Error::Deadline(format!("device plugin {method}")))?
    }

    /// Calls `ListAndWatch`, which streams the plugin's device list whenever it changes.
    pub(super) async fn list_and_watch(&self) -> Result<Streaming<ListAndWatchResponse>> {
        let mut grpc = self.0.clone();
        grpc.ready().await.map_err(|error| Error::Failed(format!("device plugin: {error}")))?;
        let path = PathAndQuery::from_static("/v1beta1.DevicePlugin/ListAndWatch");
        let codec = ProstCodec::<Empty, ListAndWatchResponse>::default();
        let stream = grpc.server_streaming(Request::new(Empty {}), path, codec).await;
        Ok(stream.map_err(|status| status_to_error(&status))?.into_inner())
    }

    /// Calls `GetDevicePluginOptions`, which reports the optional calls that the plugin wants.
    pub(super) async fn options(&self) -> Result<DevicePluginOptions> {
        self.call("/v1beta1.DevicePlugin/GetDevicePluginOptions", Empty {}).await
    }

    /// Calls `GetPreferredAllocation`, which returns the plugin's preferred choice among the available devices.
    pub(super) async fn preferred_allocation(
        &self,
        available: Vec<String>,
        must_include: Vec<String>,
        size: usize,
    ) -> Result<Vec<String>> {
        let size = i32::try_from(size).unwrap_or(i32::MAX);
        let request = PreferredAllocationRequest {
            containers: vec![ContainerPreferredAllocationRequest { available, must_include, size }],
        };
        let response: ContainerDeviceIds =
            self.call("/v1beta1.DevicePlugin/GetPreferredAllocation", request).await?;
        Ok(response.containers.into_iter().take(1).flat_map(|list| list.ids).collect())
    }

    /// Calls `Allocate`, which returns the environment, mounts and device nodes that a container needs for
    /// these devices.
    pub(super) async fn allocate(&self, ids: Vec<String>) -> Result<ContainerAllocateResponse> {
        let request = ContainerDeviceIds { containers: vec![DeviceIds { ids }] };
        let response: AllocateResponse = self.call("/v1beta1.DevicePlugin/Allocate", request).await?;
        let allocation = response.containers.into_iter().next();
        allocation.ok_or_else(|| Error::Failed("device plugin: no allocation".to_owned()))
    }

    /// Calls `PreStartContainer` before a container with these devices starts.
    pub(super) async fn pre_start(&self, ids: Vec<String>) -> Result<()> {
        let _: Empty = self.call("/v1beta1.DevicePlugin/PreStartContainer", DeviceIds { ids }).await?;
        Ok(())
    }
}
