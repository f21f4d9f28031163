//! The gRPC server on which device plugins register.

use std::{os::unix::fs::FileTypeExt, path::Path, sync::Arc};

use async_trait::async_trait;
use hyper::body::Incoming;
use tokio::net::UnixListener;
use tonic::{Status, body::Body};

use super::{
    manager::DeviceManager,
    messages::{Empty, RegisterRequest, VERSION},
    name::is_extended_resource_name,
    plugin::DevicePluginClient,
};
use crate::{
    Error, Result,
    host::{
        plugins::{DiscoveredPlugin, PluginHandler},
        rpc,
    },
};

/// The well-known name of the kubelet's registration socket.
pub(super) const SOCKET: &str = "kubelet.sock";
const REGISTER_METHOD: &str = "/v1beta1.Registration/Register";

/// Binds the registration socket in `dir`, after removing all sockets there, including the plugins'. Plugins
/// watch either their own socket or the kubelet's, and register again when it is removed.
pub(super) fn listen(dir: &Path) -> Result<UnixListener> {
    remove_sockets(dir);
    rpc::listen(&dir.join(SOCKET))
}

fn remove_sockets(dir: &Path) {
    // This is best-effort. If the directory is unusable, binding the kubelet's socket reports that.
    let Ok(entries) = dir.read_dir() else { return };
    for entry in entries.flatten() {
        let is_socket = entry.file_type().is_ok_and(|kind| kind.is_socket());
        if is_socket && let Err(error) = std::fs::remove_file(entry.path()) {
            tracing::warn!(
                socket = %entry.path().display(),
                %error,
                "failed to remove a device plugin's socket, so the plugin may not register again"
            );
        }
    }
}

/// Serves registration requests. Never returns.
pub(super) async fn serve(devices: &Arc<DeviceManager>, listener: UnixListener) {
    let devices = Arc::clone(devices);
    rpc::serve(listener, move |request| handle(Arc::clone(&devices), request)).await;
}

async fn handle(devices: Arc<DeviceManager>, request: http::Request<Incoming>) -> http::Response<Body> {
    if request.uri().path() != REGISTER_METHOD {
        return Status::unimplemented("only Register is implemented").into_http();
    }
    rpc::unary(request, move |message: RegisterRequest| register(Arc::clone(&devices), message)).await
}

async fn register(devices: Arc<DeviceManager>, request: RegisterRequest) -> Result<Empty, Status> {
    match DeviceManager::register(&devices, request).await {
        Ok(()) => Ok(Empty {}),
        Err(error) => Err(Status::unknown(error.to_string())),
    }
}

/// Registers device plugins that are discovered by the plugin watcher instead of calling `Register`.
#[async_trait]
impl PluginHandler for Arc<DeviceManager> {
    async fn register(&self, plugin: &DiscoveredPlugin) -> Result<()> {
        let DiscoveredPlugin { name, endpoint, versions } = plugin;
        if !versions.iter().any(|version| version == VERSION) {
            let text =
                format!("manager version, {VERSION}, is not among plugin supported versions {versions:?}");
            return Err(Error::Invalid(text));
        }
        if !is_extended_resource_name(name) {
            return Err(Error::Invalid(format!("the ResourceName {name:?} is invalid")));
        }
        let plugin = DevicePluginClient::connect(endpoint).await?;
        let options = plugin.options().await?;
        self.add_plugin(name.clone(), &plugin, options);
        Ok(())
    }

    /// Does nothing, because the end of the `ListAndWatch` stream has already reported the disconnect.
    fn deregister(&self, _plugin: &DiscoveredPlugin) {}
}
