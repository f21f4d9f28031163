//! Publishes a node's CSI drivers: its CSINode object, and the Node's topology labels and node ID annotation.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSINode, CSINodeDriver, VolumeNodeResources};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, Resource};
use kube_ctrl_informer::outage::{self, Outage};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::{
    Error, Result,
    seam::{NodeInfo, StoragePlugin},
};

const NODE_ID_ANNOTATION: &str = "csi.volume.kubernetes.io/nodeid";
/// The resync interval, which restores a deleted CSINode or labels, and the retry delay after an error.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// CSI drivers by name, with `None` for a driver that has deregistered. Drivers unknown to this kubelet keep
/// their CSINode entries, because after a restart they are about to register again.
type NodeInfoByDriver = BTreeMap<String, Option<NodeInfo>>;

pub(super) struct CsiNodeInfoManager {
    client: Client,
    node: String,
    drivers: Mutex<NodeInfoByDriver>,
    changed: Notify,
    write_lock: tokio::sync::Mutex<()>,
}

impl CsiNodeInfoManager {
    pub(super) fn new(client: Client, node: &str) -> Self {
        let (drivers, changed, write_lock) = Default::default();
        Self { client, node: node.to_owned(), drivers, changed, write_lock }
    }

    /// Adds a CSI driver to the node's CSINode and Node objects. An error fails the driver's registration.
    pub(super) async fn add(&self, name: &str, info: NodeInfo) -> Result<()> {
        let _guard = self.write_lock.lock().await;
        self.insert(name, info);
        self.write().await.inspect_err(|_| self.remove(name))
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
        let replace =
            |info: &mut NodeInfo| std::mem::replace(&mut info.max_volumes, max_volumes) != max_volumes;
        let has_changed = self.drivers.lock().get_mut(name).and_then(Option::as_mut).is_some_and(replace);
        if has_changed { self.write().await.inspect_err(|_| self.changed.notify_one()) } else { Ok(()) }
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
            let delay = if synced.is_ok() { RESYNC_INTERVAL } else { RETRY_DELAY };
            // NotFound is expected until the Node is registered, so it is not logged.
            if !synced.as_ref().is_err_and(|error| error.is_not_found()) {
                outage::record(&mut outage, "update the CSINode", &synced);
            }
            let _timed_out = tokio::time::timeout(delay, self.changed.notified()).await;
        }
    }

    async fn sync(&self, waiting: &mut Vec<Arc<dyn StoragePlugin>>) -> Result<()> {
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
        let api = Api::<CSINode>::all(self.client.clone());
        let post = PostParams::default();
        let desired = driver_entries(&drivers);
        let owners = node.owner_ref(&()).map(|owner| vec![owner]);
        let Some(mut stored) = api.get_opt(&self.node).await? else {
            let mut new = CSINode::default();
            new.metadata.name = Some(self.node.clone());
            new.metadata.owner_references = owners;
            new.spec.drivers = desired;
            return Ok(api.create(&post, &new).await.map(drop)?);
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
            stored = api.replace(&self.node, &post, &stored).await?;
        }
        let missing: Vec<_> =
            desired.into_iter().filter(|entry| !stored.spec.drivers.contains(entry)).collect();
        if !missing.is_empty() {
            stored.spec.drivers.extend(missing);
            api.replace(&self.node, &post, &stored).await?;
        }
        Ok(())
    }
}

fn driver_entries(drivers: &NodeInfoByDriver) -> Vec<CSINodeDriver> {
    let entry = |(name, info): (&String, &Option<NodeInfo>)| {
        let info = info.as_ref()?;
        Some(CSINodeDriver {
            name: name.clone(),
            node_id: info.id.clone(),
            allocatable: info.max_volumes.map(|max| VolumeNodeResources { count: max.try_into().ok() }),
            topology_keys: (!info.topology.is_empty()).then(|| info.topology.keys().cloned().collect()),
        })
    };
    drivers.iter().filter_map(entry).collect()
}

/// Returns the patch for the Node's topology labels and node ID annotation, if one is needed. Labels stay
/// after their driver deregisters, because volumes and pods select on them.
fn node_patch(node: &Node, drivers: &NodeInfoByDriver) -> Result<Option<Value>> {
    let annotated = node
        .metadata
        .annotations
        .as_ref()
        .and_then(|all| serde_json::from_str(all.get(NODE_ID_ANNOTATION)?).ok());
    let before: BTreeMap<String, String> = annotated.unwrap_or_default();
    let mut ids = before.clone();
    let mut labels = BTreeMap::new();
    ids.retain(|name, _| !drivers.contains_key(name));
    for (name, info) in drivers.iter().filter_map(|(name, info)| Some((name, info.as_ref()?))) {
        ids.insert(name.clone(), info.id.clone());
        for (key, value) in &info.topology {
            match node.metadata.labels.as_ref().and_then(|all| all.get(key)) {
                Some(existing) if existing != value => {
                    return Err(Error::Conflict(format!(
                        "detected topology value collision: driver reported \"{key}\":{value:?} but existing label is \"{key}\":{existing:?}"
                    )));
                }
                Some(_) => {}
                None => drop(labels.insert(key, value)),
            }
        }
    }
    let annotation = (!ids.is_empty()).then(|| json!(ids).to_string());
    let patch = json!({"metadata": {"labels": labels, "annotations": {NODE_ID_ANNOTATION: annotation}}});
    Ok((ids != before || !labels.is_empty()).then_some(patch))
}
