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
    let entries = dir.read_dir().into_iter().flatten().flatten();
    for socket in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_socket())) {
        if let Err(error) = std::fs::remove_file(socket.path()) {
            tracing::warn!(socket = %socket.path().display(), %error, "failed to remove a device plugin's socket");
        }
    }
    rpc::listen(&dir.join(SOCKET))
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
    let register = move |register: RegisterRequest| {
        let devices = Arc::clone(&devices);
        async move {
            let registered = devices.register(register).await;
            registered.map(|()| Empty {}).map_err(|error| Status::unknown(error.to_string()))
        }
    };
    rpc::unary(request, register).await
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
