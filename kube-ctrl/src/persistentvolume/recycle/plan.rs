//! The next step of a volume that is to be emptied.

use super::template::Templates;
use super::{PREFIX, RecycleView};
use crate::persistentvolume::bind::{set_status, unbind};
use crate::persistentvolume::find::phase;
use crate::runner::{Action, Delete, Key, Note, Plan, Target};
use crate::storage::{annotation, claim_of};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod, Volume};
use kube::api::ObjectMeta;
use serde_json::json;
use std::time::Duration;

/// On a pod: the uid of the claim whose files it removes.
const AFTER: &str = "pv.kubernetes.io/recycled-claim";
/// When a volume that is in use is looked at again.
const PAUSE: Duration = Duration::from_secs(15);

/// The volume as a pod names it, if it is of a kind that can be emptied.
pub(in crate::persistentvolume) fn source(volume: &PersistentVolume) -> Option<Volume> {
    let spec = volume.spec.as_ref().filter(|spec| spec.host_path.is_some() || spec.nfs.is_some())?;
    let (host_path, nfs) = (spec.host_path.clone(), spec.nfs.clone());
    Some(Volume { host_path, nfs, ..Volume::default() })
}

pub(super) fn plan(view: &RecycleView, templates: &Templates) -> Plan {
    let delete = |pod: &Pod| Action::from(Delete::of(Target::of(pod)));
    let Some(volume) = view.volume.as_deref() else {
        let left = view.pod.iter().filter(|pod| annotation(&pod.metadata, AFTER).is_some());
        return Plan::of(left.filter(|pod| pod.metadata.deletion_timestamp.is_none()).map(delete).collect());
    };
    let wanted = recycler(volume, templates.of(volume));
    match &view.pod {
        None if view.users.is_empty() => Plan::of(vec![Action::Ensure(wanted.into())]),
        None => {
            let message = format!("Volume is used by pods: {}", view.users.join(","));
            Plan::of(vec![Note::normal(volume, "VolumeFailedRecycle", message).into()]).again_after(PAUSE)
        }
        Some(pod) if pod.metadata.deletion_timestamp.is_some() => Plan::nothing(),
        Some(pod) if !is_same(pod, &wanted) => Plan::of(vec![delete(pod)]),
        Some(pod) => Plan::of(outcome(volume, pod)),
    }
}

/// The pod stays until the volume says what came of it.
fn outcome(volume: &PersistentVolume, pod: &Pod) -> Vec<Action> {
    match pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default() {
        "Succeeded" => {
            let done = Note::normal(volume, "VolumeRecycled", "Volume recycled");
            // First, since the binder may be faster with the phase, which ends this plan.
            [done.into()].into_iter().chain(unbind(volume)).collect()
        }
        "Failed" if phase(volume) != "Failed" => {
            let message = format!("Recycle failed: the pod {} failed; delete it to try again", Key::of(pod));
            let status = set_status(volume, json!({"phase": "Failed", "message": message}));
            vec![status, Note::warning(volume, "VolumeFailedRecycle", message).into()]
        }
        _ => Vec::new(),
    }
}

/// Whether a pod's success says that the volume is empty: it may be left from an earlier claim, and anybody may have given a pod that name.
fn is_same(pod: &Pod, wanted: &Pod) -> bool {
    let work = |pod: &Pod| {
        let spec = pod.spec.as_ref()?;
        let volume = spec.volumes.as_ref()?.first()?;
        let (container, mount) = spec.containers.iter().find_map(|container| {
            Some((container, container.volume_mounts.iter().flatten().find(|it| it.name == volume.name)?))
        })?;
        // A template may spell out what is empty, which a server leaves out.
        let words = [&container.command, &container.args].map(|words| words.as_deref().unwrap_or_default());
        let part = [&mount.sub_path, &mount.sub_path_expr].map(|part| part.as_deref().unwrap_or_default());
        let place =
            (volume.host_path.as_ref().map(|folder| &folder.path), &volume.nfs, &mount.mount_path, part);
        Some(json!([annotation(&pod.metadata, AFTER), words, place]))
    };
    work(pod) == work(wanted)
}

fn recycler(volume: &PersistentVolume, template: &Pod) -> Pod {
    let mut spec = template.spec.clone().unwrap_or_default();
    if let Some((first, source)) = spec.volumes.iter_mut().flatten().next().zip(source(volume)) {
        *first = Volume { name: first.name.clone(), ..source };
    }
    // A folder is emptied on the node that has it.
    if let Some(nodes) = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()) {
        let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
        affinity.required_during_scheduling_ignored_during_execution.clone_from(&nodes.required);
    }
    Pod { metadata: named(volume, &template.metadata), spec: Some(spec), status: None }
}

fn named(volume: &PersistentVolume, template: &ObjectMeta) -> ObjectMeta {
    let claim = claim_of(volume).and_then(|claim| claim.uid.clone()).unwrap_or_default();
    let mut annotations = template.annotations.clone().unwrap_or_default();
    annotations.insert(AFTER.to_owned(), claim);
    ObjectMeta {
        name: volume.metadata.name.as_ref().map(|name| format!("{PREFIX}{name}")),
        namespace: template.namespace.clone(),
        labels: template.labels.clone(),
        annotations: Some(annotations),
        ..ObjectMeta::default()
    }
}
