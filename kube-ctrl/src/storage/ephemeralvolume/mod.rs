//! Creates the PVCs of pods' generic ephemeral volumes.

#[cfg(test)]
mod tests;

use crate::error::Result;
use crate::metrics::MetricSample;
use crate::objects::pods::Pod;
use crate::objects::storage::{self, BY_CLAIM};
use crate::runner::{
    Action, EventToRecord, Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, SuccessFailureEvents,
    Wiring, controller_of, controller_reference, is_live, reference,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Volume};
use kube::api::ObjectMeta;
use std::sync::Arc;

/// The controller `ephemeral_volume`: each PVC is named `POD-VOLUME`, is owned by the pod and is deleted with it.
#[derive(Debug)]
pub(crate) struct EphemeralVolumeController {
    informers: Arc<Informers>,
    pods: Informer<Pod>,
    claims: Informer<PersistentVolumeClaim>,
}

/// A pod, and the PVC of each of its ephemeral volumes.
#[derive(Debug)]
pub(crate) struct EphemeralVolumeReconcileInput {
    pod: Arc<Pod>,
    volumes: Vec<EphemeralVolume>,
}

#[derive(Debug)]
struct EphemeralVolume {
    volume: Volume,
    /// The cached PVC with the volume's name, which may belong to another pod.
    claim: Option<Arc<PersistentVolumeClaim>>,
}

impl EphemeralVolumeController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let pods = informers.get();
        pods.index(BY_CLAIM, storage::claim_index_values);
        Self { informers: informers.clone(), pods, claims: informers.get() }
    }
}

impl Reconcile for EphemeralVolumeController {
    type View = EphemeralVolumeReconcileInput;

    fn name(&self) -> &'static str {
        "ephemeral_volume"
    }

    fn wire(&self, wiring: &Wiring) {
        // Only new pods matter, because a pod's volumes are immutable.
        wiring.watch::<Pod>(|change| match (&change.old, &change.new) {
            (None, Some(pod)) if has_ephemeral_volume(pod) => vec![Key::of(pod.as_ref())],
            _ => Vec::new(),
        });

        // A deleted PVC is created again.
        let pods = self.pods.clone();
        wiring.watch::<PersistentVolumeClaim>(move |change| {
            let (Some(deleted), None) = (&change.old, &change.new) else { return Vec::new() };
            let users = pods.by_index(BY_CLAIM, &Key::of(deleted.as_ref()).to_string());
            users.iter().map(|pod| Key::of(pod.as_ref())).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<EphemeralVolumeReconcileInput>> {
        let Some(pod) = self.pods.get(key) else { return Ok(None) };
        if pod.metadata.deletion_timestamp.is_some() {
            return Ok(None);
        }

        let mut volumes = Vec::new();
        for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
            if volume.ephemeral.is_some() {
                let claim = self.claims.get(&Key::new(&key.namespace, claim_name(&pod, volume)));
                volumes.push(EphemeralVolume { volume: volume.clone(), claim });
            }
        }

        // The garbage collector deletes a PVC whose pod is gone, so a stale cache would have it recreated in a loop.
        let lacks_claim = volumes.iter().any(|volume| volume.claim.is_none());
        if lacks_claim && !is_live(&self.informers, pod.as_ref()).await? {
            return Ok(None);
        }
        Ok(Some(EphemeralVolumeReconcileInput { pod, volumes }))
    }

    fn plan(&self, view: &EphemeralVolumeReconcileInput, _: Timestamp) -> Plan {
        let actions =
            view.volumes.iter().filter_map(|entry| plan_volume(&view.pod, &entry.volume, &entry.claim));
        Plan::of(actions.collect())
    }

    fn count(
        &self,
        _: &EphemeralVolumeReconcileInput,
        reconciliation: &ReconcileSummary<'_>,
    ) -> Vec<MetricSample> {
        let created = reconciliation.steps.created;
        if created == 0 {
            return Vec::new();
        }

        let mut samples = vec![MetricSample::of("ephemeral_volume_controller_create", [], created as f64)];
        if reconciliation.outcome.is_err() {
            samples.push(MetricSample::one("ephemeral_volume_controller_create_failures", []));
        }
        samples
    }
}

fn has_ephemeral_volume(pod: &Pod) -> bool {
    storage::claims_of(pod).any(|claim| claim.is_ephemeral)
}

fn claim_name(pod: &Pod, volume: &Volume) -> String {
    format!("{}-{}", pod.metadata.name.as_deref().unwrap_or_default(), volume.name)
}

/// Creates a volume's missing PVC, or records a warning Event if the existing PVC is not owned by the pod.
fn plan_volume(pod: &Pod, volume: &Volume, claim: &Option<Arc<PersistentVolumeClaim>>) -> Option<Action> {
    let name = claim_name(pod, volume);
    let prefix = format!("ephemeral volume {}: ", volume.name);

    if let Some(claim) = claim {
        if controller_of(claim.as_ref()).is_some_and(|owner| Some(&owner.uid) == pod.metadata.uid.as_ref()) {
            return None;
        }

        let key = Key::of(pod);
        let message =
            format!("{prefix}PVC {}/{name} was not created for pod {key} (pod is not owner)", key.namespace);
        return Some(EventToRecord::warning(pod, "FailedBinding", message).into());
    }

    let template = volume.ephemeral.as_ref()?.volume_claim_template.clone()?;
    let template_meta = template.metadata.unwrap_or_default();
    let metadata = ObjectMeta {
        namespace: pod.metadata.namespace.clone(),
        annotations: template_meta.annotations,
        labels: template_meta.labels,
        owner_references: Some(vec![controller_reference(pod)]),
        name: Some(name.clone()),
        ..ObjectMeta::default()
    };
    let failed = ("FailedBinding", format!("{prefix}create PVC {name}: ").into());
    let announce = SuccessFailureEvents { about: reference(pod), done: None, failed };
    let claim = PersistentVolumeClaim { metadata, spec: Some(template.spec), status: None };
    Some(Action::Create(claim.into(), Some(Box::new(announce))))
}
