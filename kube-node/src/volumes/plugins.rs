//! The storage plugins of a node: those that it was built with, and the CSI drivers that register.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use async_trait::async_trait;
use kube::Client;
use tokio::sync::watch;

use super::csi_node::CsiNode;
use crate::csi::CsiPlugin;
use crate::plugins::{Announced, Handler};
use crate::seam::StoragePlugin;
use crate::{Error, Result};

/// A plugin, and how it came.
#[derive(Clone)]
pub(super) struct Driver {
    pub(super) plugin: Arc<dyn StoragePlugin>,
    /// The socket of one that has registered. Upstream's defaults apply to those; a built-in one without a CSIDriver sees to everything itself.
    pub(super) socket: Option<PathBuf>,
}

/// Plugins by name. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Plugins(watch::Sender<BTreeMap<String, Driver>>);

impl Plugins {
    pub(crate) fn new(plugins: Vec<Arc<dyn StoragePlugin>>) -> Self {
        let all = Self::default();
        plugins.into_iter().for_each(|plugin| all.add(plugin));
        all
    }

    pub(crate) fn add(&self, plugin: Arc<dyn StoragePlugin>) {
        self.insert(Driver { plugin, socket: None });
    }

    fn insert(&self, driver: Driver) {
        self.0.send_modify(|all| drop(all.insert(driver.plugin.name().to_owned(), driver)));
    }

    pub(super) fn get(&self, name: &str) -> Result<Driver> {
        let found = self.0.borrow().get(name).cloned();
        found.ok_or_else(|| {
            Error::Failed(format!("driver name {name} not found in the list of registered CSI drivers"))
        })
    }

    pub(super) fn changes(&self) -> watch::Receiver<BTreeMap<String, Driver>> {
        self.0.subscribe()
    }

    /// The handler of plugins of the type `CSIPlugin`, and the future that keeps the node's CSINode.
    pub(crate) fn registrar(
        &self,
        client: Client,
        node: &str,
        root: PathBuf,
    ) -> (Arc<dyn Handler>, impl Future<Output = ()> + use<>) {
        let csi_node = Arc::new(CsiNode::new(client, node));
        let built_in: Vec<_> = self.0.borrow().values().map(|driver| Arc::clone(&driver.plugin)).collect();
        let registrar = Registrar { plugins: self.clone(), csi_node: Arc::clone(&csi_node), root };
        (Arc::new(registrar), async move { csi_node.keep(&built_in).await })
    }
}

struct Registrar {
    plugins: Plugins,
    csi_node: Arc<CsiNode>,
    root: PathBuf,
}

#[async_trait]
impl Handler for Registrar {
    async fn register(&self, announced: &Announced) -> Result<()> {
        let Announced { name, endpoint, versions } = announced;
        if !versions.iter().any(|version| version.trim_start_matches('v').split('.').next() == Some("1")) {
            return Err(Error::Invalid(format!(
                "none of the CSI versions {versions:?} of driver {name:?} is supported, only 1.x is"
            )));
        }
        // It becomes the name of a directory.
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if !name.starts_with(|first: char| first.is_ascii_alphanumeric()) || !name.bytes().all(is_allowed) {
            return Err(Error::Invalid(format!("{name:?} is not a valid CSI driver name")));
        }
        if self.plugins.get(name).is_ok_and(|known| known.socket.is_none()) {
            return Err(Error::Conflict(format!("driver {name} is built into this kubelet")));
        }
        let plugin = CsiPlugin::named(name.clone(), endpoint.clone()).await?.below(&self.root);
        self.csi_node.add(name, plugin.node_info().await?).await?;
        self.plugins.insert(Driver { plugin: Arc::new(plugin), socket: Some(endpoint.clone()) });
        Ok(())
    }

    fn remove(&self, announced: &Announced) {
        // A successor on another socket may have registered already.
        let is_it = |_: &String, driver: &mut Driver| {
            driver.plugin.name() == announced.name && driver.socket.as_ref() == Some(&announced.endpoint)
        };
        if self.plugins.0.send_if_modified(|all| all.extract_if(.., is_it).count() > 0) {
            self.csi_node.remove(&announced.name);
        }
    }
}
