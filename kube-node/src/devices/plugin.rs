//! A registered device plugin.

use std::{path::Path, time::Duration};

use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tonic::{
    Request, Status, Streaming,
    client::Grpc,
    transport::{Channel, Endpoint, Uri},
};
use tonic_prost::ProstCodec;

use super::messages::{
    Allocated, Allocation, DeviceList, Empty, IdList, Ids, Options, Preference, Preferences,
};
use crate::{Error, Result};

/// How long a plugin may take to answer.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Debug, Clone)]
pub(super) struct Plugin(Grpc<Channel>);

fn failed(status: &Status) -> Error {
    Error::Failed(format!("device plugin: {}", status.message()))
}

impl Plugin {
    /// Connects to the socket that a plugin listens on.
    pub(super) async fn connect(socket: &Path) -> Result<Self> {
        let path = socket.to_owned();
        let connector = tower::service_fn(move |_: Uri| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        let endpoint = Endpoint::from_static("http://localhost").connect_timeout(PATIENCE);
        let channel = endpoint.connect_with_connector(connector).await.map_err(|error| {
            Error::Unavailable { what: "device plugin", reason: format!("{}: {error}", socket.display()) }
        })?;
        Ok(Self(Grpc::new(channel)))
    }

    async fn ask<Q, A>(&self, method: &'static str, question: Q) -> Result<A>
    where
        Q: prost::Message + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        let mut grpc = self.0.clone();
        let answer = async {
            grpc.ready().await.map_err(|error| Error::Failed(format!("device plugin: {error}")))?;
            let (path, codec) = (PathAndQuery::from_static(method), ProstCodec::<Q, A>::default());
            grpc.unary(Request::new(question), path, codec).await.map_err(|status| failed(&status))
        };
        let answer = tokio::time::timeout(PATIENCE, answer).await;
        Ok(answer.map_err(|_| Error::Deadline(format!("device plugin {method}")))??.into_inner())
    }

    /// The plugin's devices, again whenever something about them changes.
    pub(super) async fn list(&self) -> Result<Streaming<DeviceList>> {
        let mut grpc = self.0.clone();
        grpc.ready().await.map_err(|error| Error::Failed(format!("device plugin: {error}")))?;
        let path = PathAndQuery::from_static("/v1beta1.DevicePlugin/ListAndWatch");
        let codec = ProstCodec::<Empty, DeviceList>::default();
        let stream = grpc.server_streaming(Request::new(Empty {}), path, codec).await;
        Ok(stream.map_err(|status| failed(&status))?.into_inner())
    }

    /// What it wants to be asked.
    pub(super) async fn options(&self) -> Result<Options> {
        self.ask("/v1beta1.DevicePlugin/GetDevicePluginOptions", Empty {}).await
    }

    /// Which of the available devices the plugin would take.
    pub(super) async fn prefer(&self, available: Vec<String>, size: usize) -> Result<Vec<String>> {
        let size = i32::try_from(size).unwrap_or(i32::MAX);
        let question =
            Preferences { containers: vec![Preference { available, must_include: Vec::new(), size }] };
        let answer: Ids = self.ask("/v1beta1.DevicePlugin/GetPreferredAllocation", question).await?;
        Ok(answer.containers.into_iter().flat_map(|list| list.ids).collect())
    }

    /// Takes devices for a container, and says what that needs besides.
    pub(super) async fn allocate(&self, ids: Vec<String>) -> Result<Allocation> {
        let question = Ids { containers: vec![IdList { ids }] };
        let answer: Allocated = self.ask("/v1beta1.DevicePlugin/Allocate", question).await?;
        answer
            .containers
            .into_iter()
            .next()
            .ok_or_else(|| Error::Failed("device plugin: no allocation".to_owned()))
    }

    /// A container with these devices is about to start.
    pub(super) async fn pre_start(&self, ids: Vec<String>) -> Result<()> {
        self.ask("/v1beta1.DevicePlugin/PreStartContainer", IdList { ids }).await.map(|_: Empty| ())
    }
}
