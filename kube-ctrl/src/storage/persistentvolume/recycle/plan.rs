//! Plans the next step of recycling a PV.

use super::template::DefaultedRecyclerTemplates;
use super::{RECYCLER_POD_PREFIX, RecycleView};
use crate::objects::metadata::annotation;
use crate::objects::storage::claim_of;
use crate::runner::{Action, Delete, EventToRecord, Key, Plan, Target};
use crate::storage::persistentvolume::bind::{set_status, unbind};
use crate::storage::persistentvolume::find::phase;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod, Volume};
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
    let delete = |pod: &Pod| Action::from(Delete::of(Target::of(pod)));
    let Some(volume) = view.volume.as_deref() else {
        let leftover =
            view.pod.iter().filter(|pod| annotation(&pod.metadata, RECYCLED_CLAIM_ANNOTATION).is_some());
        return Plan::of(
            leftover.filter(|pod| pod.metadata.deletion_timestamp.is_none()).map(delete).collect(),
        );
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
        Some(pod) if !is_same_recycler(pod, &desired) => Plan::of(vec![delete(pod)]),
        Some(pod) => Plan::of(apply_pod_result(volume, pod)),
    }
}

/// Applies a finished recycler pod's result to the PV. The pod is kept until the PV reflects the result.
fn apply_pod_result(volume: &PersistentVolume, pod: &Pod) -> Vec<Action> {
    match pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default() {
        "Succeeded" => {
            let done = EventToRecord::normal(volume, "VolumeRecycled", "Volume recycled");
            // Record the Event first: the PV controller may update the PV's phase concurrently, and the
            // resulting conflict would abort the remaining actions.
            [done.into()].into_iter().chain(unbind(volume)).collect()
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
    let fingerprint = |pod: &Pod| {
        let spec = pod.spec.as_ref()?;
        let volume = spec.volumes.as_ref()?.first()?;
        let (container, mount) = spec.containers.iter().find_map(|container| {
            Some((container, container.volume_mounts.iter().flatten().find(|it| it.name == volume.name)?))
        })?;
        // A template may contain empty fields that the API server omits.
        let argv = [&container.command, &container.args].map(|argv| argv.as_deref().unwrap_or_default());
        let sub_path =
            [&mount.sub_path, &mount.sub_path_expr].map(|sub_path| sub_path.as_deref().unwrap_or_default());
        let location = (
            volume.host_path.as_ref().map(|host_path| &host_path.path),
            &volume.nfs,
            &mount.mount_path,
            sub_path,
        );
        Some(json!([annotation(&pod.metadata, RECYCLED_CLAIM_ANNOTATION), argv, location]))
    };
    fingerprint(pod) == fingerprint(desired)
}

fn recycler_pod(volume: &PersistentVolume, template: &Pod) -> Pod {
    let mut spec = template.spec.clone().unwrap_or_default();
    if let Some((first, source)) = spec.volumes.iter_mut().flatten().next().zip(recyclable_source(volume)) {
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
