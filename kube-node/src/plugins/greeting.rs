//! Registration and deregistration of one plugin.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    Announced, Handler,
    messages::{Empty, Info, Status},
};
use crate::{Error, Result, rpc::Link};

/// How long a plugin may take to answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// The first pause after a failure, which doubles, and the longest.
const FIRST: Duration = Duration::from_millis(250);
const LONGEST: Duration = Duration::from_secs(120);

/// Handlers by the type of their plugins.
pub(super) type Handlers = BTreeMap<&'static str, Arc<dyn Handler>>;

/// Introduces the plugin on a socket to its handler, and takes leave of it when `gone` says so.
pub(super) async fn attend(socket: &Path, handlers: &Handlers, gone: &CancellationToken) {
    let mut pause = FIRST;
    loop {
        match greet(socket, handlers, gone).await {
            Ok(None) => return,
            Ok(Some((handler, plugin))) => {
                tracing::info!(name = plugin.name, "plugin registered");
                gone.cancelled().await;
                tracing::info!(name = plugin.name, "plugin deregistered");
                return handler.remove(&plugin);
            }
            Err(error) => {
                tracing::warn!(socket = %socket.display(), %error, "plugin registration failed");
            }
        }
        if gone.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            return;
        }
        pause = (pause * 2).min(LONGEST);
    }
}

type Greeted<'a> = (&'a Arc<dyn Handler>, Announced);

/// A plugin that its handler has taken; `None` when it went before that.
async fn greet<'a>(
    socket: &Path,
    handlers: &'a Handlers,
    gone: &CancellationToken,
) -> Result<Option<Greeted<'a>>> {
    let Some(asked) = gone.run_until_cancelled(ask(socket)).await else { return Ok(None) };
    let (link, _connection, info) = asked?;
    let endpoint = if info.endpoint.is_empty() { socket.to_owned() } else { info.endpoint.into() };
    let plugin = Announced { name: info.name, endpoint, versions: info.versions };
    let registered = match handlers.get(info.kind.as_str()) {
        // Not to be broken off: the handler may have taken it by then.
        Some(handler) => handler.register(&plugin).await.map(|()| handler),
        None => Err(Error::Invalid(format!("no handler registered for plugin type: {}", info.kind))),
    };
    let error = registered.as_ref().err().map(ToString::to_string).unwrap_or_default();
    let status = Status { is_registered: registered.is_ok(), error };
    let tell =
        link.ask::<_, Empty>("/pluginregistration.Registration/NotifyRegistrationStatus", status, PATIENCE);
    if let Some(Err(error)) = gone.run_until_cancelled(tell).await {
        tracing::debug!(name = plugin.name, %error, "failed to notify a plugin of its registration status");
    }
    registered.map(|handler| Some((handler, plugin)))
}

async fn ask(socket: &Path) -> Result<(Link, AbortOnDropHandle<()>, Info)> {
    let (link, connection) = Link::open(socket).await?;
    let info = link.ask("/pluginregistration.Registration/GetInfo", Empty {}, PATIENCE).await?;
    Ok((link, connection, info))
}
