//! Reports the nodes and volumes that need attention after a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_store::Store;
use serde_json::Value;

use super::plan::{REVISION_RISK, RestorePlanInput, RestoreTargetKind, StoreKind};
use crate::components::ha;
use crate::config::local_storage;
use crate::procedures::admin::volume::stored::{describe_all, list, omitted_note};
use crate::procedures::admin::volume::{HOSTNAME, VolumeInfo, is_built_in, is_sized, pinned_host};
use crate::state::volume_dirs::{self, owner::other_owner};

/// The restored cluster's Nodes and PersistentVolumes, and the volumes on this machine's disks.
#[derive(Debug, Default)]
pub(super) struct NodeAndVolumeInventory {
    pub(super) data_dir: PathBuf,
    pub(super) nodes: BTreeMap<String, Value>,
    pub(super) persistent_volumes: BTreeMap<String, Value>,
    /// The volumes in this machine's directories, and those at a PersistentVolume's path that no other data
    /// directory owns.
    pub(super) on_disk: BTreeSet<PathBuf>,
}

impl NodeAndVolumeInventory {
    pub(super) async fn read(data_dir: &Path, store: &dyn Store) -> Result<Self, Failure> {
        let nodes = list(store, "nodes", "minions").await?;
        let persistent_volumes = list(store, "persistentvolumes", "persistentvolumes").await?;

        let mut on_disk = volume_dirs::volumes_on_disk(data_dir);
        let built_in = persistent_volumes.iter().filter(|(_, volume)| is_built_in(volume));
        let paths = built_in.map(|(name, volume)| PathBuf::from(VolumeInfo::new(name, volume).location));
        let is_foreign = |path: &Path| path.parent().and_then(|dir| other_owner(dir, data_dir)).is_some();
        on_disk.extend(paths.filter(|path| path.exists() && !is_foreign(path)));

        Ok(Self { data_dir: data_dir.to_owned(), nodes, persistent_volumes, on_disk })
    }

    /// Returns the entry of a volume directory that a PersistentVolume uses. A built-in one is found in any of them.
    fn entry_of(&self, volume: &Value) -> Option<PathBuf> {
        let spec = &volume["spec"];
        let dir = local_storage::default_path(&self.data_dir);
        let find = |name: &Path| self.on_disk.iter().find(|path| path.ends_with(name)).cloned();
        if is_sized(volume) {
            let name = Path::new(spec["csi"]["volumeHandle"].as_str()?);
            return find(name).or(Some(dir.join(name)));
        }

        let path = Path::new(spec["local"]["path"].as_str().or(spec["hostPath"]["path"].as_str())?);
        if is_built_in(volume) {
            let name = Path::new(path.file_name()?);
            return find(path).or_else(|| find(name)).or(Some(dir.join(name)));
        }

        let is_entry = |entry: &&Path| entry.parent() == Some(&dir) || self.on_disk.contains(*entry);
        path.ancestors().find(is_entry).map(Path::to_owned)
    }
}

pub(super) fn how_to_start(facts: &RestorePlanInput) -> String {
    if facts.is_named_node {
        return "start the cluster with `cluster start NAME`".to_owned();
    }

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

    let others = Vec::from_iter(former_control_plane(facts, inventory));
    let others = (!others.is_empty()).then(|| {
        format!(
            "no longer control plane nodes: {}; on one that still exists, run `cluster leave --force`; then `kubectl delete \
             node {}` after the start, and join again",
            others.join(", "),
            others.join(" ")
        )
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

/// Reports all PersistentVolumes, those whose node or data is missing, and data that no PersistentVolume refers to.
pub(super) fn volumes(facts: &RestorePlanInput, inventory: &NodeAndVolumeInventory) -> Vec<String> {
    let node_name = facts.future_node_name();
    let former = former_control_plane(facts, inventory);

    let mut lost = BTreeMap::<_, Vec<_>>::new();
    let mut empty = Vec::new();
    for (name, volume) in &inventory.persistent_volumes {
        let is_missing =
            || inventory.entry_of(volume).is_some_and(|entry| !inventory.on_disk.contains(&entry));
        match pinned_node(volume, inventory) {
            Some(node) if node == node_name => empty.extend(is_missing().then(|| describe(name, volume))),
            Some(node) if former.contains(node) || !inventory.nodes.contains_key(node) => {
                lost.entry(node).or_default().push(describe(name, volume));
            }
            _ => {}
        }
    }

    let mut lines = Vec::from_iter(omitted_note(&describe_all(&inventory.persistent_volumes)));
    lines.extend(lost.iter().map(|(node, volumes)| lost_node(facts, node, volumes)));

    let heading = format!(
        "these PersistentVolumes of this node have no data on it; before the start, copy it to {} or the \
         --local-storage-path",
        local_storage::default_path(&inventory.data_dir).display()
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
         --node-name {node} and their data at the same paths; or copy the data to another node and run \
         `cluster volume move --from {node} --to NODE`; or else delete their claims"
    );
    format_list(&heading, volumes).unwrap_or_default()
}

fn unreferenced(inventory: &NodeAndVolumeInventory) -> Vec<String> {
    let volumes = &inventory.persistent_volumes;
    let used = BTreeSet::from_iter(volumes.values().filter_map(|volume| inventory.entry_of(volume)));
    let has_volume =
        |entry: &Path| volumes.contains_key(&*entry.file_name().unwrap_or_default().to_string_lossy());

    let unused = inventory.on_disk.difference(&used).filter(|entry| !has_volume(entry));
    unused.map(|entry| entry.display().to_string()).collect()
}

/// Returns the node to which a PersistentVolume's node affinity pins it, if there is exactly one.
fn pinned_node<'v>(volume: &'v Value, inventory: &'v NodeAndVolumeInventory) -> Option<&'v str> {
    let host = pinned_host(volume)?;
    let labelled = inventory.nodes.iter().find(|(_, node)| node["metadata"]["labels"][HOSTNAME] == host);
    Some(labelled.map_or(host, |(name, _)| name))
}

fn describe(name: &str, volume: &Value) -> String {
    let VolumeInfo { claim, location, .. } = VolumeInfo::new(name, volume);
    let claim = claim.map(|claim| format!("  claim {claim}")).unwrap_or_default();
    format!("{name}{claim}  {location}")
}

fn format_list(heading: &str, items: &[String]) -> Option<String> {
    (!items.is_empty()).then(|| format!("{heading}:\n  {}", items.join("\n  ")))
}
