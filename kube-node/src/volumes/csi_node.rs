//! Tells the cluster which drivers a node has: its CSINode, and the Node's topology labels and node ID annotation.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSINode, CSINodeDriver, VolumeNodeResources};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, Resource};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::seam::{NodeInfo, StoragePlugin};
use crate::{Error, Result};

const NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";
/// Between two checks that nobody has deleted the CSINode or the labels, and before another attempt.
const AUDIT: Duration = Duration::from_secs(300);
const RETRY: Duration = Duration::from_secs(2);

/// Drivers by name; `None` for one that has gone. Drivers that this kubelet has not heard of yet keep their entries: after a restart they are
/// about to register again.
type Drivers = BTreeMap<String, Option<NodeInfo>>;

pub(super) struct CsiNode {
    client: Client,
    node: String,
    drivers: Mutex<Drivers>,
    changed: Notify,
    writing: tokio::sync::Mutex<()>,
}

impl CsiNode {
    pub(super) fn new(client: Client, node: &str) -> Self {
        let (drivers, changed, writing) = Default::default();
        Self { client, node: node.to_owned(), drivers, changed, writing }
    }

    /// Publishes a driver, or fails its registration.
    pub(super) async fn add(&self, name: &str, info: NodeInfo) -> Result<()> {
        let _alone = self.writing.lock().await;
        self.insert(name, info);
        self.write().await.inspect_err(|_| self.remove(name))
    }

    fn insert(&self, name: &str, mut info: NodeInfo) {
        if info.id.is_empty() {
            info.id.clone_from(&self.node);
        }
        self.drivers.lock().insert(name.to_owned(), Some(info));
    }

    pub(super) fn remove(&self, name: &str) {
        self.drivers.lock().insert(name.to_owned(), None);
        self.changed.notify_one();
    }

    /// Publishes the built-in plugins, and then keeps everything as it should be. Does not return.
    pub(super) async fn keep(&self, built_in: &[Arc<dyn StoragePlugin>]) {
        let (mut waiting, mut trouble) = (built_in.to_vec(), String::new());
        loop {
            let synced = self.sync(&mut waiting).await;
            let pause = if synced.is_ok() { AUDIT } else { RETRY };
            // Until the node is registered there is nothing to tell.
            let now = synced
                .err()
                .filter(|error| !error.is_not_found())
                .map(|error| error.to_string())
                .unwrap_or_default();
            if !now.is_empty() && now != trouble {
                tracing::warn!(error = now, "failed to update CSINode");
            }
            trouble = now;
            let _audit = tokio::time::timeout(pause, self.changed.notified()).await;
        }
    }

    async fn sync(&self, waiting: &mut Vec<Arc<dyn StoragePlugin>>) -> Result<()> {
        while let Some(plugin) = waiting.last() {
            self.insert(plugin.name(), plugin.node_info().await?);
            waiting.pop();
        }
        let _alone = self.writing.lock().await;
        self.write().await
    }

    async fn write(&self) -> Result<()> {
        let (nodes, drivers) = (Api::<Node>::all(self.client.clone()), self.drivers.lock().clone());
        let node = nodes.get(&self.node).await?;
        if let Some(patch) = node_patch(&node, &drivers)? {
            nodes.patch_status(&self.node, &PatchParams::default(), &Patch::Merge(patch)).await?;
        }
        let (api, post) = (Api::<CSINode>::all(self.client.clone()), PostParams::default());
        let (wanted, owners) = (entries(&drivers), node.owner_ref(&()).map(|owner| vec![owner]));
        let Some(mut stored) = api.get_opt(&self.node).await? else {
            let mut new = CSINode::default();
            (new.metadata.name, new.metadata.owner_references) = (Some(self.node.clone()), owners);
            new.spec.drivers = wanted;
            return Ok(api.create(&post, &new).await.map(drop)?);
        };
        // An entry is immutable: one that has changed is removed first.
        let before = stored.spec.drivers.len();
        stored.spec.drivers.retain(|entry| wanted.contains(entry) || !drivers.contains_key(&entry.name));
        if stored.spec.drivers.len() < before || stored.metadata.owner_references != owners {
            stored.metadata.owner_references = owners;
            stored = api.replace(&self.node, &post, &stored).await?;
        }
        let missing: Vec<_> =
            wanted.into_iter().filter(|entry| !stored.spec.drivers.contains(entry)).collect();
        if !missing.is_empty() {
            stored.spec.drivers.extend(missing);
            api.replace(&self.node, &post, &stored).await?;
        }
        Ok(())
    }
}

fn entries(drivers: &Drivers) -> Vec<CSINodeDriver> {
    let entry = |(name, info): (&String, &Option<NodeInfo>)| {
        let info = info.as_ref()?;
        Some(CSINodeDriver {
            name: name.clone(),
            node_id: info.id.clone(),
            allocatable: info.max_volumes.map(|most| VolumeNodeResources { count: most.try_into().ok() }),
            topology_keys: (!info.topology.is_empty()).then(|| info.topology.keys().cloned().collect()),
        })
    };
    drivers.iter().filter_map(entry).collect()
}

/// What the Node lacks, if anything. Labels stay when their driver goes: volumes and pods select by them.
fn node_patch(node: &Node, drivers: &Drivers) -> Result<Option<Value>> {
    let annotated =
        node.metadata.annotations.as_ref().and_then(|all| serde_json::from_str(all.get(NODE_IDS)?).ok());
    let before: BTreeMap<String, String> = annotated.unwrap_or_default();
    let (mut ids, mut labels) = (before.clone(), BTreeMap::new());
    ids.retain(|name, _| !drivers.contains_key(name));
    for (name, info) in drivers.iter().filter_map(|(name, info)| Some((name, info.as_ref()?))) {
        ids.insert(name.clone(), info.id.clone());
        for (key, value) in &info.topology {
            match node.metadata.labels.as_ref().and_then(|all| all.get(key)) {
                Some(has) if has != value => {
                    return Err(Error::Conflict(format!(
                        "detected topology value collision: driver reported \"{key}\":{value:?} but existing label is \"{key}\":{has:?}"
                    )));
                }
                Some(_) => {}
                None => drop(labels.insert(key, value)),
            }
        }
    }
    let annotation = (!ids.is_empty()).then(|| json!(ids).to_string());
    let patch = json!({"metadata": {"labels": labels, "annotations": {NODE_IDS: annotation}}});
    Ok((ids != before || !labels.is_empty()).then_some(patch))
}
