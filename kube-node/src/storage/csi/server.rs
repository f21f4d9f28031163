//! Serves a `StoragePlugin` as a CSI driver: the `Identity` and `Node` services, and kubelet plugin registration.

use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use hyper::body::Incoming;
use tonic::{Status, body::Body};

use super::controller::ControllerService;
use super::exclusive::SingleWriterVolumes;
use super::messages::{self as m, Empty};
use super::node::{expand, node_info, stage, stats, unstage};
use crate::{
    host::{
        plugins,
        rpc::{self, unary},
    },
    seam::{StoragePlugin, VolumeProvisioner},
};

pub(super) type RpcResult<T> = Result<T, Status>;

/// Serves a [`StoragePlugin`] over CSI v1 to any kubelet. It registers itself if its socket is in the
/// kubelet's `plugins_registry/` directory; elsewhere it needs node-driver-registrar.
///
/// # Example
/// ```
/// use std::sync::Arc;
/// use kube_node::csi::{CsiPlugin, CsiServer};
/// use kube_node::{LocalVolumes, VolumeFolders, seam::StoragePlugin};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let scratch = tempfile::tempdir()?;
/// # let dir = scratch.path();
/// let volumes = Arc::new(LocalVolumes::new(VolumeFolders::new(dir.join("volumes"))).on_node("n1"));
/// let server = CsiServer::new(volumes.clone()).with_provisioner(volumes);
/// let socket = dir.join("csi.sock");
/// tokio::spawn(server.listen(&socket)?);
///
/// let plugin = CsiPlugin::connect(&socket).await?;
/// assert_eq!(plugin.node_info().await?.id, "n1");
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct CsiServer {
    plugin: Arc<dyn StoragePlugin>,
    controller: Option<ControllerService>,
    single_writer: SingleWriterVolumes,
}

impl std::fmt::Debug for CsiServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CsiServer").field("name", &self.plugin.name()).finish_non_exhaustive()
    }
}

impl CsiServer {
    /// Creates a driver with the `Identity` and `Node` services. The plugin's
    /// [`node_info`](StoragePlugin::node_info) must return a node ID.
    pub fn new(plugin: Arc<dyn StoragePlugin>) -> Self {
        Self { plugin, controller: None, single_writer: SingleWriterVolumes::default() }
    }

    /// Adds the `Controller` service, for external-provisioner. Volumes get the topology of this node.
    #[must_use]
    pub fn with_provisioner(self, provisioner: Arc<dyn VolumeProvisioner>) -> Self {
        Self { controller: Some(ControllerService { plugin: Arc::clone(&self.plugin), provisioner }), ..self }
    }

    /// Binds a Unix socket that only the current user can access, and returns a future that serves it until
    /// dropped.
    ///
    /// # Errors
    /// Fails if the socket cannot be created.
    pub fn listen(self, socket: &Path) -> crate::Result<BoxFuture<'static, ()>> {
        let listener = rpc::listen(socket)?;
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(socket, private)
            .map_err(crate::Error::io(format!("chmod {}", socket.display())))?;
        Ok(Box::pin(rpc::serve(listener, move |request| self.clone().handle(request))))
    }

    async fn handle(self, request: http::Request<Incoming>) -> http::Response<Body> {
        let this = &self;
        let plugin = &*self.plugin;
        let method = request.uri().path().to_owned();
        match method.as_str() {
            "/pluginregistration.Registration/GetInfo" => reply_with(request, self.registration()).await,
            "/pluginregistration.Registration/NotifyRegistrationStatus" => {
                unary(request, log_registration_status).await
            }
            "/csi.v1.Identity/Probe" => reply_with(request, Empty {}).await,
            "/csi.v1.Identity/GetPluginInfo" => {
                let name = plugin.name().to_owned();
                let vendor_version = env!("CARGO_PKG_VERSION").to_owned();
                reply_with(request, m::PluginInfo { name, vendor_version }).await
            }
            "/csi.v1.Identity/GetPluginCapabilities" => {
                unary(request, |_: Empty| this.plugin_capabilities()).await
            }
            "/csi.v1.Node/NodeGetCapabilities" => reply_with(request, self.node_capabilities()).await,
            "/csi.v1.Node/NodeGetInfo" => unary(request, |_: Empty| node_info(plugin)).await,
            "/csi.v1.Node/NodeStageVolume" => unary(request, |req| stage(plugin, req)).await,
            "/csi.v1.Node/NodeUnstageVolume" => unary(request, |req| unstage(plugin, req)).await,
            "/csi.v1.Node/NodePublishVolume" => {
                unary(request, |req| this.single_writer.publish(plugin, req)).await
            }
            "/csi.v1.Node/NodeUnpublishVolume" => {
                unary(request, |req| this.single_writer.unpublish(plugin, req)).await
            }
            "/csi.v1.Node/NodeGetVolumeStats" => unary(request, |req| stats(plugin, req)).await,
            "/csi.v1.Node/NodeExpandVolume" => unary(request, |req| expand(plugin, req)).await,
            _ => match &self.controller {
                Some(controller) => controller.handle(&method, request).await,
                None => Status::unimplemented(method).into_http(),
            },
        }
    }

    fn registration(&self) -> plugins::GetInfoResponse {
        let kind = "CSIPlugin".to_owned();
        let name = self.plugin.name().to_owned();
        plugins::GetInfoResponse { kind, name, endpoint: String::new(), versions: vec!["1.0.0".to_owned()] }
    }

    async fn plugin_capabilities(&self) -> RpcResult<m::CapabilitiesResponse> {
        let mut services = Vec::new();
        if self.controller.is_some() {
            services.push(m::PluginCapability::ControllerService);
        }
        if node_info(&*self.plugin).await?.accessible_topology.is_some() {
            services.push(m::PluginCapability::VolumeAccessibilityConstraints);
        }

        let mut response = capabilities(&services);
        if self.plugin.capabilities().expansion {
            let online = m::EnumWrapperMessage { value: m::VolumeExpansion::Online.into() };
            response.capabilities.push(m::ServiceCapability { kind: None, volume_expansion: Some(online) });
        }
        Ok(response)
    }

    fn node_capabilities(&self) -> m::CapabilitiesResponse {
        let supported = self.plugin.capabilities();
        let mut kinds = vec![
            m::NodeCapability::StageUnstageVolume,
            m::NodeCapability::GetVolumeStats,
            m::NodeCapability::SingleNodeMultiWriter,
        ];
        if supported.expansion {
            kinds.push(m::NodeCapability::ExpandVolume);
        }
        if supported.fs_group {
            kinds.push(m::NodeCapability::VolumeMountGroup);
        }
        capabilities(&kinds)
    }
}

/// Builds the response that announces these capabilities of a service.
pub(super) fn capabilities<K: Copy + Into<i32>>(kinds: &[K]) -> m::CapabilitiesResponse {
    let capabilities = kinds
        .iter()
        .map(|&kind| m::ServiceCapability {
            kind: Some(m::EnumWrapperMessage { value: kind.into() }),
            volume_expansion: None,
        })
        .collect();
    m::CapabilitiesResponse { capabilities }
}

/// Replies with a fixed response to an RPC that has an empty request.
pub(super) async fn reply_with(
    request: http::Request<Incoming>,
    response: impl prost::Message + Clone + 'static,
) -> http::Response<Body> {
    unary(request, |_: Empty| std::future::ready(Ok(response.clone()))).await
}

async fn log_registration_status(status: plugins::RegistrationStatus) -> RpcResult<Empty> {
    if !status.is_registered {
        tracing::warn!(error = status.error, "the kubelet refused the CSI driver's registration");
    }
    Ok(Empty {})
}
