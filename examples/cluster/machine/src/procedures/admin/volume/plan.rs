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
    Save(Value),
    Delete {
        uid: Value,
    },
    Create(Value),
    DeleteSaved,
    /// Sets the path that a sized volume shows.
    AnnotateFile(String),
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

    pub(super) fn select(&self, request: &VolumeMove) -> Result<BTreeSet<String>, Refusal> {
        self.host_name(&request.to)?;
        let node = match &request.volumes {
            VolumeSelection::Named(names) => return Ok(names.iter().cloned().collect()),
            VolumeSelection::OfNode(node) => node,
        };

        let all = self.volumes.iter().chain(&self.saved);
        let of_node = all.filter(|(_, volume)| volume["metadata"]["annotations"][NODE_ANNOTATION] == *node);
        let names = BTreeSet::from_iter(of_node.map(|(name, _)| name.clone()));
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

pub(super) fn plan(
    request: &VolumeMove,
    cluster: &ClusterFacts,
    facts: &VolumeFacts,
) -> Result<Vec<MoveStep>, Refusal> {
    let name = &facts.name;
    let volume = cluster.volume(name)?;
    let exists = cluster.volumes.contains_key(name);
    let is_resumed = cluster.saved.contains_key(name);
    let is_terminating = !volume["metadata"]["deletionTimestamp"].is_null();
    let step = |action| MoveStep { name: name.clone(), action };

    let moved = replacement(volume, facts, &request.to, cluster.host_name(&request.to)?);
    let is_same = VolumeInfo::new(name, volume) == VolumeInfo::new(name, &moved)
        && pinned_host(volume) == pinned_host(&moved);
    if exists && is_same && !is_terminating && facts.copy.bytes.is_some() {
        return Ok(Vec::from_iter(is_resumed.then(|| step(MoveAction::DeleteSaved))));
    }

    if is_terminating && !is_resumed {
        return Err(Refusal::Final(format!("{name} is being deleted")));
    }
    let abandon = format!("; to give up, delete the ConfigMap kube-system/{}", config_map_name(name));
    check_claim(volume, facts).map_err(|it| if is_resumed { it.with_suffix(&abandon) } else { it })?;

    // A pod may have started just before the interruption. Moving back to the original loses none of its writes.
    if !is_same {
        check_unused(cluster, facts)?;
    }
    check_copy(request, volume, facts)?;

    let mut actions = Vec::new();
    if exists {
        actions.push(MoveAction::Save(volume.clone()));
        actions.push(MoveAction::Delete { uid: volume["metadata"]["uid"].clone() });
    }
    actions.extend([MoveAction::Create(moved), MoveAction::DeleteSaved]);
    Ok(actions.into_iter().map(step).collect())
}

/// Refuses a volume whose copy the provisioner would delete right after the move.
fn check_claim(volume: &Value, facts: &VolumeFacts) -> Result<(), Refusal> {
    let spec = &volume["spec"];
    let uid = &spec["claimRef"]["uid"];
    let claim = &facts.claim["metadata"];
    let is_released = !uid.is_null() && (claim["uid"] != *uid || !claim["deletionTimestamp"].is_null());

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
    pod["spec"]["volumes"].as_array().into_iter().flatten().any(|volume| match volume.get("ephemeral") {
        Some(_) => claim == format!("{pod_name}-{}", volume["name"].as_str().unwrap_or_default()),
        None => volume["persistentVolumeClaim"]["claimName"] == claim,
    })
}

fn check_copy(request: &VolumeMove, volume: &Value, facts: &VolumeFacts) -> Result<(), Refusal> {
    let copy = format!("{}:{}", request.to, facts.copy.path);
    let kind = if is_sized(volume) { "disk image" } else { "directory" };
    let expected = claim_capacity(&facts.claim).filter(|_| is_sized(volume)).unwrap_or(0);

    match facts.copy.bytes {
        None => Err(Refusal::Final(format!("{copy} does not exist: copy the volume there first"))),
        Some(bytes) if (bytes > 0) != is_sized(volume) => {
            Err(Refusal::Final(format!("{copy} is not a {kind}")))
        }
        Some(_) if facts.copy.empty && !request.force => {
            Err(Refusal::NeedsForce(format!("{copy} is empty: copy the data there first, or use --force")))
        }
        Some(bytes) if bytes < expected && !request.force => Err(Refusal::NeedsForce(format!(
            "{copy} has {bytes} of {expected} bytes: copy it again, or use --force if it predates an expansion"
        ))),
        Some(_) => Ok(()),
    }
}

/// Unlike its volume's capacity, that of a claim grows only after the image has.
fn claim_capacity(claim: &Value) -> Option<u64> {
    let capacity: Quantity = claim["status"]["capacity"]["storage"].as_str()?.parse().ok()?;
    capacity.value().try_into().ok()
}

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
        let actual =
            facts.copy.bytes.filter(|_| facts.claim["status"]["allocatedResourceStatuses"].is_object());
        if let Some(bytes) = actual {
            spec["capacity"]["storage"] = bytes.to_string().into();
        }
    } else {
        spec["local"]["path"] = json!(facts.copy.path);
    }

    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec})
}

fn kept_metadata(volume: &Value) -> Value {
    let kept = ["name", "labels", "annotations", "finalizers", "ownerReferences"];
    Value::from_iter(kept.map(|field| (field, volume["metadata"][field].clone())))
}

/// Plans to put `path`, at which the node already uses a volume, into its PersistentVolume. Pods may run meanwhile,
/// since their data stays the same.
pub(super) fn plan_path_update(cluster: &ClusterFacts, name: &str, path: &str) -> Vec<MoveStep> {
    let Ok(volume) = cluster.volume(name) else { return Vec::new() };
    let is_resumed = cluster.saved.contains_key(name);
    let is_terminating = !volume["metadata"]["deletionTimestamp"].is_null();
    let is_released = matches!(volume["status"]["phase"].as_str(), Some("Released" | "Failed"));
    let is_reclaimed = is_released && volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete";

    let mut actions = Vec::new();
    if VolumeInfo::new(name, volume).location == path {
        // A saved volume with another path on the same node is left from an interrupted update.
        let is_updated = |saved: &Value| {
            let saved = VolumeInfo::new(name, saved);
            saved.location != path && saved.node == VolumeInfo::new(name, volume).node
        };
        if cluster.saved.get(name).is_some_and(is_updated) && !is_terminating {
            actions.push(MoveAction::DeleteSaved);
        }
    } else if is_sized(volume) {
        if !is_resumed {
            actions.push(MoveAction::AnnotateFile(path.to_owned()));
        }
    } else if is_resumed || !(is_terminating || is_reclaimed) {
        if cluster.volumes.contains_key(name) {
            actions.push(MoveAction::Save(volume.clone()));
            actions.push(MoveAction::Delete { uid: volume["metadata"]["uid"].clone() });
        }

        let mut updated = json!({"apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": kept_metadata(volume), "spec": volume["spec"]});
        updated["spec"]["local"]["path"] = path.into();
        actions.extend([MoveAction::Create(updated), MoveAction::DeleteSaved]);
    }
    actions.into_iter().map(|action| MoveStep { name: name.to_owned(), action }).collect()
}
