//! A storage plugin as a CSI driver: the `Identity` and `Node` services, and plugin registration.

use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use hyper::body::Incoming;
use tonic::{Status, body::Body};

use super::controller::Controller;
use super::exclusive::Exclusive;
use super::messages::{self as m, Empty};
use super::node::{expand, node_info, stage, stats, unstage};
use crate::plugins;
use crate::rpc::{self, unary};
use crate::seam::{StoragePlugin, VolumeProvisioner};

pub(super) type Answer<T> = Result<T, Status>;

/// Serves a [`StoragePlugin`] over CSI v1, to any kubelet. On a socket in a kubelet's `plugins_registry/` it registers itself; elsewhere
/// that takes node-driver-registrar.
#[derive(Clone)]
pub struct CsiServer {
    plugin: Arc<dyn StoragePlugin>,
    controller: Option<Controller>,
    exclusive: Exclusive,
}

impl std::fmt::Debug for CsiServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CsiServer").field("name", &self.plugin.name()).finish_non_exhaustive()
    }
}

impl CsiServer {
    /// A driver with the `Identity` and `Node` services. The plugin's [`node_info`](StoragePlugin::node_info) must name an ID.
    pub fn new(plugin: Arc<dyn StoragePlugin>) -> Self {
        Self { plugin, controller: None, exclusive: Exclusive::default() }
    }

    /// Adds the `Controller` service, for external-provisioner. Volumes get the topology of this node.
    #[must_use]
    pub fn with_provisioner(self, provisioner: Arc<dyn VolumeProvisioner>) -> Self {
        Self { controller: Some(Controller { plugin: Arc::clone(&self.plugin), provisioner }), ..self }
    }

    /// Listens on a socket, which only this user may use, and returns the future that serves it until it is dropped.
    ///
    /// # Errors
    /// If the socket cannot be created.
    pub fn listen(self, socket: &Path) -> crate::Result<BoxFuture<'static, ()>> {
        let listener = rpc::listen(socket)?;
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(socket, private)
            .map_err(crate::Error::io(format!("chmod {}", socket.display())))?;
        Ok(Box::pin(rpc::serve(listener, move |request| self.clone().answer(request))))
    }

    async fn answer(self, request: http::Request<Incoming>) -> http::Response<Body> {
        let (this, plugin, method) = (&self, &*self.plugin, request.uri().path().to_owned());
        match method.as_str() {
            "/pluginregistration.Registration/GetInfo" => given(request, self.registration()).await,
            "/pluginregistration.Registration/NotifyRegistrationStatus" => unary(request, registered).await,
            "/csi.v1.Identity/Probe" => given(request, Empty {}).await,
            "/csi.v1.Identity/GetPluginInfo" => {
                let (name, vendor_version) = (plugin.name().to_owned(), env!("CARGO_PKG_VERSION").to_owned());
                given(request, m::PluginInfo { name, vendor_version }).await
            }
            "/csi.v1.Identity/GetPluginCapabilities" => {
                unary(request, |_: Empty| this.plugin_capabilities()).await
            }
            "/csi.v1.Node/NodeGetCapabilities" => given(request, self.node_capabilities()).await,
            "/csi.v1.Node/NodeGetInfo" => unary(request, |_: Empty| node_info(plugin)).await,
            "/csi.v1.Node/NodeStageVolume" => unary(request, |asked| stage(plugin, asked)).await,
            "/csi.v1.Node/NodeUnstageVolume" => unary(request, |asked| unstage(plugin, asked)).await,
            "/csi.v1.Node/NodePublishVolume" => {
                unary(request, |asked| this.exclusive.publish(plugin, asked)).await
            }
            "/csi.v1.Node/NodeUnpublishVolume" => {
                unary(request, |asked| this.exclusive.unpublish(plugin, asked)).await
            }
            "/csi.v1.Node/NodeGetVolumeStats" => unary(request, |asked| stats(plugin, asked)).await,
            "/csi.v1.Node/NodeExpandVolume" => unary(request, |asked| expand(plugin, asked)).await,
            _ => match &self.controller {
                Some(controller) => controller.answer(&method, request).await,
                None => Status::unimplemented(method).into_http(),
            },
        }
    }

    fn registration(&self) -> plugins::Info {
        let (kind, name) = ("CSIPlugin".to_owned(), self.plugin.name().to_owned());
        plugins::Info { kind, name, endpoint: String::new(), versions: vec!["1.0.0".to_owned()] }
    }

    /// `CONTROLLER_SERVICE`, `VOLUME_ACCESSIBILITY_CONSTRAINTS`, and `ONLINE` expansion.
    async fn plugin_capabilities(&self) -> Answer<m::Capabilities> {
        let has_topology = node_info(&*self.plugin).await?.accessible_topology.is_some();
        let mut all = capabilities(&[(1, self.controller.is_some()), (2, has_topology)]);
        let online = m::Capability { kind: None, volume_expansion: Some(m::Number { value: 1 }) };
        all.capabilities.extend(self.plugin.supports_expansion().then_some(online));
        Ok(all)
    }

    fn node_capabilities(&self) -> m::Capabilities {
        capabilities(&[
            (m::STAGE_UNSTAGE_VOLUME, true),
            (m::GET_VOLUME_STATS, true),
            (m::SINGLE_NODE_MULTI_WRITER, true),
            (m::EXPAND_VOLUME, self.plugin.supports_expansion()),
            (m::VOLUME_MOUNT_GROUP, self.plugin.applies_group()),
        ])
    }
}

pub(super) fn capabilities(all: &[(i32, bool)]) -> m::Capabilities {
    let one = |(value, _): &(i32, bool)| m::Capability {
        kind: Some(m::Number { value: *value }),
        volume_expansion: None,
    };
    m::Capabilities { capabilities: all.iter().filter(|(_, is_there)| *is_there).map(one).collect() }
}

/// Answers a call without parameters.
pub(super) async fn given(
    request: http::Request<Incoming>,
    answer: impl prost::Message + Clone + 'static,
) -> http::Response<Body> {
    unary(request, |_: Empty| std::future::ready(Ok(answer.clone()))).await
}

async fn registered(told: plugins::Status) -> Answer<Empty> {
    if !told.is_registered {
        tracing::warn!(error = told.error, "the kubelet refused the CSI driver's registration");
    }
    Ok(Empty {})
}
