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
        for (name, volume) in persistent_volumes.iter().filter(|(_, volume)| is_built_in(volume)) {
            let path = PathBuf::from(VolumeInfo::new(name, volume).location);
            if path.exists() && path.parent().is_none_or(|dir| other_owner(dir, data_dir).is_none()) {
                on_disk.insert(path);
            }
        }

        Ok(Self { data_dir: data_dir.to_owned(), nodes, persistent_volumes, on_disk })
    }

    /// Returns the entry of a volume directory that a PersistentVolume uses, which need not exist.
    fn entry_of(&self, volume: &Value) -> Option<PathBuf> {
        let spec = &volume["spec"];
        let default_dir = local_storage::default_path(&self.data_dir);
        if is_sized(volume) {
            let name = Path::new(spec["csi"]["volumeHandle"].as_str()?);
            return Some(self.find_on_disk(name).unwrap_or_else(|| default_dir.join(name)));
        }

        // A built-in volume is also found by its name, in any of the machine's volume directories.
        let path = Path::new(spec["local"]["path"].as_str().or(spec["hostPath"]["path"].as_str())?);
        if is_built_in(volume) {
            let name = Path::new(path.file_name()?);
            let found = self.find_on_disk(path).or_else(|| self.find_on_disk(name));
            return Some(found.unwrap_or_else(|| default_dir.join(name)));
        }

        // A user's own PersistentVolume may point to a subdirectory of an entry.
        path.ancestors()
            .find(|entry| entry.parent() == Some(default_dir.as_path()) || self.on_disk.contains(*entry))
            .map(Path::to_owned)
    }

    fn find_on_disk(&self, suffix: &Path) -> Option<PathBuf> {
        self.on_disk.iter().find(|path| path.ends_with(suffix)).cloned()
    }

    /// Whether a PersistentVolume uses an entry that is not on this machine's disks.
    fn lacks_data_of(&self, volume: &Value) -> bool {
        self.entry_of(volume).is_some_and(|entry| !self.on_disk.contains(&entry))
    }

    /// Returns the volumes on disk that no PersistentVolume uses, or is named after.
    fn unreferenced(&self) -> Vec<String> {
        let volumes = &self.persistent_volumes;
        let used: BTreeSet<_> = volumes.values().filter_map(|volume| self.entry_of(volume)).collect();

        let mut unreferenced = Vec::new();
        for entry in self.on_disk.difference(&used) {
            let name = entry.file_name().unwrap_or_default().to_string_lossy();
            if !volumes.contains_key(&*name) {
                unreferenced.push(entry.display().to_string());
            }
        }
        unreferenced
    }

    /// Returns the node to which a PersistentVolume's node affinity pins it, if there is exactly one.
    fn pinned_node<'a>(&'a self, volume: &'a Value) -> Option<&'a str> {
        let host = pinned_host(volume)?;
        // The affinity names a label's value, which may differ from the name of the Node.
        let labelled = self.nodes.iter().find(|(_, node)| node["metadata"]["labels"][HOSTNAME] == host);
        Some(labelled.map_or(host, |(name, _)| name))
    }
}

pub(super) fn how_to_start(facts: &RestorePlanInput) -> String {
    if facts.is_named_node {
        return "start the cluster with `cluster start NAME`".to_owned();
    }

    let start = if facts.custom_store.is_some() {
        "start this program"
    } else if facts.store == StoreKind::External {
        "start `cluster` without --store, since no external etcd or other program's store was changed"
    } else if facts.role != RestoreTargetKind::Founder && facts.will_have_ca() {
        "start this machine as before, with its systemd unit or `cluster join` without a token"
    } else {
        "start `cluster`"
    };
    format!("{start}, then `kubectl delete node` those that are gone")
}

/// Returns the notes to print before the final line of a restore.
pub(super) fn notes(facts: &RestorePlanInput, inventory: &NodeAndVolumeInventory) -> Vec<String> {
    let mut notes = Vec::new();
    if facts.backup.as_ref().is_some_and(|backup| backup.has_addons) {
        let dir = inventory.data_dir.join("addons");
        notes.push(format!(
            "the files of its addons are in {}: copy them if the cluster has an --addons-dir",
            dir.display()
        ));
    }

    let former: Vec<_> = former_control_plane(facts, inventory).into_iter().collect();
    if !former.is_empty() {
        notes.push(format!(
            "no longer control plane nodes: {}; on one that still exists, run `cluster leave --force`; \
             then `kubectl delete node {}` after the start, and join again",
            former.join(", "),
            former.join(" ")
        ));
    }

    notes.extend(volumes(facts, inventory));
    if facts.may_repeat_revisions() {
        notes.push(REVISION_RISK.to_owned());
    }
    notes
}

/// Returns the backup's control plane nodes, other than this machine.
fn former_control_plane<'a>(
    facts: &'a RestorePlanInput,
    inventory: &'a NodeAndVolumeInventory,
) -> BTreeSet<&'a str> {
    let mut names: BTreeSet<_> = inventory
        .nodes
        .iter()
        .filter(|(_, node)| node["metadata"]["labels"].get(ha::LABEL).is_some())
        .map(|(name, _)| name.as_str())
        .collect();
    // The Node of a non-HA control plane may lack the label.
    if let Some(backup) = &facts.backup {
        names.insert(backup.node.as_str());
    }

    names.remove(facts.future_node_name());
    names
}

/// Reports all PersistentVolumes, those whose node or data is missing, and data that no PersistentVolume refers to.
pub(super) fn volumes(facts: &RestorePlanInput, inventory: &NodeAndVolumeInventory) -> Vec<String> {
    let own_node = facts.future_node_name();
    let former = former_control_plane(facts, inventory);

    let mut on_lost_nodes = BTreeMap::<_, Vec<_>>::new();
    let mut without_data = Vec::new();
    for (name, volume) in &inventory.persistent_volumes {
        let Some(node) = inventory.pinned_node(volume) else { continue };
        if node == own_node {
            if inventory.lacks_data_of(volume) {
                without_data.push(describe(name, volume));
            }
        } else if former.contains(node) || !inventory.nodes.contains_key(node) {
            on_lost_nodes.entry(node).or_default().push(describe(name, volume));
        }
    }

    let mut notes = Vec::new();
    if let Some(omitted) = omitted_note(&describe_all(&inventory.persistent_volumes)) {
        notes.push(omitted);
    }
    for (node, volumes) in &on_lost_nodes {
        notes.push(lost_node_note(facts, node, volumes));
    }

    if !without_data.is_empty() {
        let heading = format!(
            "these PersistentVolumes of this node have no data on it; before the start, copy it to {} or the \
             --local-storage-path, unless it was deleted in the last three days: then run `cluster volume restore` \
             after the start",
            local_storage::default_path(&inventory.data_dir).display()
        );
        notes.push(format_list(&heading, &without_data));
    }

    let unreferenced = inventory.unreferenced();
    if !unreferenced.is_empty() {
        let heading =
            "no PersistentVolume refers to these volumes; delete them, or create PersistentVolumes for them";
        notes.push(format_list(heading, &unreferenced));
    }
    notes
}

fn lost_node_note(facts: &RestorePlanInput, node: &str, volumes: &[String]) -> String {
    // A machine that has never been a node can still take the lost one's name.
    let action =
        if facts.node_name.is_none() { "start this machine, or join another," } else { "join a machine" };
    let heading = format!(
        "these PersistentVolumes are pinned to the node {node}, and their pods run nowhere else; \
         to get them back, {action} with --node-name {node} and their data at the same paths; \
         or copy the data to another node and run `cluster volume move --from {node} --to NODE`; \
         or else delete their claims"
    );
    format_list(&heading, volumes)
}

fn describe(name: &str, volume: &Value) -> String {
    let VolumeInfo { claim, location, .. } = VolumeInfo::new(name, volume);
    match claim {
        Some(claim) => format!("{name}  claim {claim}  {location}"),
        None => format!("{name}  {location}"),
    }
}

fn format_list(heading: &str, items: &[String]) -> String {
    format!("{heading}:\n  {}", items.join("\n  "))
}
