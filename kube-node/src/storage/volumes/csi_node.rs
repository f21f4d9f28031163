//! Publishes a node's CSI drivers: its CSINode object, and the Node's topology labels and node ID annotation.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSINode, CSINodeDriver, VolumeNodeResources};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, Resource, ResourceExt};
use kube_ctrl_informer::outage::{self, Outage};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::{
    Error, Result,
    seam::{NodeInfo, StoragePlugin},
};

const NODE_ID_ANNOTATION: &str = "csi.volume.kubernetes.io/nodeid";
/// The resync interval, which restores a deleted CSINode or labels.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
/// The delay after a failed sync.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// CSI drivers by name, with `None` for a driver that has deregistered. Drivers unknown to this kubelet keep
/// their CSINode entries, because after a restart they are about to register again.
type NodeInfoByDriver = BTreeMap<String, Option<NodeInfo>>;

/// Keeps the CSINode and the Node in line with the drivers that are registered.
pub(super) struct CsiNodeInfoManager {
    client: Client,
    node: String,
    drivers: Mutex<NodeInfoByDriver>,
    /// Wakes [`Self::run`] to write a change.
    changed: Notify,
    /// Serializes writes, so that an older list of drivers cannot overwrite a newer one.
    write_lock: tokio::sync::Mutex<()>,
}

impl CsiNodeInfoManager {
    pub(super) fn new(client: Client, node: &str) -> Self {
        Self {
            client,
            node: node.to_owned(),
            drivers: Mutex::default(),
            changed: Notify::new(),
            write_lock: tokio::sync::Mutex::new(()),
        }
    }

    /// Adds a CSI driver to the node's CSINode and Node objects. An error fails the driver's registration.
    pub(super) async fn add(&self, name: &str, info: NodeInfo) -> Result<()> {
        let _guard = self.write_lock.lock().await;
        self.insert(name, info);

        let result = self.write().await;
        if result.is_err() {
            self.remove(name);
        }
        result
    }

    fn insert(&self, name: &str, mut info: NodeInfo) {
        if info.id.is_empty() {
            info.id.clone_from(&self.node);
        }
        self.drivers.lock().insert(name.to_owned(), Some(info));
    }

    /// Changes the volume limit of a registered driver. If the write fails, it is retried in the background.
    pub(super) async fn set_max_volumes(&self, name: &str, max_volumes: Option<u32>) -> Result<()> {
        let _guard = self.write_lock.lock().await;
        match self.drivers.lock().get_mut(name) {
            Some(Some(info)) if info.max_volumes != max_volumes => info.max_volumes = max_volumes,
            _ => return Ok(()),
        }

        let result = self.write().await;
        if result.is_err() {
            self.changed.notify_one();
        }
        result
    }

    pub(super) fn remove(&self, name: &str) {
        self.drivers.lock().insert(name.to_owned(), None);
        self.changed.notify_one();
    }

    /// Adds the built-in storage plugins to the CSINode, and then keeps the CSINode and the Node in sync.
    /// Never returns.
    pub(super) async fn run(&self, built_in: &[Arc<dyn StoragePlugin>]) {
        let mut waiting = built_in.to_vec();
        let mut outage = Outage::default();
        loop {
            let synced = self.sync(&mut waiting).await;
            // NotFound is expected until the Node is registered, so it is not logged.
            if !synced.as_ref().is_err_and(Error::is_not_found) {
                outage::record(&mut outage, "update the CSINode", &synced);
            }

            let delay = if synced.is_ok() { RESYNC_INTERVAL } else { RETRY_DELAY };
            let _timed_out = tokio::time::timeout(delay, self.changed.notified()).await;
        }
    }

    async fn sync(&self, waiting: &mut Vec<Arc<dyn StoragePlugin>>) -> Result<()> {
        // A plugin leaves the list only once it has answered, so that the next sync retries it.
        while let Some(plugin) = waiting.last() {
            self.insert(plugin.name(), plugin.node_info().await?);
            waiting.pop();
        }

        let _guard = self.write_lock.lock().await;
        self.write().await
    }

    async fn write(&self) -> Result<()> {
        let nodes = Api::<Node>::all(self.client.clone());
        let drivers = self.drivers.lock().clone();
        let node = nodes.get(&self.node).await?;
        if let Some(patch) = node_patch(&node, &drivers)? {
            nodes.patch_status(&self.node, &PatchParams::default(), &Patch::Merge(patch)).await?;
        }
        self.write_csi_node(&node, &drivers).await
    }

    async fn write_csi_node(&self, node: &Node, drivers: &NodeInfoByDriver) -> Result<()> {
        let api = Api::<CSINode>::all(self.client.clone());
        let params = PostParams::default();
        let desired: Vec<_> = registered(drivers).map(|(name, info)| driver_entry(name, info)).collect();
        let owners = node.owner_ref(&()).map(|owner| vec![owner]);

        let Some(mut stored) = api.get_opt(&self.node).await? else {
            let mut new = CSINode::default();
            new.metadata.name = Some(self.node.clone());
            new.metadata.owner_references = owners;
            new.spec.drivers = desired;
            api.create(&params, &new).await?;
            return Ok(());
        };

        // Only the limit of a CSINode driver entry is mutable, so an entry with other changes is removed first and
        // then added again.
        let before = stored.spec.drivers.clone();
        for entry in &mut stored.spec.drivers {
            if let Some(new) = desired.iter().find(|new| new.name == entry.name) {
                entry.allocatable.clone_from(&new.allocatable);
            }
        }
        stored.spec.drivers.retain(|entry| desired.contains(entry) || !drivers.contains_key(&entry.name));
        if stored.spec.drivers != before || stored.metadata.owner_references != owners {
            stored.metadata.owner_references = owners;
            stored = api.replace(&self.node, &params, &stored).await?;
        }

        let missing: Vec<_> =
            desired.into_iter().filter(|entry| !stored.spec.drivers.contains(entry)).collect();
        if !missing.is_empty() {
            stored.spec.drivers.extend(missing);
            api.replace(&self.node, &params, &stored).await?;
        }
        Ok(())
    }
}

/// Returns the drivers that have not deregistered.
fn registered(drivers: &NodeInfoByDriver) -> impl Iterator<Item = (&String, &NodeInfo)> {
    drivers.iter().filter_map(|(name, info)| Some((name, info.as_ref()?)))
}

fn driver_entry(name: &str, info: &NodeInfo) -> CSINodeDriver {
    let topology_keys =
        if info.topology.is_empty() { None } else { Some(info.topology.keys().cloned().collect()) };
    CSINodeDriver {
        name: name.to_owned(),
        node_id: info.id.clone(),
        allocatable: info.max_volumes.map(|max| VolumeNodeResources { count: max.try_into().ok() }),
        topology_keys,
    }
}

/// Returns the patch for the Node's topology labels and node ID annotation, if one is needed. Labels stay
/// after their driver deregisters, because volumes and pods select on them.
fn node_patch(node: &Node, drivers: &NodeInfoByDriver) -> Result<Option<Value>> {
    // A malformed annotation counts as empty.
    let old_ids: BTreeMap<String, String> = match node.annotations().get(NODE_ID_ANNOTATION) {
        Some(text) => serde_json::from_str(text).unwrap_or_default(),
        None => BTreeMap::new(),
    };

    let mut ids = old_ids.clone();
    ids.retain(|name, _| !drivers.contains_key(name));
    let mut labels = BTreeMap::new();
    for (name, info) in registered(drivers) {
        ids.insert(name.clone(), info.id.clone());
        for (key, value) in &info.topology {
            let Some(existing) = node.labels().get(key) else {
                labels.insert(key, value);
                continue;
            };
            if existing != value {
                return Err(Error::Conflict(format!(
                    "detected topology value collision: driver reported \"{key}\":{value:?} \
                     but existing label is \"{key}\":{existing:?}"
                )));
            }
        }
    }
    if ids == old_ids && labels.is_empty() {
        return Ok(None);
    }

    // In a merge patch, `null` removes the annotation.
    let annotation = if ids.is_empty() { None } else { Some(json!(ids).to_string()) };
    Ok(Some(json!({"metadata": {"labels": labels, "annotations": {NODE_ID_ANNOTATION: annotation}}})))
}
