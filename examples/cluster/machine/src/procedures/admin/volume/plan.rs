//! Plans the move of a volume.
//!
//! A PersistentVolume's path and node are immutable, so it is replaced by one of the same name, to which its claim
//! binds again. Meanwhile the original is saved in a ConfigMap, from which an interrupted move resumes. An annotation
//! on the claim would let the claim's owner choose any host path.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use kube_api_values::quantity::Quantity;
use kube_cluster_programs::failure::Refusal;
use serde::Deserialize;
use serde_json::{Value, json};

use super::info::{FILE_ANNOTATION, HOSTNAME, NODE_ANNOTATION, is_built_in, is_sized, pinned_host};
use super::{VolumeInfo, VolumeMove, VolumeSelection};

/// The cluster's objects, by name.
#[derive(Default)]
pub(super) struct ClusterFacts {
    pub(super) nodes: BTreeMap<String, Value>,
    pub(super) volumes: BTreeMap<String, Value>,
    /// The original PersistentVolumes of interrupted moves.
    pub(super) saved: BTreeMap<String, Value>,
}

#[derive(Default)]
pub(super) struct VolumeFacts {
    pub(super) name: String,
    /// The claim, or null.
    pub(super) claim: Value,
    /// The pods in the claim's namespace.
    pub(super) pods: BTreeMap<String, Value>,
    pub(super) copy: VolumeCopy,
}

/// The new node's answer about a volume.
#[derive(Default, Deserialize)]
pub(super) struct VolumeCopy {
    pub(super) path: String,
    /// The size of an image, 0 for a directory, and `None` if there is neither.
    pub(super) bytes: Option<u64>,
    #[serde(default)]
    pub(super) empty: bool,
}

#[derive(Debug)]
pub(super) struct MoveStep {
    pub(super) name: String,
    pub(super) action: MoveAction,
}

#[derive(Debug)]
pub(super) enum MoveAction {
    /// Saves the original PersistentVolume in a ConfigMap.
    Save(Value),
    /// Deletes the original, if it still has this UID.
    Delete { uid: Value },
    /// Creates the replacement.
    Create(Value),
    /// Deletes the ConfigMap, which completes the move.
    DeleteSaved,
    /// Sets the path that a sized volume shows.
    AnnotateFile(String),
}

impl MoveStep {
    fn new(name: &str, action: MoveAction) -> Self {
        Self { name: name.to_owned(), action }
    }
}

impl fmt::Display for MoveStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        match &self.action {
            MoveAction::Save(_) => write!(f, "save the PersistentVolume {name} in a ConfigMap"),
            MoveAction::Delete { .. } => write!(f, "delete {name}, and keep its data"),
            MoveAction::Create(volume) => write!(f, "create {name} at {}", node_and_path(name, volume)),
            MoveAction::DeleteSaved => write!(f, "delete the ConfigMap of {name}"),
            MoveAction::AnnotateFile(path) => write!(f, "annotate {name} with {path}"),
        }
    }
}

pub(super) fn config_map_name(volume: &str) -> String {
    format!("volume-move-{volume}")
}

pub(super) fn node_and_path(name: &str, volume: &Value) -> String {
    let info = VolumeInfo::new(name, volume);
    format!("{}:{}", info.node.unwrap_or_default(), info.location)
}

impl ClusterFacts {
    /// Returns a built-in volume, also if an interrupted move has deleted it.
    pub(super) fn volume(&self, name: &str) -> Result<&Value, Refusal> {
        match self.volumes.get(name).or(self.saved.get(name)) {
            Some(volume) if is_built_in(volume) => Ok(volume),
            Some(_) => Err(Refusal::Final(format!("{name} is not a volume of the built-in provisioner"))),
            None => {
                Err(Refusal::Final(format!("there is no PersistentVolume {name}: see `cluster volume list`")))
            }
        }
    }

    /// Returns the names of the volumes to move, after checking that the target node exists.
    pub(super) fn select(&self, request: &VolumeMove) -> Result<BTreeSet<String>, Refusal> {
        self.host_name(&request.to)?;
        let node = match &request.volumes {
            VolumeSelection::Named(names) => return Ok(names.iter().cloned().collect()),
            VolumeSelection::OfNode(node) => node,
        };

        let all = self.volumes.iter().chain(&self.saved);
        let names: BTreeSet<_> = all
            .filter(|(_, volume)| volume["metadata"]["annotations"][NODE_ANNOTATION] == *node)
            .map(|(name, _)| name.clone())
            .collect();
        if names.is_empty() {
            return Err(Refusal::Final(format!(
                "the node {node} has no built-in volumes: see `cluster volume list`"
            )));
        }
        Ok(names)
    }

    fn host_name(&self, name: &str) -> Result<&str, Refusal> {
        let node = self.nodes.get(name).ok_or_else(|| Refusal::Final(format!("there is no node {name}")))?;
        let label = node["metadata"]["labels"][HOSTNAME].as_str();
        label.ok_or_else(|| Refusal::Final(format!("the node {name} lacks the label {HOSTNAME}")))
    }
}

/// Plans the move of one volume, or the rest of an interrupted move.
pub(super) fn plan(
    request: &VolumeMove,
    cluster: &ClusterFacts,
    facts: &VolumeFacts,
) -> Result<Vec<MoveStep>, Refusal> {
    let name = &facts.name;
    let volume = cluster.volume(name)?;
    let exists = cluster.volumes.contains_key(name);
    let is_resumed = cluster.saved.contains_key(name);

    let moved = replacement(volume, facts, &request.to, cluster.host_name(&request.to)?);
    let is_same = VolumeInfo::new(name, volume) == VolumeInfo::new(name, &moved)
        && pinned_host(volume) == pinned_host(&moved);
    if exists && is_same && !is_terminating(volume) && facts.copy.bytes.is_some() {
        // The volume is at its target already, so at most the ConfigMap is left to delete.
        let steps = if is_resumed { vec![MoveStep::new(name, MoveAction::DeleteSaved)] } else { Vec::new() };
        return Ok(steps);
    }

    // If the original is saved, it was the interrupted move that began the deletion.
    if is_terminating(volume) && !is_resumed {
        return Err(Refusal::Final(format!("{name} is being deleted")));
    }
    if let Err(mut refusal) = check_claim(volume, facts) {
        if is_resumed {
            let advice = format!("; to give up, delete the ConfigMap kube-system/{}", config_map_name(name));
            refusal = refusal.with_suffix(&advice);
        }
        return Err(refusal);
    }

    // A pod may have started just before the interruption. Moving back to the original loses none of its writes.
    if !is_same {
        check_unused(cluster, facts)?;
    }
    check_copy(request, volume, facts)?;

    Ok(replacement_steps(cluster, name, moved))
}

/// Returns the steps that replace the PersistentVolume `name`, which an interrupted run may have deleted already.
fn replacement_steps(cluster: &ClusterFacts, name: &str, replacement: Value) -> Vec<MoveStep> {
    let mut steps = Vec::new();
    if let Some(original) = cluster.volumes.get(name) {
        steps.push(MoveStep::new(name, MoveAction::Save(original.clone())));
        steps.push(MoveStep::new(name, MoveAction::Delete { uid: original["metadata"]["uid"].clone() }));
    }
    steps.push(MoveStep::new(name, MoveAction::Create(replacement)));
    steps.push(MoveStep::new(name, MoveAction::DeleteSaved));
    steps
}

fn is_terminating(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// Refuses a volume whose copy the provisioner would delete right after the move.
fn check_claim(volume: &Value, facts: &VolumeFacts) -> Result<(), Refusal> {
    let spec = &volume["spec"];
    let uid = &spec["claimRef"]["uid"];
    let claim = &facts.claim;
    let is_released = !uid.is_null() && (claim["metadata"]["uid"] != *uid || is_terminating(claim));

    if is_released && spec["persistentVolumeReclaimPolicy"] != "Retain" {
        let name = &facts.name;
        return Err(Refusal::Final(format!(
            "the claim of {name} is deleted, and its reclaim policy would delete the copy"
        )));
    }
    Ok(())
}

/// Refuses while a pod may write to the original. Deleting a Node declares that its pods are gone.
fn check_unused(cluster: &ClusterFacts, facts: &VolumeFacts) -> Result<(), Refusal> {
    let Some(claim) = facts.claim["metadata"]["name"].as_str() else { return Ok(()) };

    for (name, pod) in &facts.pods {
        let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
        let is_finished = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));

        if cluster.nodes.contains_key(node) && !is_finished && uses_claim(name, pod, claim) {
            return Err(Refusal::Final(format!(
                "the pod {name} uses {}: stop it before you copy the data or, if its machine is lost, run \
                 `kubectl delete node {node}`",
                facts.name
            )));
        }
    }
    Ok(())
}

fn uses_claim(pod_name: &str, pod: &Value, claim: &str) -> bool {
    let Some(volumes) = pod["spec"]["volumes"].as_array() else { return false };
    volumes.iter().any(|volume| match volume.get("ephemeral") {
        // The claim of a generic ephemeral volume is named after the pod and the volume.
        Some(_) => claim == format!("{pod_name}-{}", volume["name"].as_str().unwrap_or_default()),
        None => volume["persistentVolumeClaim"]["claimName"] == claim,
    })
}

/// Refuses a copy that is missing, of the wrong kind, or apparently incomplete.
fn check_copy(request: &VolumeMove, volume: &Value, facts: &VolumeFacts) -> Result<(), Refusal> {
    let copy = format!("{}:{}", request.to, facts.copy.path);
    let Some(bytes) = facts.copy.bytes else {
        return Err(Refusal::Final(format!("{copy} does not exist: copy the volume there first")));
    };

    let is_image = bytes > 0;
    if is_image != is_sized(volume) {
        let kind = if is_sized(volume) { "disk image" } else { "directory" };
        return Err(Refusal::Final(format!("{copy} is not a {kind}")));
    }
    if request.force {
        return Ok(());
    }

    if facts.copy.empty {
        return Err(Refusal::NeedsForce(format!(
            "{copy} is empty: copy the data there first, or use --force"
        )));
    }
    if is_image
        && let Some(expected) = claim_capacity(&facts.claim)
        && bytes < expected
    {
        return Err(Refusal::NeedsForce(format!(
            "{copy} has {bytes} of {expected} bytes: copy it again, or use --force if it predates an expansion"
        )));
    }
    Ok(())
}

/// Returns a claim's capacity in bytes. Unlike that of its volume, it grows only after the image has.
fn claim_capacity(claim: &Value) -> Option<u64> {
    let capacity: Quantity = claim["status"]["capacity"]["storage"].as_str()?.parse().ok()?;
    capacity.value().try_into().ok()
}

/// Returns the PersistentVolume that points at the copy on `node`, whose host name label is `host`.
fn replacement(volume: &Value, facts: &VolumeFacts, node: &str, host: &str) -> Value {
    let mut metadata = kept_metadata(volume);
    let annotations = &mut metadata["annotations"];
    annotations[NODE_ANNOTATION] = node.into();

    let mut spec = volume["spec"].clone();
    let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [host]}]});
    spec["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": [term]}});

    if is_sized(volume) {
        annotations[FILE_ANNOTATION] = json!(facts.copy.path);

        // A claim that binds takes the capacity of its volume, so an unfinished expansion has to start over.
        let is_expanding = facts.claim["status"]["allocatedResourceStatuses"].is_object();
        if is_expanding && let Some(bytes) = facts.copy.bytes {
            spec["capacity"]["storage"] = bytes.to_string().into();
        }
    } else {
        spec["local"]["path"] = json!(facts.copy.path);
    }

    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec})
}

/// Returns the metadata that a replacement takes over from `volume`.
fn kept_metadata(volume: &Value) -> Value {
    let kept = ["name", "labels", "annotations", "finalizers", "ownerReferences"];
    kept.into_iter().map(|field| (field, volume["metadata"][field].clone())).collect()
}

/// Plans to put `path`, at which the node already uses a volume, into its PersistentVolume. Pods may run meanwhile,
/// since their data stays the same.
pub(super) fn plan_path_update(cluster: &ClusterFacts, name: &str, path: &str) -> Vec<MoveStep> {
    let Ok(volume) = cluster.volume(name) else { return Vec::new() };
    let current = VolumeInfo::new(name, volume);
    let saved = cluster.saved.get(name).map(|saved| VolumeInfo::new(name, saved));
    let is_resumed = saved.is_some();

    if current.location == path {
        // A saved volume with another path on the same node is left from an interrupted update.
        let is_left_over = saved.is_some_and(|saved| saved.location != path && saved.node == current.node);
        if is_left_over && !is_terminating(volume) {
            return vec![MoveStep::new(name, MoveAction::DeleteSaved)];
        }
        return Vec::new();
    }

    // A disk image has its path only in an annotation, which can change in place.
    if is_sized(volume) {
        if is_resumed {
            return Vec::new();
        }
        return vec![MoveStep::new(name, MoveAction::AnnotateFile(path.to_owned()))];
    }

    // A replacement would bring back a volume that is about to be deleted.
    let is_released = matches!(volume["status"]["phase"].as_str(), Some("Released" | "Failed"));
    let is_reclaimed = is_released && volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete";
    if !is_resumed && (is_terminating(volume) || is_reclaimed) {
        return Vec::new();
    }

    let mut updated = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": kept_metadata(volume),
        "spec": volume["spec"],
    });
    updated["spec"]["local"]["path"] = path.into();
    replacement_steps(cluster, name, updated)
}
