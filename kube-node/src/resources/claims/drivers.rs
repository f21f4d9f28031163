//! The registered DRA drivers.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{
    driver::{DraApiVersion, DraDriver},
    health::HealthWatcher,
};
use crate::{
    Error, Result,
    host::{
        plugins::{DiscoveredPlugin, PluginHandler},
        rpc::ReconnectingClient,
    },
};

/// DRA drivers by name, each with its instances in registration order. A driver has two instances during a
/// rolling update.
#[derive(Debug)]
pub(super) struct DraDriverRegistry {
    instances: Mutex<BTreeMap<String, Vec<Arc<DraDriver>>>>,
    changed: watch::Sender<()>,
    /// Notified when the health of a device may have changed.
    pub(super) health_changed: watch::Sender<()>,
}

impl Default for DraDriverRegistry {
    fn default() -> Self {
        Self {
            instances: Mutex::default(),
            changed: watch::Sender::new(()),
            health_changed: watch::Sender::new(()),
        }
    }
}

impl DraDriverRegistry {
    /// Returns the newest instance of a driver, preferring connected instances.
    pub(super) fn get(&self, name: &str) -> Result<Arc<DraDriver>> {
        let drivers = self.instances.lock();
        let all = drivers.get(name).map(Vec::as_slice).unwrap_or_default();
        let connected = all.iter().rev().find(|driver| driver.peer.is_connected());
        let found = connected.or(all.last()).cloned();
        found.ok_or_else(|| Error::Failed(format!("DRA driver {name} is not registered")))
    }

    /// Subscribes to instances connecting, disconnecting or being removed.
    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Returns each driver that has registered, and whether it has a connected instance.
    pub(super) fn connection_states(&self) -> BTreeMap<String, bool> {
        let drivers = self.instances.lock();
        drivers
            .iter()
            .map(|(name, instances)| {
                (name.clone(), instances.iter().any(|driver| driver.peer.is_connected()))
            })
            .collect()
    }

    /// Removes a driver if it has no instances.
    pub(super) fn remove_if_empty(&self, name: &str) {
        self.instances.lock().retain(|driver, all| driver != name || !all.is_empty());
    }
}

#[async_trait]
impl PluginHandler for DraDriverRegistry {
    async fn register(&self, plugin: &DiscoveredPlugin) -> Result<()> {
        let DiscoveredPlugin { name, endpoint, versions } = plugin;
        let version = DraApiVersion::negotiate(versions)?;
        let mut drivers = self.instances.lock();
        let instances = drivers.entry(name.clone()).or_default();
        if instances.iter().any(|driver| driver.peer.socket() == endpoint) {
            // A new DRA driver instance must not replace a running instance at the same socket path.
            let text =
                format!("endpoint {} already registered for DRA driver plugin {name}", endpoint.display());
            return Err(Error::Conflict(text));
        }
        let peer = Arc::new(ReconnectingClient::new(endpoint.clone(), self.changed.clone()));
        let health = HealthWatcher::start(Arc::clone(&peer), versions, self.health_changed.clone());
        instances.push(Arc::new(DraDriver::new(peer, health, version)));
        Ok(())
    }

    fn deregister(&self, plugin: &DiscoveredPlugin) {
        if let Some(instances) = self.instances.lock().get_mut(&plugin.name) {
            instances.retain(|driver| driver.peer.socket() != plugin.endpoint);
        }
        self.changed.send_replace(());
        self.health_changed.send_replace(());
    }
}
