//! Plugins that are found by their sockets in the kubelet's folder `plugins_registry`, by upstream's protocol `pluginregistration`.
//!
//! Whoever listens there is asked who it is, goes to the handler of its type, and hears how that went. It stays until its socket is gone, or another one of the same name is there.
//! A plugin that is refused, or does not answer, is asked again after a while that gets longer.
//!
//! `messages` are the protocol's, `sockets` looks into the folder, `registry` keeps up with it, and `greeting` speaks with one plugin.

mod greeting;
mod messages;
mod registry;
mod sockets;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use async_trait::async_trait;

use crate::Result;

#[cfg(test)]
pub(crate) use messages::Empty;
pub(crate) use messages::{Info, Status};
pub(crate) use registry::Registry;

/// What a plugin has said of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Announced {
    pub(crate) name: String,
    /// The socket that it does its work on.
    pub(crate) endpoint: PathBuf,
    pub(crate) versions: Vec<String>,
}

/// Takes the plugins of one type.
#[async_trait]
pub(crate) trait Handler: Send + Sync {
    /// Takes a plugin. What an error says the plugin is told.
    async fn register(&self, plugin: &Announced) -> Result<()>;

    /// A plugin that was taken has gone.
    fn remove(&self, plugin: &Announced);
}
