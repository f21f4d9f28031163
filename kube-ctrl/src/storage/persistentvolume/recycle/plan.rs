//! Plans the next step of recycling a PV.

use super::template::DefaultedRecyclerTemplates;
use super::{RECYCLER_POD_PREFIX, RecycleView};
use crate::objects::metadata::annotation;
use crate::objects::storage::claim_of;
use crate::runner::{Action, Delete, EventToRecord, Key, Plan, Target};
use crate::storage::persistentvolume::bind::{set_status, unbind};
use crate::storage::persistentvolume::find::phase;
use k8s_openapi::api::core::v1::{NFSVolumeSource, PersistentVolume, Pod, Volume};
use kube::api::ObjectMeta;
use serde_json::json;
use std::time::Duration;

/// The recycler pod annotation that holds the UID of the PVC whose data is scrubbed.
const RECYCLED_CLAIM_ANNOTATION: &str = "pv.kubernetes.io/recycled-claim";
/// The requeue delay for a PV that pods still use.
const IN_USE_RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// Returns the pod volume for a `hostPath` or NFS PV, or `None` for a type that cannot be recycled.
pub(in crate::storage::persistentvolume) fn recyclable_source(volume: &PersistentVolume) -> Option<Volume> {
    let spec = volume.spec.as_ref().filter(|spec| spec.host_path.is_some() || spec.nfs.is_some())?;
    let host_path = spec.host_path.clone();
    let nfs = spec.nfs.clone();
    Some(Volume { host_path, nfs, ..Volume::default() })
}

pub(super) fn plan(view: &RecycleView, templates: &DefaultedRecyclerTemplates) -> Plan {
    let Some(volume) = view.volume.as_deref() else {
        // The annotation shows that the pod is ours, and not a user's pod of the same name.
        return match &view.pod {
            Some(pod) if annotation(&pod.metadata, RECYCLED_CLAIM_ANNOTATION).is_some() => delete_pod(pod),
            _ => Plan::nothing(),
        };
    };

    let desired = recycler_pod(volume, templates.for_volume(volume));
    match &view.pod {
        None if view.users.is_empty() => Plan::of(vec![Action::Ensure(desired.into())]),
        None => {
            let message = format!("Volume is used by pods: {}", view.users.join(","));
            Plan::of(vec![EventToRecord::normal(volume, "VolumeFailedRecycle", message).into()])
                .again_after(IN_USE_RETRY_INTERVAL)
        }
        Some(pod) if pod.metadata.deletion_timestamp.is_some() => Plan::nothing(),
        Some(pod) if !is_same_recycler(pod, &desired) => delete_pod(pod),
        Some(pod) => Plan::of(apply_pod_result(volume, pod)),
    }
}

fn delete_pod(pod: &Pod) -> Plan {
    if pod.metadata.deletion_timestamp.is_some() {
        return Plan::nothing();
    }
    Plan::of(vec![Delete::of(Target::of(pod)).into()])
}

/// Applies a finished recycler pod's result to the PV. The pod is kept until the PV reflects the result.
fn apply_pod_result(volume: &PersistentVolume, pod: &Pod) -> Vec<Action> {
    match pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default() {
        "Succeeded" => {
            // Record the Event first: the PV controller may update the PV's phase concurrently, and the
            // resulting conflict would abort the remaining actions.
            let mut actions = vec![EventToRecord::normal(volume, "VolumeRecycled", "Volume recycled").into()];
            actions.extend(unbind(volume));
            actions
        }
        "Failed" if phase(volume) != "Failed" => {
            let message = format!("Recycle failed: the pod {} failed; delete it to try again", Key::of(pod));
            let status = set_status(volume, json!({"phase": "Failed", "message": message}));
            vec![status, EventToRecord::warning(volume, "VolumeFailedRecycle", message).into()]
        }
        _ => Vec::new(),
    }
}

/// Whether an existing pod does the same work as the desired recycler pod. It may be left over from an
/// earlier PVC, or be an unrelated pod with the same name.
fn is_same_recycler(pod: &Pod, desired: &Pod) -> bool {
    RecyclerWork::of(pod) == RecyclerWork::of(desired)
}

/// The fields of a recycler pod that say what it deletes. Absent and empty fields are equal, since a template may
/// contain empty ones that the API server omits.
#[derive(PartialEq)]
struct RecyclerWork<'a> {
    claim_uid: Option<&'a str>,
    command: &'a [String],
    args: &'a [String],
    host_path: Option<&'a str>,
    nfs: Option<&'a NFSVolumeSource>,
    mount_path: &'a str,
    sub_path: &'a str,
    sub_path_expr: &'a str,
}

impl<'a> RecyclerWork<'a> {
    /// Returns `None` if no container mounts the pod's first volume.
    fn of(pod: &'a Pod) -> Option<Self> {
        let spec = pod.spec.as_ref()?;
        let volume = spec.volumes.as_ref()?.first()?;

        for container in &spec.containers {
            let Some(mount) =
                container.volume_mounts.iter().flatten().find(|mount| mount.name == volume.name)
            else {
                continue;
            };
            return Some(Self {
                claim_uid: annotation(&pod.metadata, RECYCLED_CLAIM_ANNOTATION),
                command: container.command.as_deref().unwrap_or_default(),
                args: container.args.as_deref().unwrap_or_default(),
                host_path: volume.host_path.as_ref().map(|host_path| host_path.path.as_str()),
                nfs: volume.nfs.as_ref(),
                mount_path: &mount.mount_path,
                sub_path: mount.sub_path.as_deref().unwrap_or_default(),
                sub_path_expr: mount.sub_path_expr.as_deref().unwrap_or_default(),
            });
        }
        None
    }
}

fn recycler_pod(volume: &PersistentVolume, template: &Pod) -> Pod {
    let mut spec = template.spec.clone().unwrap_or_default();

    // The template's first volume is a placeholder for the PV.
    if let Some(first) = spec.volumes.iter_mut().flatten().next()
        && let Some(source) = recyclable_source(volume)
    {
        *first = Volume { name: first.name.clone(), ..source };
    }

    // Run the pod on a node that has the volume.
    if let Some(nodes) = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()) {
        let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
        affinity.required_during_scheduling_ignored_during_execution.clone_from(&nodes.required);
    }
    Pod { metadata: recycler_metadata(volume, &template.metadata), spec: Some(spec), status: None }
}

fn recycler_metadata(volume: &PersistentVolume, template: &ObjectMeta) -> ObjectMeta {
    let claim = claim_of(volume).and_then(|claim| claim.uid.clone()).unwrap_or_default();
    let mut annotations = template.annotations.clone().unwrap_or_default();
    annotations.insert(RECYCLED_CLAIM_ANNOTATION.to_owned(), claim);
    ObjectMeta {
        name: volume.metadata.name.as_ref().map(|name| format!("{RECYCLER_POD_PREFIX}{name}")),
        namespace: template.namespace.clone(),
        labels: template.labels.clone(),
        annotations: Some(annotations),
        ..ObjectMeta::default()
    }
}
