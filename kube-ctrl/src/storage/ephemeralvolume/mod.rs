//! Creates the PVCs of pods' generic ephemeral volumes.

#[cfg(test)]
mod tests;

use crate::error::Result;
use crate::metrics::MetricSample;
use crate::objects::pods::Pod;
use crate::objects::storage::{self, BY_CLAIM};
use crate::runner::is_live;
use crate::runner::{
    Action, EventToRecord, Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Severity,
    SuccessFailureEvents, Wiring, controller_of, controller_reference, reference,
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
    claims: Vec<(Volume, Option<Arc<PersistentVolumeClaim>>)>,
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
        let has_ephemeral_volume = |pod: &Pod| storage::claims_of(pod).any(|(_, ephemeral)| ephemeral);
        wiring.watch::<Pod>(move |change| {
            // Only new pods matter, because a pod's volumes are immutable.
            let added = change.new.as_ref().filter(|pod| change.old.is_none() && has_ephemeral_volume(pod));
            added.map(|pod| Key::of(pod.as_ref())).into_iter().collect()
        });
        let pods = self.pods.clone();
        wiring.watch::<PersistentVolumeClaim>(move |change| {
            let deleted = change.old.as_ref().filter(|_| change.new.is_none());
            let deleted = deleted.map(|claim| Key::of(claim.as_ref()).to_string());
            let users = deleted.iter().flat_map(|claim| pods.by_index(BY_CLAIM, claim));
            users.map(|pod| Key::of(pod.as_ref())).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<EphemeralVolumeReconcileInput>> {
        let alive = |pod: &Arc<Pod>| pod.metadata.deletion_timestamp.is_none();
        let Some(pod) = self.pods.get(key).filter(alive) else { return Ok(None) };
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let ephemeral = volumes.filter(|volume| volume.ephemeral.is_some());
        let claims = ephemeral.map(|volume| {
            let name = claim_name(&pod, volume);
            (volume.clone(), self.claims.get(&Key::new(&key.namespace, name)))
        });
        let claims: Vec<_> = claims.collect();
        // The garbage collector deletes a PVC whose pod is gone, so a stale cache would have it recreated in a loop.
        if claims.iter().any(|(_, claim)| claim.is_none()) && !is_live(&self.informers, pod.as_ref()).await? {
            return Ok(None);
        }
        Ok(Some(EphemeralVolumeReconcileInput { pod, claims }))
    }

    fn plan(&self, view: &EphemeralVolumeReconcileInput, _: Timestamp) -> Plan {
        Plan::of(
            view.claims.iter().filter_map(|(volume, claim)| plan_volume(&view.pod, volume, claim)).collect(),
        )
    }

    fn count(
        &self,
        _: &EphemeralVolumeReconcileInput,
        reconciliation: &ReconcileSummary<'_>,
    ) -> Vec<MetricSample> {
        let created =
            MetricSample::of("ephemeral_volume_controller_create", [], reconciliation.steps.created as f64);
        let failed = MetricSample::one("ephemeral_volume_controller_create_failures", []);
        let tallies = [Some(created), reconciliation.outcome.is_err().then_some(failed)];
        tallies.into_iter().flatten().filter(|_| reconciliation.steps.created > 0).collect()
    }
}

fn claim_name(pod: &Pod, volume: &Volume) -> String {
    format!("{}-{}", pod.metadata.name.as_deref().unwrap_or_default(), volume.name)
}

/// Creates a volume's missing PVC, or records a warning Event if the existing PVC is not owned by the pod.
fn plan_volume(pod: &Pod, volume: &Volume, claim: &Option<Arc<PersistentVolumeClaim>>) -> Option<Action> {
    let (name, prefix) = (claim_name(pod, volume), format!("ephemeral volume {}: ", volume.name));
    if let Some(claim) = claim {
        let is_owned =
            controller_of(claim.as_ref()).is_some_and(|owner| Some(&owner.uid) == pod.metadata.uid.as_ref());
        let key = Key::of(pod);
        let message =
            format!("{prefix}PVC {}/{name} was not created for pod {key} (pod is not owner)", key.namespace);
        let event = EventToRecord {
            about: reference(pod),
            severity: Severity::Warning,
            reason: "FailedBinding",
            message,
        };
        return (!is_owned).then(|| event.into());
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
