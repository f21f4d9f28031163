//! Registers and deregisters one kubelet plugin.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    DiscoveredPlugin, PluginHandler,
    messages::{Empty, GetInfoResponse, RegistrationStatus},
};
use crate::{Error, Result, host::rpc::PluginConnection};

const GET_INFO: &str = "/pluginregistration.Registration/GetInfo";
const NOTIFY_STATUS: &str = "/pluginregistration.Registration/NotifyRegistrationStatus";

/// The timeout for registration calls to a plugin.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The initial retry backoff, which doubles up to `MAX_BACKOFF`.
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(120);

/// The plugin handlers by plugin type.
pub(super) type PluginHandlers = BTreeMap<&'static str, Arc<dyn PluginHandler>>;

/// Registers the plugin at `socket` with its handler, retrying with backoff, and deregisters it when
/// `socket_removed` is cancelled.
pub(super) async fn run_plugin_registration(
    socket: &Path,
    handlers: &PluginHandlers,
    socket_removed: &CancellationToken,
) {
    let mut backoff = INITIAL_BACKOFF;
    loop {
        match try_register(socket, handlers, socket_removed).await {
            Ok(None) => return,
            Ok(Some(RegisteredPlugin { handler, plugin })) => {
                tracing::info!(name = plugin.name, "plugin registered");
                socket_removed.cancelled().await;
                tracing::info!(name = plugin.name, "plugin deregistered");
                handler.deregister(&plugin);
                return;
            }
            Err(error) => {
                tracing::warn!(socket = %socket.display(), %error, "plugin registration failed, retrying");
            }
        }

        if socket_removed.run_until_cancelled(tokio::time::sleep(backoff)).await.is_none() {
            return;
        }
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

struct RegisteredPlugin<'a> {
    handler: &'a Arc<dyn PluginHandler>,
    plugin: DiscoveredPlugin,
}

/// Performs one registration handshake. Returns `None` if the socket was removed before the plugin was registered.
async fn try_register<'a>(
    socket: &Path,
    handlers: &'a PluginHandlers,
    socket_removed: &CancellationToken,
) -> Result<Option<RegisteredPlugin<'a>>> {
    let Some(handshake) = socket_removed.run_until_cancelled(start_handshake(socket)).await else {
        return Ok(None);
    };
    let Handshake { connection, task: _task, info } = handshake?;

    let endpoint = if info.endpoint.is_empty() { socket.to_owned() } else { info.endpoint.into() };
    let plugin = DiscoveredPlugin { name: info.name, endpoint, versions: info.versions };
    let registered = match handlers.get(info.kind.as_str()) {
        // Do not cancel the handler's `register` call, because it may already have registered the plugin.
        Some(handler) => handler.register(&plugin).await.map(|()| handler),
        None => Err(Error::Invalid(format!("no handler registered for plugin type: {}", info.kind))),
    };

    let status = match &registered {
        Ok(_) => RegistrationStatus { is_registered: true, error: String::new() },
        Err(error) => RegistrationStatus { is_registered: false, error: error.to_string() },
    };
    let notify = connection.call_with_timeout::<_, Empty>(NOTIFY_STATUS, status, CALL_TIMEOUT);
    if let Some(Err(error)) = socket_removed.run_until_cancelled(notify).await {
        tracing::debug!(name = plugin.name, %error, "failed to notify a plugin of its registration status");
    }

    let handler = registered?;
    Ok(Some(RegisteredPlugin { handler, plugin }))
}

/// An open connection to a plugin that has answered `GetInfo`.
struct Handshake {
    connection: PluginConnection,
    /// Closes the connection when dropped.
    task: AbortOnDropHandle<()>,
    info: GetInfoResponse,
}

async fn start_handshake(socket: &Path) -> Result<Handshake> {
    let (connection, task) = PluginConnection::connect(socket).await?;
    let info = connection.call_with_timeout(GET_INFO, Empty {}, CALL_TIMEOUT).await?;
    Ok(Handshake { connection, task, info })
}
