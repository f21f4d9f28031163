//! Creates the PVCs of pods' generic ephemeral volumes.

#[cfg(test)]
mod tests;

use crate::Result;
use crate::metrics::Tally;
use crate::pods::Pod;
use crate::runner::{
    Action, Announce, Informer, Informers, Key, Look, Note, Plan, Reconcile, Severity, Wiring, controller_of,
    controller_reference, reference,
};
use crate::storage::{self, BY_CLAIM};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Volume};
use kube::api::ObjectMeta;
use std::sync::Arc;

/// The controller `ephemeral_volume`: each PVC is named `POD-VOLUME`, is owned by the pod and is deleted with it.
#[derive(Debug)]
pub struct EphemeralVolumeController {
    pods: Informer<Pod>,
    claims: Informer<PersistentVolumeClaim>,
}

/// A pod, and the PVC of each of its ephemeral volumes.
#[derive(Debug)]
pub struct View {
    pod: Arc<Pod>,
    claims: Vec<(Volume, Option<Arc<PersistentVolumeClaim>>)>,
}

impl EphemeralVolumeController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        let pods = informers.get();
        pods.index(BY_CLAIM, storage::claim_words);
        Self { pods, claims: informers.get() }
    }
}

impl Reconcile for EphemeralVolumeController {
    type View = View;

    fn name(&self) -> &'static str {
        "ephemeral_volume"
    }

    fn wire(&self, wiring: &Wiring) {
        let owns = |pod: &Pod| storage::claims_of(pod).any(|(_, own)| own);
        wiring.watch::<Pod>(move |change| {
            // A pod's volumes never change.
            let fresh = change.new.as_ref().filter(|pod| change.old.is_none() && owns(pod));
            fresh.map(|pod| Key::of(pod.as_ref())).into_iter().collect()
        });
        let pods = self.pods.clone();
        wiring.watch::<PersistentVolumeClaim>(move |change| {
            let lost = change.old.as_ref().filter(|_| change.new.is_none());
            let lost = lost.map(|claim| Key::of(claim.as_ref()).to_string());
            let users = lost.iter().flat_map(|claim| pods.by_index(BY_CLAIM, claim));
            users.map(|pod| Key::of(pod.as_ref())).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let alive = |pod: &Arc<Pod>| pod.metadata.deletion_timestamp.is_none();
        let Some(pod) = self.pods.get(key).filter(alive) else { return Ok(None) };
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let own = volumes.filter(|volume| volume.ephemeral.is_some());
        let claims = own.map(|volume| {
            let name = claim_name(&pod, volume);
            (volume.clone(), self.claims.get(&Key::new(&key.namespace, name)))
        });
        let claims = claims.collect();
        Ok(Some(View { pod, claims }))
    }

    fn plan(&self, view: &View, _: Timestamp) -> Plan {
        Plan::of(view.claims.iter().filter_map(|(volume, claim)| step(&view.pod, volume, claim)).collect())
    }

    fn count(&self, _: &View, look: &Look<'_>) -> Vec<Tally> {
        let made = Tally::of("ephemeral_volume_controller_create", [], look.steps.created as f64);
        let failed = Tally::one("ephemeral_volume_controller_create_failures", []);
        let tallies = [Some(made), look.outcome.is_err().then_some(failed)];
        tallies.into_iter().flatten().filter(|_| look.steps.created > 0).collect()
    }
}

fn claim_name(pod: &Pod, volume: &Volume) -> String {
    format!("{}-{}", pod.metadata.name.as_deref().unwrap_or_default(), volume.name)
}

/// Makes a claim that is missing, or says that somebody else has its name.
fn step(pod: &Pod, volume: &Volume, claim: &Option<Arc<PersistentVolumeClaim>>) -> Option<Action> {
    let (name, prefix) = (claim_name(pod, volume), format!("ephemeral volume {}: ", volume.name));
    if let Some(claim) = claim {
        let ours =
            controller_of(claim.as_ref()).is_some_and(|owner| Some(&owner.uid) == pod.metadata.uid.as_ref());
        let key = Key::of(pod);
        let message =
            format!("{prefix}PVC {}/{name} was not created for pod {key} (pod is not owner)", key.namespace);
        let note =
            Note { about: reference(pod), severity: Severity::Warning, reason: "FailedBinding", message };
        return (!ours).then(|| note.into());
    }
    let template = volume.ephemeral.as_ref()?.volume_claim_template.clone()?;
    let given = template.metadata.unwrap_or_default();
    let metadata = ObjectMeta {
        namespace: pod.metadata.namespace.clone(),
        annotations: given.annotations,
        labels: given.labels,
        owner_references: Some(vec![controller_reference(pod)]),
        name: Some(name.clone()),
        ..ObjectMeta::default()
    };
    let failed = ("FailedBinding", format!("{prefix}create PVC {name}: ").into());
    let announce = Announce { about: reference(pod), done: None, failed };
    let claim = PersistentVolumeClaim { metadata, spec: Some(template.spec), status: None };
    Some(Action::Create(claim.into(), Some(Box::new(announce))))
}
