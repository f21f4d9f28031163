//! A node's storage plugins: the built-in ones, and the CSI drivers that register with the kubelet.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use async_trait::async_trait;
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::Client;
use kube_ctrl_informer::{Source, seed_for};
use tokio::sync::watch;

use super::csi_node::CsiNodeInfoManager;
use super::volume_limit::VolumeLimitUpdater;
use crate::{
    Error, Result,
    host::plugins::{DiscoveredPlugin, PluginHandler},
    seam::StoragePlugin,
    storage::csi::CsiPlugin,
};

/// A storage plugin, either built in or registered over a socket.
#[derive(Clone)]
pub(super) struct StorageDriver {
    pub(super) plugin: Arc<dyn StoragePlugin>,
    /// The socket of a registered CSI driver, or `None` for a built-in plugin. Registered drivers get
    /// upstream's defaults, whereas a built-in plugin without a CSIDriver object handles everything itself.
    pub(super) socket: Option<PathBuf>,
    /// Updates the volume limit of a registered CSI driver.
    pub(super) limit: Option<Arc<VolumeLimitUpdater>>,
}

impl StorageDriver {
    /// Returns whether the plugin runs in this process, as opposed to a CSI driver that has registered.
    pub(super) fn is_built_in(&self) -> bool {
        self.socket.is_none()
    }
}

/// The storage plugins by name. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct StoragePlugins(watch::Sender<BTreeMap<String, StorageDriver>>);

impl StoragePlugins {
    pub(crate) fn new(plugins: Vec<Arc<dyn StoragePlugin>>) -> Self {
        let all = Self::default();
        for plugin in plugins {
            all.add(plugin);
        }
        all
    }

    pub(crate) fn add(&self, plugin: Arc<dyn StoragePlugin>) {
        self.insert(StorageDriver { plugin, socket: None, limit: None });
    }

    fn insert(&self, driver: StorageDriver) {
        self.0.send_modify(|all| drop(all.insert(driver.plugin.name().to_owned(), driver)));
    }

    pub(super) fn get(&self, name: &str) -> Result<StorageDriver> {
        let found = self.0.borrow().get(name).cloned();
        found.ok_or_else(|| {
            Error::Failed(format!("driver name {name} not found in the list of registered CSI drivers"))
        })
    }

    pub(super) fn changes(&self) -> watch::Receiver<BTreeMap<String, StorageDriver>> {
        self.0.subscribe()
    }

    /// Returns the registration handler for plugins of type `CSIPlugin`, and the future that keeps the node's
    /// CSINode in sync.
    pub(crate) fn registration_handler(
        &self,
        client: Client,
        node: &str,
        root: PathBuf,
    ) -> (Arc<dyn PluginHandler>, impl Future<Output = ()> + use<>) {
        let drivers = Source::all::<CSIDriver>(client.clone(), seed_for(node));
        let csi_node = Arc::new(CsiNodeInfoManager::new(client, node));
        let built_in: Vec<_> = self.0.borrow().values().map(|driver| Arc::clone(&driver.plugin)).collect();
        let registrar =
            CsiRegistrationHandler { plugins: self.clone(), csi_node: Arc::clone(&csi_node), drivers, root };
        (Arc::new(registrar), async move { csi_node.run(&built_in).await })
    }
}

struct CsiRegistrationHandler {
    plugins: StoragePlugins,
    csi_node: Arc<CsiNodeInfoManager>,
    /// The source of CSIDriver objects.
    drivers: Source,
    root: PathBuf,
}

#[async_trait]
impl PluginHandler for CsiRegistrationHandler {
    async fn register(&self, info: &DiscoveredPlugin) -> Result<()> {
        let DiscoveredPlugin { name, endpoint, versions } = info;
        if !versions.iter().any(|version| version.trim_start_matches('v').split('.').next() == Some("1")) {
            return Err(Error::Invalid(format!(
                "none of the CSI versions {versions:?} of driver {name:?} is supported, only 1.x is"
            )));
        }
        if !is_valid_driver_name(name) {
            return Err(Error::Invalid(format!("{name:?} is not a valid CSI driver name")));
        }
        if self.plugins.get(name).is_ok_and(|existing| existing.is_built_in()) {
            return Err(Error::Conflict(format!("driver {name} is built into this kubelet")));
        }

        let plugin =
            CsiPlugin::connect_registered(name.clone(), endpoint.clone()).await?.with_root_alias(&self.root);
        let node_info = plugin.node_info().await?;
        self.csi_node.add(name, node_info).await?;

        let plugin: Arc<dyn StoragePlugin> = Arc::new(plugin);
        let limit =
            VolumeLimitUpdater::start(Arc::clone(&plugin), Arc::clone(&self.csi_node), self.drivers.clone());
        self.plugins.insert(StorageDriver {
            plugin,
            socket: Some(endpoint.clone()),
            limit: Some(Arc::new(limit)),
        });
        Ok(())
    }

    fn deregister(&self, info: &DiscoveredPlugin) {
        // Compare the socket as well as the name, because a new instance of the CSI driver may already have
        // registered on another socket.
        let is_removed = self.plugins.0.send_if_modified(|drivers| {
            let is_current =
                drivers.get(&info.name).is_some_and(|driver| driver.socket.as_ref() == Some(&info.endpoint));
            if is_current {
                drivers.remove(&info.name);
            }
            is_current
        });
        if is_removed {
            self.csi_node.remove(&info.name);
        }
    }
}

/// Returns whether a driver's name is safe to use as the name of a directory.
fn is_valid_driver_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}
