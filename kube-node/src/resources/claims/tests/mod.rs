//! A fake DRA driver for tests, which serves real Unix sockets.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use futures::{StreamExt, channel::mpsc, future::ready, stream};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;

use super::messages::{
    Device, DeviceHealth, DeviceIdentifier, NodePrepareResourceResponse, NodePrepareResourcesResponse,
    NodeResourcesRequest, NodeUnprepareResourceResponse, NodeUnprepareResourcesResponse,
    NodeWatchResourcesResponse,
};
use crate::host::{
    plugins::{Empty, GetInfoResponse, RegistrationStatus},
    rpc,
};

/// The name of the fake DRA driver.
pub(crate) const DRIVER_NAME: &str = "gpu.example.com";

#[derive(Default)]
struct FakeDriverState {
    calls: Vec<String>,
    error: String,
    health: NodeWatchResourcesResponse,
    health_streams: Vec<mpsc::UnboundedSender<NodeWatchResourcesResponse>>,
}

/// A fake DRA driver with one device, `gpu-0`. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct FakeDraDriver(Arc<Mutex<FakeDriverState>>);

impl FakeDraDriver {
    /// Serves the driver's sockets under the kubelet's `root` directory until the handle is dropped.
    pub(crate) fn start(&self, root: &Path) -> AbortOnDropHandle<()> {
        let listen = |dir: &str, socket: &str| {
            let dir = root.join(dir);
            std::fs::create_dir_all(&dir).expect("a folder");
            (dir.join(socket), rpc::listen(&dir.join(socket)).expect("a socket"))
        };
        let (endpoint, dra_listener) = listen("plugins/gpu", "dra.sock");
        let (_, registration) = listen("plugins_registry", "gpu.sock");
        let this = self.clone();
        let handler = move |request| this.clone().handle(endpoint.clone(), request);
        let serving = async move {
            tokio::join!(rpc::serve(dra_listener, handler.clone()), rpc::serve(registration, handler));
        };
        AbortOnDropHandle::new(tokio::spawn(serving))
    }

    /// Returns the calls received so far, as `prepare CLAIM` and `unprepare CLAIM`.
    pub(crate) fn calls(&self) -> Vec<String> {
        self.0.lock().calls.clone()
    }

    /// Makes all further calls fail with this error. An empty string makes them succeed again.
    pub(crate) fn fail_with(&self, error: &str) {
        self.0.lock().error = error.to_owned();
    }

    /// Reports the health of the device, now and to later streams.
    pub(crate) fn report_health(&self, is_healthy: bool, message: &str) {
        let mut state = self.0.lock();
        state.health.devices = vec![DeviceHealth {
            device: Some(DeviceIdentifier { pool_name: "n1".to_owned(), device_name: "gpu-0".to_owned() }),
            health: if is_healthy { 1 } else { 2 },
            health_check_timeout_seconds: 3600,
            message: message.to_owned(),
        }];
        for stream in &state.health_streams {
            let _unless_closed = stream.unbounded_send(state.health.clone());
        }
    }

    async fn stream_health(self, request: http::Request<Incoming>) -> http::Response<Body> {
        let service = tower::service_fn(move |_: tonic::Request<Empty>| {
            let (sender, updates) = mpsc::unbounded();
            let mut state = self.0.lock();
            state.health_streams.push(sender);
            let all = stream::iter([state.health.clone()]).chain(updates).map(Ok::<_, tonic::Status>);
            ready(Ok::<_, tonic::Status>(tonic::Response::new(all)))
        });
        let codec = tonic_prost::ProstCodec::<NodeWatchResourcesResponse, Empty>::default();
        tonic::server::Grpc::new(codec).server_streaming(service, request).await
    }

    async fn handle(self, endpoint: PathBuf, request: http::Request<Incoming>) -> http::Response<Body> {
        let path = request.uri().path().to_owned();
        match path.rsplit('/').next() {
            Some("GetInfo") => {
                let info = GetInfoResponse {
                    kind: "DRAPlugin".to_owned(),
                    name: DRIVER_NAME.to_owned(),
                    endpoint: endpoint.display().to_string(),
                    versions: vec!["v1.DRAPlugin".to_owned()],
                };
                rpc::unary(request, |_: Empty| ready(Ok(info.clone()))).await
            }
            Some("NotifyRegistrationStatus") => {
                rpc::unary(request, |_: RegistrationStatus| ready(Ok(Empty {}))).await
            }
            Some("NodeWatchResources") => self.stream_health(request).await,
            Some("NodePrepareResources") => {
                rpc::unary(request, |request: NodeResourcesRequest| ready(Ok(self.prepare(request)))).await
            }
            _ => {
                rpc::unary(request, |request: NodeResourcesRequest| ready(Ok(self.unprepare(request)))).await
            }
        }
    }

    fn prepare(&self, request: NodeResourcesRequest) -> NodePrepareResourcesResponse {
        let mut state = self.0.lock();
        let claims = request.claims.into_iter().map(|claim| {
            state.calls.push(format!("prepare {}", claim.name));
            let device = Device {
                pool_name: "n1".to_owned(),
                device_name: "gpu-0".to_owned(),
                cdi_device_ids: vec![format!("example.com/gpu={}", claim.name)],
                ..Device::default()
            };
            (claim.uid, NodePrepareResourceResponse { devices: vec![device], error: state.error.clone() })
        });
        NodePrepareResourcesResponse { claims: claims.collect() }
    }

    fn unprepare(&self, request: NodeResourcesRequest) -> NodeUnprepareResourcesResponse {
        let mut state = self.0.lock();
        let claims = request.claims.into_iter().map(|claim| {
            state.calls.push(format!("unprepare {}", claim.name));
            (claim.uid, NodeUnprepareResourceResponse { error: state.error.clone() })
        });
        NodeUnprepareResourcesResponse { claims: claims.collect() }
    }
}
