//! The socket that plugins register on.

use std::{os::unix::fs::FileTypeExt, path::Path, sync::Arc};

use async_trait::async_trait;
use hyper::body::Incoming;
use tokio::net::UnixListener;
use tonic::{Status, body::Body};

use super::{
    manager::Devices,
    messages::{Empty, Register, VERSION},
    name::is_extended,
    plugin::Plugin,
};
use crate::{
    Error, Result,
    plugins::{Announced, Handler},
    rpc,
};

/// The socket's name, which plugins know.
pub(super) const SOCKET: &str = "kubelet.sock";
const METHOD: &str = "/v1beta1.Registration/Register";

/// Listens in `folder`, where plugins have their sockets too. These are removed: plugins watch either their own socket or ours, and register again
/// when it goes.
pub(super) fn listen(folder: &Path) -> Result<UnixListener> {
    let entries = folder.read_dir().into_iter().flatten().flatten();
    for socket in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_socket())) {
        if let Err(error) = std::fs::remove_file(socket.path()) {
            tracing::warn!(socket = %socket.path().display(), %error, "failed to remove a device plugin's socket");
        }
    }
    rpc::listen(&folder.join(SOCKET))
}

/// Answers plugins. Does not return.
pub(super) async fn serve(devices: &Arc<Devices>, listener: UnixListener) {
    let devices = Arc::clone(devices);
    rpc::serve(listener, move |request| answer(Arc::clone(&devices), request)).await;
}

async fn answer(devices: Arc<Devices>, request: http::Request<Incoming>) -> http::Response<Body> {
    if request.uri().path() != METHOD {
        return Status::unimplemented("only Register is implemented").into_http();
    }
    let register = move |register: Register| {
        let devices = Arc::clone(&devices);
        async move {
            let registered = devices.register(register).await;
            registered.map(|()| Empty {}).map_err(|error| Status::unknown(error.to_string()))
        }
    };
    rpc::unary(request, register).await
}

/// Plugins that do not come to the socket and announce themselves as others do.
#[async_trait]
impl Handler for Arc<Devices> {
    async fn register(&self, plugin: &Announced) -> Result<()> {
        let Announced { name, endpoint, versions } = plugin;
        if !versions.iter().any(|version| version == VERSION) {
            let text =
                format!("manager version, {VERSION}, is not among plugin supported versions {versions:?}");
            return Err(Error::Invalid(text));
        }
        if !is_extended(name) {
            return Err(Error::Invalid(format!("the ResourceName {name:?} is invalid")));
        }
        let plugin = Plugin::connect(endpoint).await?;
        let options = plugin.options().await?;
        self.take(name.clone(), &plugin, options);
        Ok(())
    }

    /// The end of its list has said that already.
    fn remove(&self, _plugin: &Announced) {}
}
