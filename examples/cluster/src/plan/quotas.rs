//! The ResourceQuotas of a simulation, whose usage forks with it.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube_api::internal::QuotaLedger;
use kube_api_values::quantity::Quantity;
use kube_sched::internal::SimulationExt;
use kube_sched::simulation::Objects;
use kube_sched::{PodInfo, Simulation};
use serde_json::Value;

use super::factory::has_generated_claims;
use super::object::{Warning, is_stored, namespace, text, title};

const PODS: (&str, &str) = ("", "pods");
const CLAIMS: (&str, &str) = ("", "persistentvolumeclaims");
const EXCEEDED: &str = "objects that may exceed a quota are assumed to exist";

/// The quotas, by namespace.
#[derive(Debug, Clone, Default)]
pub(super) struct Quotas(BTreeMap<String, Arc<QuotaLedger>>);

impl Quotas {
    /// Charges the PVCs from manifests too. Their pods are charged when the simulation creates them.
    pub(super) fn load(objects: &Objects, warnings: &mut Vec<Warning>) -> Self {
        let mut ledgers = BTreeMap::<String, QuotaLedger>::new();
        for mut quota in objects.of_kind("ResourceQuota", "") {
            if !normalize_limits(&mut quota) {
                warnings.push(("the malformed limits of quotas are not enforced", title(&quota)));
            }
            ledgers.entry(namespace(&quota).to_owned()).or_default().insert(quota);
        }

        for (namespace, ledger) in &mut ledgers {
            for (kind, resource) in [("Pod", PODS), ("PersistentVolumeClaim", CLAIMS)] {
                if ledger.lacks_usage(resource) {
                    ledger
                        .count(resource, &Vec::from_iter(objects.of_kind(kind, namespace).filter(is_stored)));
                }
            }
            for claim in objects.of_kind("PersistentVolumeClaim", namespace).filter(|claim| !is_stored(claim))
            {
                if ledger.create(CLAIMS, &claim).is_err() {
                    warnings.push((EXCEEDED, title(&claim)));
                }
            }
        }
        Self(ledgers.into_iter().map(|(namespace, ledger)| (namespace, Arc::new(ledger))).collect())
    }

    pub(super) fn namespaces(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(super) fn charge_pod(&mut self, cluster: &mut Simulation, pod: &Value) -> Result<(), String> {
        if self.0.contains_key(namespace(pod)) && has_generated_claims(pod) {
            cluster.warn(
                "the generated claims of pods are not charged to quotas, in the namespaces",
                namespace(pod),
            );
        }
        self.charge(PODS, pod)
    }

    pub(super) fn charge_claim(&mut self, claim: &Value) -> Result<(), String> {
        self.charge(CLAIMS, claim)
    }

    /// Warns if a quota has no room for one more workload of this kind. The workload may exist already.
    pub(super) fn check_workload(&self, cluster: &mut Simulation, workload: &Value) {
        let Some(ledger) = self.0.get(namespace(workload)) else { return };
        let group = text(&workload["apiVersion"]).split_once('/').map_or("", |(group, _)| group);
        let plural = format!("{}s", text(&workload["kind"]).to_lowercase());
        if QuotaLedger::clone(ledger).create((group, &plural), workload).is_err() {
            cluster.warn(EXCEEDED, &title(workload));
        }
    }

    /// Releases the usage of a deleted pod, and returns whether its namespace has quotas.
    pub(super) fn release(&mut self, pod: &PodInfo) -> bool {
        let Some(ledger) = self.0.get_mut(pod.namespace()) else { return false };
        Arc::make_mut(ledger).delete(PODS, &serde_json::to_value(pod.to_object()).unwrap_or_default());
        true
    }

    fn charge(&mut self, resource: (&str, &str), object: &Value) -> Result<(), String> {
        self.0
            .get_mut(namespace(object))
            .map_or(Ok(()), |ledger| Arc::make_mut(ledger).create(resource, object))
    }
}

/// Turns a manifest's unquoted amounts into text, as an API server does. Returns whether all are quantities.
fn normalize_limits(quota: &mut Value) -> bool {
    let Some(limits) = quota.pointer_mut("/spec/hard").and_then(Value::as_object_mut) else { return true };
    for amount in limits.values_mut() {
        if amount.is_number() {
            *amount = amount.to_string().into();
        }
    }
    limits.values().all(|amount| text(amount).parse::<Quantity>().is_ok())
}
