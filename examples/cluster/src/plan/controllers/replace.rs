//! Creates the pods that controllers ask for.
//!
//! A new pod takes the key of a deleted one where there is one, so that the answer can say where that pod moves.

use std::sync::Arc;

use k8s_openapi::Resource;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube_api::User;
use kube_ctrl::workload::Dependent;
use kube_sched::internal::SimulationExt;
use kube_sched::{Phase, PodInfo, Simulation};

use super::reconcile::Round;
use super::{Controllers, PodKey};
use crate::check::controller_user;
use crate::plan::admission::manifest_user;
use crate::plan::factory::AdmittedPod;
use crate::plan::object;
use crate::plan::owner_key::OwnerKey;
use crate::plan::quotas::ChargeablePod;
use crate::plan::refusal::{CreateError, Refusal};

const COMPLETION_INDEX_ANNOTATION: &str = "batch.kubernetes.io/job-completion-index";
const REVISION_LABEL: &str = "controller-revision-hash";
/// The labels that pods share only if they come from the same template.
const TEMPLATE_LABELS: [&str; 3] =
    ["pod-template-hash", REVISION_LABEL, "batch.kubernetes.io/controller-uid"];

impl Controllers {
    /// Creates objects until one is rejected, as a controller's slow start does.
    pub(super) fn create_all(
        &mut self,
        round: &mut Round<'_>,
        key: &OwnerKey,
        dependents: &[Dependent],
    ) -> Result<(), CreateError> {
        for (position, dependent) in dependents.iter().enumerate() {
            let Err(error) = self.create_dependent(round, key, dependent) else { continue };

            // The remaining pods would be rejected too, unless they come from another template.
            if has_several_revisions(&dependents[position..]) {
                let cause = "after a rejected pod, those of another revision are not tried";
                round.cluster.warn(cause, &key.to_string());
            }
            return Err(error);
        }
        Ok(())
    }

    /// Replaces the deleted pods of an owner whose controller is not run, until one is rejected.
    pub(super) fn replace_with_copies(
        &mut self,
        round: &mut Round<'_>,
        key: &OwnerKey,
    ) -> Result<(), CreateError> {
        let Some(deleted) = self.deleted_pods.get(key) else { return Ok(()) };
        let unreplaced = deleted.unreplaced.clone();

        for pod in unreplaced.values() {
            let mut copy = pod.to_object();
            if !key.is_per_node()
                && let Some(spec) = &mut copy.spec
            {
                spec.node_name = None;
            }
            self.create_pod(round, key, &copy, &manifest_user())?;
        }
        Ok(())
    }

    fn create_dependent(
        &mut self,
        round: &mut Round<'_>,
        key: &OwnerKey,
        dependent: &Dependent,
    ) -> Result<(), CreateError> {
        if object::kind(&dependent.object) == Pod::KIND {
            let pod: Pod = kube_ctrl_json::from_value(&dependent.object)?;
            self.create_pod(round, key, &pod, &controller_user(dependent))
        } else {
            self.create_claim(round.cluster, dependent)
        }
    }

    fn create_pod(
        &mut self,
        round: &mut Round<'_>,
        key: &OwnerKey,
        pod: &Pod,
        user: &User,
    ) -> Result<(), CreateError> {
        // The ServiceAccount of an added workload is assumed to be added with it.
        if !self.added_owners.contains_key(key)
            && let Some(account) = self.missing_service_account(pod)
        {
            return Err(CreateError::MissingServiceAccount(account));
        }

        let previous = self.find_replaced(key, pod);
        let mut created = self.admit_and_charge(round.cluster, pod, user, previous.as_deref())?;

        // Admission does not see the node, so that pods on different nodes share a verdict.
        created.node_name = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).map(Arc::from);

        if let Some(previous) = previous {
            if let Some(deleted) = self.deleted_pods.get_mut(key) {
                deleted.unreplaced.remove(&previous.key);
            }
            created.key = Arc::clone(&previous.key);
            created.created = previous.created;
        } else {
            created.key = self.register_new_pod(round, key, pod);
        }

        round.changes.created.push(created);
        Ok(())
    }

    /// Returns the deleted pod that a new one replaces: that of the same name or completion index, or else any.
    fn find_replaced(&self, key: &OwnerKey, pod: &Pod) -> Option<Arc<PodInfo>> {
        let mut unreplaced = self.deleted_pods.get(key)?.unreplaced.values();
        let replaced = match pod.metadata.name.as_deref() {
            None | Some("") => {
                let index = pod.annotations().get(COMPLETION_INDEX_ANNOTATION);
                unreplaced.find(|old| completion_index(old) == index)
            }
            Some(name) => unreplaced.find(|old| old.name() == name),
        };
        replaced.cloned()
    }

    /// Records a pod that replaces none as one of its owner's, and returns its key.
    fn register_new_pod(&mut self, round: &Round<'_>, owner: &OwnerKey, pod: &Pod) -> PodKey {
        let key: PodKey = match pod.metadata.name.as_deref() {
            None | Some("") => self.generate_key(round, owner, pod).into(),
            Some(name) => format!("{}/{name}", owner.namespace).into(),
        };

        if !self.loaded_pods(owner).contains(&key) {
            Arc::make_mut(&mut self.new_pods).entry(owner.clone()).or_default().insert(Arc::clone(&key));
        }
        key
    }

    /// Returns an unused key for a pod that has only a `generateName`. It has a number where a cluster would have
    /// random characters, since a simulation must be deterministic.
    fn generate_key(&self, round: &Round<'_>, owner: &OwnerKey, pod: &Pod) -> String {
        let prefix = pod.metadata.generate_name.as_deref().unwrap_or_default();
        let mut number = self.new_pods.get(owner).map_or(0, |pods| pods.len());
        loop {
            let key = format!("{}/{prefix}new{number}", owner.namespace);
            if round.pod(&key).is_none() {
                return key;
            }
            number += 1;
        }
    }

    /// Admits a pod, and charges it to the quotas. `previous` is the pod that it replaces.
    fn admit_and_charge(
        &mut self,
        cluster: &mut Simulation,
        pod: &Pod,
        user: &User,
        previous: Option<&PodInfo>,
    ) -> Result<PodInfo, CreateError> {
        let verdict = self.admit_replacement(cluster, pod, user, previous);

        // Only the previous pod has the values of a class that the input lacks.
        if let Err(Refusal::Invalid(_)) = verdict
            && let Some(previous) = previous
        {
            let copy = previous.to_object();
            self.quotas.charge_pod(cluster, &ChargeablePod::new(&copy, object::encode(&copy)))?;
            return Ok(PodInfo {
                phase: Phase::Pending,
                started: None,
                status: None,
                version: None,
                ..previous.clone()
            });
        }

        let admitted = verdict?;
        self.quotas.charge_pod(cluster, &admitted.chargeable)?;
        Ok(admitted.info.clone())
    }

    /// Admits a pod. Webhooks cannot be called, so the previous pod stands in for it if they seem to have changed that.
    fn admit_replacement(
        &self,
        cluster: &mut Simulation,
        pod: &Pod,
        user: &User,
        previous: Option<&PodInfo>,
    ) -> Result<Arc<AdmittedPod>, Refusal> {
        let admitted = self.shared.factory.admit_pod(cluster, pod, user)?;

        if let Some(previous) = previous
            && self.seems_mutated(previous, &admitted.info)
        {
            let cause =
                "pods that differ from their template are assumed to be mutated in the same way again";
            cluster.warn(cause, &previous.key);
            return self.shared.factory.admit_pod(cluster, &previous.to_object(), user);
        }
        Ok(admitted)
    }

    /// Returns whether a webhook is the likely reason why `old` requests other resources than its replacement.
    fn seems_mutated(&self, old: &PodInfo, new: &PodInfo) -> bool {
        if old.requests == new.requests || !has_same_template(old, new) {
            return false;
        }

        let has_injected_sidecars = container_count(old) > container_count(new);
        has_injected_sidecars || self.shared.objects.has_stored("MutatingWebhookConfiguration")
    }
}

fn has_several_revisions(dependents: &[Dependent]) -> bool {
    let mut revisions =
        dependents.iter().filter_map(|dependent| object::labels(&dependent.object).remove(REVISION_LABEL));
    let Some(first) = revisions.next() else { return false };
    revisions.any(|other| other != first)
}

fn completion_index(pod: &PodInfo) -> Option<&String> {
    pod.annotations.as_ref()?.get(COMPLETION_INDEX_ANNOTATION)
}

fn container_count(pod: &PodInfo) -> usize {
    let Some(spec) = pod.spec() else { return 0 };
    spec.containers.len() + spec.init_containers.as_ref().map_or(0, Vec::len)
}

fn has_same_template(old: &PodInfo, new: &PodInfo) -> bool {
    let (Some(old), Some(new)) = (old.labels(), new.labels()) else { return false };
    TEMPLATE_LABELS.into_iter().any(|label| old.contains_key(label) && old.get(label) == new.get(label))
}
