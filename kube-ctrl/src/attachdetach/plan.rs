//! What to attach to a node, and what to detach.

use super::{Present, View, Wanted};
use crate::nodelifecycle;
use crate::pods::{self, Pod};
use crate::runner::{Action, Delete, Note, Patch, Plan, Target};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{AttachedVolume, PersistentVolume};
use k8s_openapi::api::storage::v1::{VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec};
use kube::api::ObjectMeta;
use ring::digest::{SHA256, digest};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// On a node: somebody has seen to it that nothing runs there any more.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Something that keeps a volume from pods.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Problem {
    pub(super) pods: Vec<Arc<Pod>>,
    pub(super) message: String,
}

/// The name of a volume's attachment to a node, as attachers and node agents expect it; none for one that no CSI driver has.
pub(super) fn name(volume: &PersistentVolume, node: &str) -> Option<String> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    let digest = digest(&SHA256, format!("{}{}{node}", source.volume_handle, source.driver).as_bytes());
    Some(digest.as_ref().iter().fold("csi-".to_owned(), |name, byte| format!("{name}{byte:02x}")))
}

/// What a node's status calls a volume.
fn unique_name(volume: &PersistentVolume) -> Option<String> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    Some(format!("kubernetes.io/csi/{}^{}", source.driver, source.volume_handle))
}

/// Whether several nodes may have a volume at once.
pub(super) fn is_for_many(volume: &PersistentVolume) -> bool {
    let modes = volume.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten());
    modes.into_iter().any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany")
}

/// Whether nothing of a pod runs any more, or ever will.
pub(super) fn is_over(pod: &Pod) -> bool {
    let containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let runs = containers
        .into_iter()
        .any(|container| container.state.as_ref().is_some_and(|state| state.running.is_some()));
    pods::is_terminal(pod) || (pods::is_terminating(pod) && !runs)
}

fn label(volume: &PersistentVolume) -> &str {
    volume.metadata.name.as_deref().unwrap_or_default()
}

/// What is in the way of volumes that are wanted.
pub(super) fn problems(wanted: &BTreeMap<String, Wanted>, present: &[Present]) -> Vec<Problem> {
    let of = |name: &str| {
        let named = |present: &&Present| present.attachment.metadata.name.as_deref() == Some(name);
        present.iter().find(named)
    };
    let problem = |(name, wanted): (&String, &Wanted)| {
        let volume = label(&wanted.volume);
        let message = match (of(name), &wanted.taken) {
            (None, Some(users)) => {
                format!("Multi-Attach error for volume {volume:?} {}", taken_by(wanted, users))
            }
            (None, None) => return None,
            (Some(present), _) => {
                let error = present.attachment.status.as_ref()?.attach_error.as_ref()?;
                let why = error.message.as_deref().unwrap_or_default();
                format!("AttachVolume.Attach failed for volume {volume:?} : {why}")
            }
        };
        Some(Problem { pods: wanted.pods.clone(), message })
    };
    wanted.iter().filter_map(problem).collect()
}

/// Names the pods that keep a volume, but none of namespaces that are not the reader's.
fn taken_by(wanted: &Wanted, users: &[Arc<Pod>]) -> String {
    let home = wanted.pods.first().and_then(|pod| pod.metadata.namespace.as_deref());
    let (near, far): (Vec<_>, Vec<_>) =
        users.iter().partition(|pod| pod.metadata.namespace.as_deref() == home);
    let names: Vec<&str> = near.iter().filter_map(|pod| pod.metadata.name.as_deref()).collect();
    match (names.is_empty(), far.len()) {
        (true, 0) => {
            "Volume is already exclusively attached to one node and can't be attached to another".to_owned()
        }
        (true, others) => format!("Volume is already used by {others} pod(s) in different namespaces"),
        (false, 0) => format!("Volume is already used by pod(s) {}", names.join(", ")),
        (false, others) => {
            format!(
                "Volume is already used by pod(s) {} and {others} pod(s) in different namespaces",
                names.join(", ")
            )
        }
    }
}

/// When an attachment that nobody wants may go, and what forces it if it may still be mounted; none if only the node's agent can tell, or if its
/// volume has no name that the agent could tell.
fn leaves_at(view: &View, present: &Present, now: Timestamp) -> Option<(Timestamp, Option<&'static str>)> {
    let since = present.unwanted?;
    let given_up = view.patience.and_then(|wait| Some((since.checked_add(wait).ok()?, Some("timeout"))));
    let Some(node) = view.node.as_deref() else { return given_up };
    let used = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
    let name = present.volume.as_deref().and_then(unique_name)?;
    let is_mounted = used.into_iter().any(|used| *used == name);
    let is_out = nodelifecycle::taints(node).iter().any(|taint| taint.key == OUT_OF_SERVICE);
    match is_mounted {
        false => Some((now, None)),
        true if is_out => Some((now, Some("out-of-service"))),
        true if nodelifecycle::is_ready(node) => None,
        true => given_up,
    }
}

/// Why volumes are taken from a node that may still use them, each for itself.
pub(super) fn forced(view: &View, now: Timestamp) -> Vec<&'static str> {
    let present = view.present.iter().filter(|present| !is_leaving(present));
    let leaving = present.filter_map(|present| leaves_at(view, present, now));
    leaving.filter(|(at, _)| *at <= now).filter_map(|(_, reason)| reason).collect()
}

fn is_leaving(present: &Present) -> bool {
    present.attachment.metadata.deletion_timestamp.is_some()
}

pub(super) fn is_attached(attachment: &VolumeAttachment) -> bool {
    attachment.status.as_ref().is_some_and(|status| status.attached)
}

/// The status is written first: nobody mounts what is about to go.
pub(super) fn plan(view: &View, now: Timestamp) -> Plan {
    let (mut plan, mut leaving, mut attached) = (Plan::nothing(), Vec::new(), Vec::new());
    for present in &view.present {
        let due = leaves_at(view, present, now).map(|(at, _)| at);
        match due {
            _ if is_leaving(present) => {}
            Some(at) if at <= now => {
                leaving.push(Delete::of(Target::of(present.attachment.as_ref())).into());
            }
            _ => {
                plan = plan.again_at(due, now);
                let name = present.volume.as_deref().and_then(unique_name);
                attached.extend(name.filter(|_| is_attached(&present.attachment)));
            }
        }
    }
    plan.actions.extend(report(view, attached));
    plan.actions.extend(leaving);
    let here = |name: &String| {
        view.present.iter().any(|present| present.attachment.metadata.name.as_ref() == Some(name))
    };
    let missing = view.wanted.iter().filter(|(name, wanted)| wanted.taken.is_none() && !here(name));
    plan.actions.extend(missing.map(|(name, wanted)| attach(name, &wanted.volume, &view.name)));
    let news =
        view.news.iter().flat_map(|problem| problem.pods.iter().map(move |pod| (pod, &problem.message)));
    let told = news.map(|(pod, message)| Note::warning(pod.as_ref(), "FailedAttachVolume", message).into());
    plan.actions.extend(told);
    plan
}

/// What the node's status says of volumes that have no name here: with an attachment of such a one, all that is no other's.
fn unnamed(view: &View, known: &[&AttachedVolume]) -> Vec<String> {
    let names = view.present.iter().map(|present| present.volume.as_deref().and_then(unique_name));
    let names: Vec<Option<String>> = names.collect();
    if !names.contains(&None) {
        return Vec::new();
    }
    let known = known.iter().map(|volume| &volume.name);
    known.filter(|known| !names.iter().flatten().any(|name| name == *known)).cloned().collect()
}

/// Writes what is attached into the node's status, and tells the pods that have waited for it.
fn report(view: &View, mut attached: Vec<String>) -> Vec<Action> {
    let Some(node) = view.node.as_deref() else { return Vec::new() };
    let known = node.status.iter().flat_map(|status| status.volumes_attached.iter().flatten());
    let mut known: Vec<&AttachedVolume> = known.collect();
    known.sort_unstable_by_key(|volume| &volume.name);
    attached.extend(unnamed(view, &known));
    attached.sort_unstable();
    if known.iter().map(|volume| &volume.name).eq(&attached) {
        return Vec::new();
    }
    let path = |name: &String| {
        let same = known.iter().find(|volume| volume.name == *name);
        same.map_or("", |volume| volume.device_path.as_str())
    };
    let list = attached.iter().map(|name| json!({"name": name, "devicePath": path(name)}));
    let list: Vec<_> = list.collect();
    let mut body = json!({"metadata": {"uid": node.metadata.uid}, "status": {"volumesAttached": list}});
    if known.iter().any(|volume| !attached.contains(&volume.name)) {
        // Only if the node has not begun to use it meanwhile.
        body["metadata"]["resourceVersion"] = json!(node.metadata.resource_version);
    }
    let patch = Patch { target: Target::of(node), subresource: Some("status"), body };
    let is_new = |wanted: &&Wanted| {
        let name = unique_name(&wanted.volume);
        name.is_some_and(|name| attached.contains(&name) && !known.iter().any(|volume| volume.name == name))
    };
    let told = view.wanted.values().filter(is_new).flat_map(|wanted| {
        let message = format!("AttachVolume.Attach succeeded for volume {:?} ", label(&wanted.volume));
        let note = move |pod: &Arc<Pod>| {
            Note::normal(pod.as_ref(), "SuccessfulAttachVolume", message.as_str()).into()
        };
        wanted.pods.iter().map(note)
    });
    std::iter::once(patch.into()).chain(told).collect()
}

fn attach(name: &str, volume: &PersistentVolume, node: &str) -> Action {
    let source = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref());
    let attachment = VolumeAttachment {
        metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
        spec: VolumeAttachmentSpec {
            attacher: source.map(|source| source.driver.clone()).unwrap_or_default(),
            node_name: node.to_owned(),
            source: VolumeAttachmentSource {
                persistent_volume_name: volume.metadata.name.clone(),
                ..VolumeAttachmentSource::default()
            },
        },
        ..VolumeAttachment::default()
    };
    Action::Ensure(attachment.into())
}
