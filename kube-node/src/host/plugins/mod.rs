//! The plugin watcher: discovers plugins by their sockets in the kubelet's `plugins_registry` directory,
//! using upstream's `pluginregistration` API.
//!
//! The kubelet calls `GetInfo` on each socket, passes the plugin to the handler for its type, and notifies
//! the plugin of the result. A plugin stays registered until its socket is removed or replaced. Registration
//! is retried with exponential backoff if the plugin is rejected or does not respond.
//!
//! `messages` holds the protobuf types, `sockets` scans the directory, `registry` watches it, and
//! `registration` performs the handshake with one plugin.

mod messages;
mod registration;
mod registry;
mod sockets;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use async_trait::async_trait;

use crate::Result;

#[cfg(test)]
pub(crate) use messages::Empty;
pub(crate) use messages::{GetInfoResponse, RegistrationStatus};
pub(crate) use registry::PluginWatcher;

/// The name, endpoint and API versions that a plugin reported at registration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DiscoveredPlugin {
    pub(crate) name: String,
    /// The socket of the plugin's own service.
    pub(crate) endpoint: PathBuf,
    pub(crate) versions: Vec<String>,
}

/// Handles the registration of plugins of one type.
#[async_trait]
pub(crate) trait PluginHandler: Send + Sync {
    /// Registers a plugin. An error's message is sent back to the plugin.
    async fn register(&self, plugin: &DiscoveredPlugin) -> Result<()>;

    /// Deregisters a plugin whose socket has been removed.
    fn deregister(&self, plugin: &DiscoveredPlugin);
}
