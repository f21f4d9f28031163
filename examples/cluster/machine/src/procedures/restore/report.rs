//! Reports the nodes and volumes that need attention after a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_store::{RangeRequest, Store};
use serde_json::Value;

use super::plan::{REVISION_RISK, RestorePlanInput, RestoreTargetKind, StoreKind};
use crate::components::ha;
use crate::state::store::peek;

const HOSTNAME: &str = "kubernetes.io/hostname";

/// The restored cluster's Nodes and PersistentVolumes, and the volumes on this machine's disk.
#[derive(Debug, Default)]
pub(super) struct NodeAndVolumeInventory {
    pub(super) data_dir: PathBuf,
    pub(super) nodes: BTreeMap<String, Value>,
    pub(super) persistent_volumes: BTreeMap<String, Value>,
    /// The entry names in the `volumes/` directory.
    pub(super) on_disk: BTreeSet<String>,
}

impl NodeAndVolumeInventory {
    pub(super) async fn read(data_dir: &Path, store: &dyn Store) -> Result<Self, Failure> {
        let entries = data_dir.join("volumes").read_dir().into_iter().flatten().flatten();
        let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        Ok(Self {
            data_dir: data_dir.to_owned(),
            nodes: list(store, "nodes", "minions").await?,
            persistent_volumes: list(store, "persistentvolumes", "persistentvolumes").await?,
            on_disk: names.filter(|name| !name.starts_with('.') && name != "lost+found").collect(),
        })
    }

    fn volumes_dir(&self) -> PathBuf {
        self.data_dir.join("volumes")
    }

    /// Returns the entry in `volumes/` that a PersistentVolume uses.
    fn entry_of<'v>(&self, volume: &'v Value) -> Option<&'v str> {
        let spec = &volume["spec"];
        if spec["csi"]["driver"] == kube_ctrl::localpath::DRIVER {
            return spec["csi"]["volumeHandle"].as_str();
        }
        let path = spec["local"]["path"].as_str().or(spec["hostPath"]["path"].as_str())?;
        Path::new(path).strip_prefix(self.volumes_dir()).ok()?.iter().next()?.to_str()
    }
}

/// Lists cluster-scoped objects of the core group by name; encrypted objects are null. Upstream's API server
/// stores them under `upstream_prefix`.
async fn list(
    store: &dyn Store,
    plural: &str,
    upstream_prefix: &str,
) -> Result<BTreeMap<String, Value>, Failure> {
    let mut objects = BTreeMap::new();
    for prefix in [format!("/registry/core/{plural}/"), format!("/registry/{upstream_prefix}/")] {
        for kv in store.range(RangeRequest::prefix(prefix.clone()).keys_only()).await?.kvs {
            let name = String::from_utf8_lossy(kv.key.get(prefix.len()..).unwrap_or_default()).into_owned();
            let object = peek(store, &format!("core/{plural}/{name}")).await?;
            objects.insert(name, object);
        }
    }

    Ok(objects)
}

pub(super) fn how_to_start(facts: &RestorePlanInput) -> String {
    let start = match facts.store {
        _ if facts.custom_store.is_some() => "start this program",
        StoreKind::External => {
            "start `cluster` without --store, since no external etcd or other program's store was changed"
        }
        _ if facts.role != RestoreTargetKind::Founder && facts.will_have_ca() => {
            "start this machine as before, with its systemd unit or `cluster join` without a token"
        }
        _ => "start `cluster`",
    };
    format!("{start}, then `kubectl delete node` those that are gone")
}

/// Returns the notes to print before the final line of a restore.
pub(super) fn notes(facts: &RestorePlanInput, inventory: &NodeAndVolumeInventory) -> Vec<String> {
    let addons = facts.backup.as_ref().filter(|backup| backup.has_addons).map(|_| {
        let dir = inventory.data_dir.join("addons");
        format!(
            "the files of its addons are in {}: copy them if the cluster has an --addons-dir",
            dir.display()
        )
    });

    let others = Vec::from_iter(former_control_plane(facts, inventory)).join(", ");
    let others = (!others.is_empty()).then(|| {
        format!("no longer control plane nodes: {others}; on one that still exists, run `cluster leave --force` and join again")
    });

    let risk = facts.may_repeat_revisions().then(|| REVISION_RISK.to_owned());
    addons.into_iter().chain(others).chain(volumes(facts, inventory)).chain(risk).collect()
}

fn former_control_plane<'a>(
    facts: &'a RestorePlanInput,
    inventory: &'a NodeAndVolumeInventory,
) -> BTreeSet<&'a str> {
    let labelled =
        inventory.nodes.iter().filter(|(_, node)| node["metadata"]["labels"].get(ha::LABEL).is_some());
    let names = labelled.map(|(name, _)| name).chain(facts.backup.as_ref().map(|backup| &backup.node));
    names.map(String::as_str).filter(|name| *name != facts.future_node_name()).collect()
}

/// Reports PersistentVolumes whose node or data is missing, and data that no PersistentVolume refers to.
pub(super) fn volumes(facts: &RestorePlanInput, inventory: &NodeAndVolumeInventory) -> Vec<String> {
    let node_name = facts.future_node_name();
    let dir = inventory.volumes_dir();
    let former = former_control_plane(facts, inventory);

    let mut lost = BTreeMap::<_, Vec<_>>::new();
    let mut empty = Vec::new();
    for (name, volume) in &inventory.persistent_volumes {
        let is_missing =
            || inventory.entry_of(volume).is_some_and(|entry| !inventory.on_disk.contains(entry));
        match pinned_node(volume, inventory) {
            Some(node) if node == node_name => empty.extend(is_missing().then(|| describe(name, volume))),
            Some(node) if former.contains(node) || !inventory.nodes.contains_key(node) => {
                lost.entry(node).or_default().push(describe(name, volume));
            }
            _ => {}
        }
    }

    let mut lines = Vec::from_iter(lost.iter().map(|(node, volumes)| lost_node(facts, node, volumes)));
    let heading = format!(
        "these PersistentVolumes of this node have no data in {}; copy it there before the start",
        dir.display()
    );
    lines.extend(format_list(&heading, &empty));

    let heading =
        "no PersistentVolume refers to these volumes; delete them, or create PersistentVolumes for them";
    lines.extend(format_list(heading, &unreferenced(inventory)));
    lines
}

fn lost_node(facts: &RestorePlanInput, node: &str, volumes: &[String]) -> String {
    let action =
        if facts.node_name.is_none() { "start this machine, or join another," } else { "join a machine" };
    let heading = format!(
        "these PersistentVolumes are pinned to the node {node}, and their pods run nowhere else; to get them back, {action} with \
         --node-name {node} and their data at the same paths, or else delete their claims"
    );
    format_list(&heading, volumes).unwrap_or_default()
}

fn unreferenced(inventory: &NodeAndVolumeInventory) -> Vec<String> {
    let volumes = &inventory.persistent_volumes;
    let used = BTreeSet::from_iter(volumes.values().filter_map(|volume| inventory.entry_of(volume)));
    let unused = inventory
        .on_disk
        .iter()
        .filter(|entry| !volumes.contains_key(*entry) && !used.contains(entry.as_str()));
    unused.map(|entry| inventory.volumes_dir().join(entry).display().to_string()).collect()
}

/// Returns the node to which a PersistentVolume's node affinity pins it, if there is exactly one.
fn pinned_node<'v>(volume: &'v Value, inventory: &'v NodeAndVolumeInventory) -> Option<&'v str> {
    let [term] = &volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"].as_array()?[..] else {
        return None;
    };

    let is_hostname = |expression: &&Value| expression["key"] == HOSTNAME && expression["operator"] == "In";
    let [host] = &term["matchExpressions"].as_array()?.iter().find(is_hostname)?["values"].as_array()?[..]
    else {
        return None;
    };

    let labelled = inventory.nodes.iter().find(|(_, node)| node["metadata"]["labels"][HOSTNAME] == *host);
    labelled.map(|(name, _)| name.as_str()).or(host.as_str())
}

fn describe(name: &str, volume: &Value) -> String {
    let spec = &volume["spec"];
    let claim = &volume["spec"]["claimRef"];
    let claim = claim["namespace"].as_str().zip(claim["name"].as_str());
    let claim = claim.map(|(namespace, name)| format!("  claim {namespace}/{name}")).unwrap_or_default();
    let sized =
        (spec["csi"]["driver"] == kube_ctrl::localpath::DRIVER).then(|| format!("DATA_DIR/volumes/{name}"));
    let path = spec["local"]["path"].as_str().or(spec["hostPath"]["path"].as_str()).or(sized.as_deref());
    format!("{name}{claim}  {}", path.unwrap_or_default()).trim_end().to_owned()
}

fn format_list(heading: &str, items: &[String]) -> Option<String> {
    (!items.is_empty()).then(|| format!("{heading}:\n  {}", items.join("\n  ")))
}
