//! The ResourceQuotas of a simulation.
//!
//! Unlike the rest of admission, a quota has state: its usage changes with each pod. So each fork of a simulation has
//! its own ledgers, which it copies when it first changes them.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube_api::internal::QuotaLedger;
use kube_api_values::quantity::Quantity;
use kube_sched::internal::SimulationExt;
use kube_sched::simulation::Objects;
use kube_sched::{PodInfo, Simulation};
use serde_json::Value;

use super::caveats::Warning;
use super::object;
use super::refusal::CreateError;

// A ledger knows a resource by its API group and its plural.
const PODS: (&str, &str) = ("", "pods");
const CLAIMS: (&str, &str) = ("", "persistentvolumeclaims");

const MAY_EXCEED_QUOTA: &str = "objects that may exceed a quota are assumed to exist";

/// The quotas and their usage.
#[derive(Debug, Clone, Default)]
pub(super) struct Quotas {
    by_namespace: BTreeMap<String, Arc<QuotaLedger>>,
}

/// A pod in the form in which it is charged to quotas.
#[derive(Debug)]
pub(super) struct ChargeablePod {
    json: Value,
    has_generated_claims: bool,
}

impl Quotas {
    /// Loads the quotas of the input, and charges the PVCs from manifests. Pods from manifests are charged when the
    /// simulation creates them.
    pub(super) fn load(objects: &Objects, warnings: &mut Vec<Warning>) -> Self {
        let mut ledgers = BTreeMap::<String, QuotaLedger>::new();
        for mut quota in objects.of_kind("ResourceQuota", "") {
            let is_well_formed = normalize_limits(&mut quota);
            if !is_well_formed {
                let cause = "the malformed limits of quotas are not enforced";
                warnings.push(Warning { cause, subject: object::title(&quota) });
            }
            ledgers.entry(object::namespace(&quota).to_owned()).or_default().insert(quota);
        }

        for (namespace, ledger) in &mut ledgers {
            // A quota from a manifest has no status, so its usage is counted as the quota controller would.
            if ledger.lacks_usage(PODS) {
                ledger.count(PODS, &stored_objects(objects, "Pod", namespace));
            }
            if ledger.lacks_usage(CLAIMS) {
                ledger.count(CLAIMS, &stored_objects(objects, "PersistentVolumeClaim", namespace));
            }

            let claims = objects.of_kind("PersistentVolumeClaim", namespace);
            for claim in claims.filter(|claim| !object::is_stored(claim)) {
                let charged = ledger.create(CLAIMS, &claim);
                if charged.is_err() {
                    warnings.push(Warning { cause: MAY_EXCEED_QUOTA, subject: object::title(&claim) });
                }
            }
        }

        let by_namespace =
            ledgers.into_iter().map(|(namespace, ledger)| (namespace, Arc::new(ledger))).collect();
        Self { by_namespace }
    }

    /// Returns the namespaces that have quotas.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = &str> {
        self.by_namespace.keys().map(String::as_str)
    }

    pub(super) fn charge_pod(
        &mut self,
        cluster: &mut Simulation,
        pod: &ChargeablePod,
    ) -> Result<(), CreateError> {
        let namespace = object::namespace(&pod.json);
        if pod.has_generated_claims && self.by_namespace.contains_key(namespace) {
            cluster
                .warn("the generated claims of pods are not charged to quotas, in the namespaces", namespace);
        }
        self.charge(PODS, &pod.json)
    }

    pub(super) fn charge_claim(&mut self, claim: &Value) -> Result<(), CreateError> {
        self.charge(CLAIMS, claim)
    }

    /// Warns if a quota has no room for one more workload of this kind.
    pub(super) fn check_workload(&self, cluster: &mut Simulation, workload: &Value) {
        let Some(ledger) = self.by_namespace.get(object::namespace(workload)) else { return };
        let (group, kind) = object::group_kind(workload);
        let plural = format!("{}s", kind.to_lowercase());

        // The workload may exist and be counted already, so it is charged to a copy and is never rejected.
        let mut copy = QuotaLedger::clone(ledger);
        if copy.create((group, &plural), workload).is_err() {
            cluster.warn(MAY_EXCEED_QUOTA, &object::title(workload));
        }
    }

    /// Releases the usage of a deleted pod, and returns whether its namespace has quotas.
    pub(super) fn release(&mut self, pod: &PodInfo) -> bool {
        let Some(ledger) = self.by_namespace.get_mut(pod.namespace()) else { return false };
        Arc::make_mut(ledger).delete(PODS, &object::encode(&pod.to_object()));
        true
    }

    fn charge(&mut self, resource: (&str, &str), object: &Value) -> Result<(), CreateError> {
        let Some(ledger) = self.by_namespace.get_mut(object::namespace(object)) else { return Ok(()) };
        Arc::make_mut(ledger).create(resource, object).map_err(|error| CreateError::Quota(error.to_string()))
    }
}

impl ChargeablePod {
    /// Takes the same pod twice, decoded and as JSON.
    pub(super) fn new(pod: &Pod, json: Value) -> Self {
        Self { json, has_generated_claims: pod.spec.as_ref().is_some_and(has_generated_claims) }
    }
}

/// Returns whether a pod makes other controllers create PVCs or ResourceClaims.
fn has_generated_claims(spec: &PodSpec) -> bool {
    let has_ephemeral_volume = spec.volumes.iter().flatten().any(|volume| volume.ephemeral.is_some());
    let has_claim_template =
        spec.resource_claims.iter().flatten().any(|claim| claim.resource_claim_template_name.is_some());
    has_ephemeral_volume || has_claim_template
}

fn stored_objects(objects: &Objects, kind: &str, namespace: &str) -> Vec<Value> {
    objects.of_kind(kind, namespace).filter(object::is_stored).collect()
}

/// Turns a manifest's unquoted amounts into text, as an API server does. Returns whether all are quantities.
///
/// The quota is not decoded, because one amount of the wrong type would then keep the others from being enforced.
fn normalize_limits(quota: &mut Value) -> bool {
    let Some(Value::Object(limits)) = quota.pointer_mut("/spec/hard") else { return true };
    for amount in limits.values_mut() {
        if amount.is_number() {
            *amount = amount.to_string().into();
        }
    }
    limits.values().all(|amount| amount.as_str().unwrap_or_default().parse::<Quantity>().is_ok())
}
