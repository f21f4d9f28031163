//! Decides which volumes to attach to a node and which to detach.

use super::{ActualAttachment, AttachDetachReconcileInput, DesiredAttachment};
use crate::objects::nodes;
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, Delete, EventToRecord, Patch, Plan, Target};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{AttachedVolume, PersistentVolume};
use k8s_openapi::api::storage::v1::{VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec};
use kube::api::ObjectMeta;
use ring::digest::{SHA256, digest};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The taint by which an administrator declares that a node is shut down and runs no workloads.
const OUT_OF_SERVICE_TAINT: &str = "node.kubernetes.io/out-of-service";

/// An attach failure, with the pods that it blocks.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct AttachFailure {
    pub(super) pods: Vec<Arc<Pod>>,
    pub(super) message: String,
}

/// When an unneeded attachment may be detached.
#[derive(Clone, Copy)]
struct DetachTime {
    at: Timestamp,
    /// The metric label of a force detach, if the volume may still be mounted.
    force_reason: Option<&'static str>,
}

/// Returns the `VolumeAttachment` name that external attachers and kubelets expect for a PV on a node, or
/// `None` for a non-CSI volume.
pub(super) fn attachment_name(volume: &PersistentVolume, node: &str) -> Option<String> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    Some(hashed_name(&source.volume_handle, &source.driver, node))
}

fn hashed_name(handle: &str, driver: &str, node: &str) -> String {
    format!("csi-{}", hex::encode(digest(&SHA256, format!("{handle}{driver}{node}").as_bytes())))
}

/// The unique name under which a node's status lists an attachment's volume.
enum AttachedName {
    Known(String),
    /// The PV is gone, and the node's status has no volume of this attachment.
    NotOnNode,
    /// The name cannot be derived, so any entry of the node's status may be the attachment's.
    Unknown,
}

/// Finds the unique name of an attachment's volume. Once the PV is gone, it is the name in the node's status that
/// hashes to the attachment's.
fn attached_name(view: &AttachDetachReconcileInput, actual: &ActualAttachment) -> AttachedName {
    if let Some(volume) = &actual.volume {
        return unique_name(volume).map_or(AttachedName::Unknown, AttachedName::Known);
    }

    // Only the attachment of a CSI PV is named by the hash.
    let spec = &actual.attachment.spec;
    let name = actual.attachment.metadata.name.as_deref().unwrap_or_default();
    if spec.source.persistent_volume_name.is_none() || !name.starts_with("csi-") {
        return AttachedName::Unknown;
    }
    let Some(status) = view.node.as_ref().and_then(|node| node.status.as_ref()) else {
        return AttachedName::Unknown;
    };

    let attached = status.volumes_attached.iter().flatten().map(|volume| &volume.name);
    let prefix = format!("kubernetes.io/csi/{}^", spec.attacher);
    for unique in attached.chain(status.volumes_in_use.iter().flatten()) {
        if let Some(handle) = unique.strip_prefix(&prefix)
            && hashed_name(handle, &spec.attacher, &view.name) == name
        {
            return AttachedName::Known(unique.clone());
        }
    }
    AttachedName::NotOnNode
}

/// Returns the unique volume name used in `volumesAttached` and `volumesInUse` of a node's status.
fn unique_name(volume: &PersistentVolume) -> Option<String> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    Some(format!("kubernetes.io/csi/{}^{}", source.driver, source.volume_handle))
}

/// Whether a PV's access modes allow attaching it to several nodes at once.
pub(super) fn is_multi_attach_allowed(volume: &PersistentVolume) -> bool {
    let mut modes = volume.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten());
    modes.any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany")
}

/// Whether a pod is terminal, or is terminating and has no running container.
pub(super) fn is_pod_terminated(pod: &Pod) -> bool {
    let mut containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let runs =
        containers.any(|container| container.state.as_ref().is_some_and(|state| state.running.is_some()));
    pods::is_terminal(pod) || (pods::is_terminating(pod) && !runs)
}

fn volume_name(volume: &PersistentVolume) -> &str {
    volume.metadata.name.as_deref().unwrap_or_default()
}

/// Returns the multi-attach conflicts and attach errors of the desired volumes.
pub(super) fn attach_failures(
    desired: &BTreeMap<String, DesiredAttachment>,
    actual: &[ActualAttachment],
) -> Vec<AttachFailure> {
    let mut failures = Vec::new();
    for (name, desired) in desired {
        if let Some(message) = attach_error(desired, find_attachment(actual, name)) {
            failures.push(AttachFailure { pods: desired.pods.clone(), message });
        }
    }
    failures
}

fn find_attachment<'a>(actual: &'a [ActualAttachment], name: &str) -> Option<&'a VolumeAttachment> {
    actual
        .iter()
        .map(|actual| &*actual.attachment)
        .find(|attachment| attachment.metadata.name.as_deref() == Some(name))
}

/// Returns the message of the Event that says why a volume is not attached, if something prevents it.
fn attach_error(desired: &DesiredAttachment, attachment: Option<&VolumeAttachment>) -> Option<String> {
    let volume = volume_name(&desired.volume);
    let Some(attachment) = attachment else {
        let users = desired.multi_attach_conflict.as_ref()?;
        return Some(format!(
            "Multi-Attach error for volume {volume:?} {}",
            multi_attach_message(desired, users)
        ));
    };

    let error = attachment.status.as_ref()?.attach_error.as_ref()?;
    let cause = error.message.as_deref().unwrap_or_default();
    Some(format!("AttachVolume.Attach failed for volume {volume:?} : {cause}"))
}

/// Describes the pods that cause a multi-attach conflict. Pods in other namespaces are only counted, so that
/// their names do not leak.
fn multi_attach_message(desired: &DesiredAttachment, users: &[Arc<Pod>]) -> String {
    let namespace = desired.pods.first().and_then(|pod| pod.metadata.namespace.as_deref());
    let (same_namespace, other_namespaces): (Vec<_>, Vec<_>) =
        users.iter().partition(|pod| pod.metadata.namespace.as_deref() == namespace);
    let names: Vec<&str> = same_namespace.iter().filter_map(|pod| pod.metadata.name.as_deref()).collect();
    match (names.is_empty(), other_namespaces.len()) {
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

/// Returns when an unneeded attachment may be detached. Returns `None` if the kubelet must unmount it first, or if
/// the volume has no unique name to look up in `volumesInUse`.
fn detach_time(
    view: &AttachDetachReconcileInput,
    actual: &ActualAttachment,
    now: Timestamp,
) -> Option<DetachTime> {
    let since = actual.detach_requested_at?;

    if let Some(node) = view.node.as_deref() {
        let mut in_use = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
        let is_mounted = match attached_name(view, actual) {
            AttachedName::Known(name) => in_use.any(|used| *used == name),
            AttachedName::NotOnNode => false,
            AttachedName::Unknown => return None,
        };
        if !is_mounted {
            return Some(DetachTime { at: now, force_reason: None });
        }
        if nodes::taints(node).iter().any(|taint| taint.key == OUT_OF_SERVICE_TAINT) {
            return Some(DetachTime { at: now, force_reason: Some("out-of-service") });
        }
        if nodes::is_ready(node) {
            return None;
        }
    }

    // The node is deleted or not ready, so its kubelet may never report the unmount.
    let at = since.checked_add(view.force_detach_timeout?).ok()?;
    Some(DetachTime { at, force_reason: Some("timeout") })
}

/// Returns the reason for each force detach that is due.
pub(super) fn force_detach_reasons(view: &AttachDetachReconcileInput, now: Timestamp) -> Vec<&'static str> {
    let actual = view.actual.iter().filter(|actual| !is_detaching(actual));
    let detaches = actual.filter_map(|actual| detach_time(view, actual, now));
    detaches.filter(|detach| detach.at <= now).filter_map(|detach| detach.force_reason).collect()
}

fn is_detaching(actual: &ActualAttachment) -> bool {
    actual.attachment.metadata.deletion_timestamp.is_some()
}

pub(super) fn is_attached(attachment: &VolumeAttachment) -> bool {
    attachment.status.as_ref().is_some_and(|status| status.attached)
}

/// Plans the attaches and detaches of a node. The node status is patched first, so that the kubelet does not
/// mount a volume that is about to be detached.
pub(super) fn plan(view: &AttachDetachReconcileInput, now: Timestamp) -> Plan {
    let mut plan = Plan::nothing();
    let mut detaches = Vec::new();
    let mut attached = Vec::new();
    for actual in &view.actual {
        if is_detaching(actual) {
            continue;
        }

        let due = detach_time(view, actual, now).map(|detach| detach.at);
        if due.is_some_and(|at| at <= now) {
            detaches.push(Delete::of(Target::of(actual.attachment.as_ref())).into());
            continue;
        }

        plan = plan.again_at(due, now);
        if is_attached(&actual.attachment)
            && let AttachedName::Known(name) = attached_name(view, actual)
        {
            attached.push(name);
        }
    }
    plan.actions.extend(update_node_status(view, attached));
    plan.actions.append(&mut detaches);

    for (name, desired) in &view.desired {
        if desired.multi_attach_conflict.is_none() && find_attachment(&view.actual, name).is_none() {
            plan.actions.push(create_attachment(name, &desired.volume, &view.name));
        }
    }

    for failure in &view.new_failures {
        for pod in &failure.pods {
            plan.actions
                .push(EventToRecord::warning(pod.as_ref(), "FailedAttachVolume", &failure.message).into());
        }
    }
    plan
}

/// Returns the `volumesAttached` entries to keep because they may belong to a `VolumeAttachment` whose unique
/// volume name is unknown. If there is such an attachment, every entry that matches no other attachment is
/// kept.
fn unmatched_status_entries(view: &AttachDetachReconcileInput, reported: &[&AttachedVolume]) -> Vec<String> {
    let mut known = Vec::new();
    let mut has_unknown = false;
    for actual in &view.actual {
        match attached_name(view, actual) {
            AttachedName::Known(name) => known.push(name),
            AttachedName::NotOnNode => {}
            AttachedName::Unknown => has_unknown = true,
        }
    }
    if !has_unknown {
        return Vec::new();
    }

    reported.iter().filter(|volume| !known.contains(&volume.name)).map(|volume| volume.name.clone()).collect()
}

/// Patches `volumesAttached` in the node's status, and records an Event on each pod whose volume is newly attached.
fn update_node_status(view: &AttachDetachReconcileInput, mut attached: Vec<String>) -> Vec<Action> {
    let Some(node) = view.node.as_deref() else { return Vec::new() };
    let reported = node.status.iter().flat_map(|status| status.volumes_attached.iter().flatten());
    let mut reported: Vec<&AttachedVolume> = reported.collect();
    reported.sort_unstable_by_key(|volume| &volume.name);
    attached.extend(unmatched_status_entries(view, &reported));
    attached.sort_unstable();
    if reported.iter().map(|volume| &volume.name).eq(&attached) {
        return Vec::new();
    }

    let mut list = Vec::new();
    for name in &attached {
        let previous = reported.iter().find(|volume| volume.name == *name);
        let device_path = previous.map_or_default(|volume| volume.device_path.clone());
        list.push(AttachedVolume { name: name.clone(), device_path });
    }
    let mut body = json!({"metadata": {"uid": node.metadata.uid}, "status": {"volumesAttached": list}});
    if reported.iter().any(|volume| !attached.contains(&volume.name)) {
        // The resourceVersion precondition makes the removal from `volumesAttached` fail if the kubelet has
        // started to use the volume meanwhile.
        body["metadata"]["resourceVersion"] = json!(node.metadata.resource_version);
    }
    let mut actions = vec![Patch { target: Target::of(node), subresource: Some("status"), body }.into()];

    for desired in view.desired.values() {
        let Some(name) = unique_name(&desired.volume) else { continue };
        let was_attached = reported.iter().any(|volume| volume.name == name);
        if was_attached || !attached.contains(&name) {
            continue;
        }

        let message = format!("AttachVolume.Attach succeeded for volume {:?} ", volume_name(&desired.volume));
        for pod in &desired.pods {
            actions
                .push(EventToRecord::normal(pod.as_ref(), "SuccessfulAttachVolume", message.as_str()).into());
        }
    }
    actions
}

fn create_attachment(name: &str, volume: &PersistentVolume, node: &str) -> Action {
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
