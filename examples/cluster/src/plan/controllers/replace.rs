//! Creates the pods that controllers ask for, each in the place of a deleted one.

use std::sync::Arc;

use kube_api::User;
use kube_ctrl::workload::Dependent;
use kube_sched::internal::SimulationExt;
use kube_sched::{Phase, PodInfo, Simulation};
use serde_json::Value;

use super::super::admission::{Refusal, operator};
use super::super::factory::AdmittedPod;
use super::super::object::{name, remove, text};
use super::super::owner::OwnerKey;
use super::Controllers;
use super::reconcile::Round;
use crate::check::controller_user;

const COMPLETION_INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// The labels that pods share only if they come from the same template.
const TEMPLATE_LABELS: [&str; 3] =
    ["pod-template-hash", "controller-revision-hash", "batch.kubernetes.io/controller-uid"];

impl Controllers {
    /// Creates objects until one is rejected, as a controller's slow start does.
    pub(super) fn create_all(
        &mut self,
        round: &mut Round<'_>,
        key: &OwnerKey,
        objects: &[Dependent],
    ) -> Result<(), String> {
        for (position, dependent) in objects.iter().enumerate() {
            let result = match dependent.object["kind"] == "Pod" {
                true => self.create_pod(round, key, &dependent.object, &controller_user(dependent)),
                false => self.create_claim(round.cluster, dependent).map_err(|reason| reason.to_string()),
            };

            let revision =
                |pod: &Dependent| pod.object["metadata"]["labels"].get("controller-revision-hash").cloned();
            let mut revisions = objects[position..].iter().filter_map(revision);
            if result.is_err() && revisions.next().is_some_and(|first| revisions.any(|other| other != first))
            {
                round
                    .cluster
                    .warn("after a rejected pod, those of another revision are not tried", &key.to_string());
            }
            result?;
        }
        Ok(())
    }

    pub(super) fn copy_all(&mut self, round: &mut Round<'_>, key: &OwnerKey) -> Result<(), String> {
        let vacancies = self.histories.get(key).map(|history| history.vacancies.clone()).unwrap_or_default();
        vacancies.values().try_for_each(|pod| {
            let mut copy = to_value(pod);
            if !key.is_per_node() {
                remove(&mut copy, "/spec", "nodeName");
            }
            self.create_pod(round, key, &copy, &operator())
        })
    }

    fn create_pod(
        &mut self,
        round: &mut Round<'_>,
        key: &OwnerKey,
        pod: &Value,
        user: &User,
    ) -> Result<(), String> {
        if let Some(account) = self.missing_account(pod).filter(|_| !self.added.contains_key(key)) {
            return Err(format!("the ServiceAccount {account} does not exist"));
        }

        let previous = self.vacancy(key, pod);
        let verdict = self.admit_replacement(round.cluster, pod, user, previous.as_deref());
        let template = match (verdict, &previous) {
            (Ok(admitted), _) => {
                self.quotas.charge_pod(round.cluster, &admitted.object)?;
                admitted.info.clone()
            }
            // Only the previous pod has the values of a class that the input lacks.
            (Err(Refusal::Invalid(_)), Some(previous)) => {
                self.quotas.charge_pod(round.cluster, &to_value(previous))?;
                PodInfo {
                    phase: Phase::Pending,
                    started: None,
                    status: None,
                    version: None,
                    ..PodInfo::clone(previous)
                }
            }
            (Err(Refusal::Invalid(message) | Refusal::Rejected(message)), _) => return Err(message),
        };

        let mut new = PodInfo { node_name: pod["spec"]["nodeName"].as_str().map(Arc::from), ..template };
        if let Some(previous) = previous {
            self.histories.get_mut(key).and_then(|history| history.vacancies.remove(&previous.key));
            new.key = Arc::clone(&previous.key);
            new.created = previous.created;
        } else {
            new.key = self.add_member(round, key, pod);
        }
        round.changes.created.push(new);
        Ok(())
    }

    /// Returns the deleted pod that a new one replaces: that of the same name or completion index, or else any.
    fn vacancy(&self, key: &OwnerKey, pod: &Value) -> Option<Arc<PodInfo>> {
        let index = pod["metadata"]["annotations"][COMPLETION_INDEX].as_str();
        let is_replaced = |old: &&Arc<PodInfo>| match name(pod) {
            "" => {
                old.annotations.as_ref().and_then(|all| all.get(COMPLETION_INDEX)).map(String::as_str)
                    == index
            }
            name => old.name() == name,
        };
        self.histories.get(key)?.vacancies.values().find(is_replaced).cloned()
    }

    /// Returns the key of a pod that replaces none.
    fn add_member(&mut self, round: &Round<'_>, owner: &OwnerKey, pod: &Value) -> Arc<str> {
        let count = self.new_members.get(owner).map_or(0, |members| members.len());
        let key: Arc<str> = match name(pod) {
            "" => {
                let prefix = text(&pod["metadata"]["generateName"]);
                let mut keys =
                    (count..usize::MAX).map(|number| format!("{}/{prefix}new{number}", owner.namespace));
                keys.find(|key| round.pod(key).is_none()).unwrap_or_default().into()
            }
            name => format!("{}/{name}", owner.namespace).into(),
        };

        if !self.loaded_members(owner).contains(&key) {
            Arc::make_mut(&mut self.new_members).entry(owner.clone()).or_default().insert(Arc::clone(&key));
        }
        key
    }

    /// Admits a pod. Webhooks cannot be called, so the previous pod stands in for it if they seem to have changed that.
    fn admit_replacement(
        &self,
        cluster: &mut Simulation,
        pod: &Value,
        user: &User,
        previous: Option<&PodInfo>,
    ) -> Result<Arc<AdmittedPod>, Refusal> {
        let admitted = self.input.factory.admit_pod(cluster, pod, user)?;
        let new = &admitted.info;
        let is_mutated = |old: &&PodInfo| {
            let has_webhooks = self.input.objects.has_stored("MutatingWebhookConfiguration");
            let has_sidecars = container_count(old) > container_count(new);
            old.requests != new.requests && has_same_template(old, new) && (has_sidecars || has_webhooks)
        };
        let Some(old) = previous.filter(is_mutated) else { return Ok(admitted) };

        cluster.warn(
            "pods that differ from their template are assumed to be mutated in the same way again",
            &old.key,
        );
        self.input.factory.admit_pod(cluster, &to_value(old), user)
    }
}

fn to_value(pod: &PodInfo) -> Value {
    serde_json::to_value(pod.to_object()).unwrap_or_default()
}

fn container_count(pod: &PodInfo) -> usize {
    pod.spec().map_or(0, |spec| spec.containers.len() + spec.init_containers.as_ref().map_or(0, Vec::len))
}

fn has_same_template(old: &PodInfo, new: &PodInfo) -> bool {
    let Some((old, new)) = old.labels().zip(new.labels()) else { return false };
    TEMPLATE_LABELS.iter().any(|label| old.contains_key(*label) && old.get(*label) == new.get(*label))
}
