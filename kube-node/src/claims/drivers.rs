//! The registered DRA drivers.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::driver::{Driver, Version};
use crate::{
    Error, Result,
    plugins::{Announced, Handler},
};

/// Drivers by name, each with its instances in the order in which they came: during an update there are two.
#[derive(Debug)]
pub(super) struct Drivers {
    known: Mutex<BTreeMap<String, Vec<Arc<Driver>>>>,
    changed: watch::Sender<()>,
}

impl Default for Drivers {
    fn default() -> Self {
        Self { known: Mutex::default(), changed: watch::Sender::new(()) }
    }
}

impl Drivers {
    /// The newest instance of a driver, if possible one that is there.
    pub(super) fn get(&self, name: &str) -> Result<Arc<Driver>> {
        let known = self.known.lock();
        let all = known.get(name).map(Vec::as_slice).unwrap_or_default();
        let connected = all.iter().rev().find(|driver| driver.peer.is_connected());
        let found = connected.or(all.last()).cloned();
        found.ok_or_else(|| Error::Failed(format!("DRA driver {name} is not registered")))
    }

    /// Changes whenever an instance comes or goes.
    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Every driver that there was, and whether it is there.
    pub(super) fn usable(&self) -> BTreeMap<String, bool> {
        let is_usable = |all: &Vec<Arc<Driver>>| all.iter().any(|driver| driver.peer.is_connected());
        self.known.lock().iter().map(|(name, all)| (name.clone(), is_usable(all))).collect()
    }

    /// Forgets a driver without instances.
    pub(super) fn forget(&self, name: &str) {
        self.known.lock().retain(|known, all| known != name || !all.is_empty());
    }
}

#[async_trait]
impl Handler for Drivers {
    async fn register(&self, plugin: &Announced) -> Result<()> {
        let Announced { name, endpoint, versions } = plugin;
        let version = Version::choose(versions)?;
        let mut known = self.known.lock();
        let instances = known.entry(name.clone()).or_default();
        if instances.iter().any(|driver| driver.peer.socket() == endpoint) {
            // One instance does not take the place of another that still runs.
            let text =
                format!("endpoint {} already registered for DRA driver plugin {name}", endpoint.display());
            return Err(Error::Conflict(text));
        }
        instances.push(Arc::new(Driver::new(endpoint.clone(), version, self.changed.clone())));
        Ok(())
    }

    fn remove(&self, plugin: &Announced) {
        if let Some(instances) = self.known.lock().get_mut(&plugin.name) {
            instances.retain(|driver| driver.peer.socket() != plugin.endpoint);
        }
        self.changed.send_replace(());
    }
}
