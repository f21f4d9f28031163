//! ResourceClaims for Dynamic Resource Allocation (DRA): created from the templates that pods reference, reserved for
//! pods that were bound without the scheduler, and released when their pods finish.
//!
//! Two controllers share the work, one reconciling pods and the other ResourceClaims; one `--controllers`
//! name enables both.

mod create;
mod references;
mod release;
#[cfg(test)]
mod tests;

use crate::error::Result;
use crate::metrics::MetricSample;
use crate::objects::pods::{self, Pod};
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference, ResourceClaimTemplate};
use kube::api::Api;
use kube_ctrl_informer::Field;
use std::collections::HashMap;
use std::sync::Arc;

pub(crate) use references::claim_keys;

/// The name of the index of pods by the ResourceClaims and ResourceClaimTemplates that they reference.
const BY_REFERENCE: &str = "claims";
/// The name of the index of ResourceClaims by the UID of their owning pod.
const BY_OWNER: &str = "owner";

/// Creates ResourceClaims from the ResourceClaimTemplates that pods reference.
#[derive(Debug)]
pub(crate) struct PodClaimsController {
    pods: Informer<Pod>,
    claims: Informer<ResourceClaim>,
    templates: Informer<ResourceClaimTemplate>,
}

/// A pod and its existing ResourceClaims.
#[derive(Debug)]
pub(crate) struct PodView {
    pod: Arc<Pod>,
    /// The ResourceClaims that the pod references or owns, by name.
    claims: HashMap<String, Arc<ResourceClaim>>,
    /// The existing ResourceClaimTemplates that the pod references, by name.
    templates: HashMap<String, Arc<ResourceClaimTemplate>>,
}

/// Releases ResourceClaims that no pod uses any more.
#[derive(Debug)]
pub(crate) struct ClaimReleaseController {
    informers: Arc<Informers>,
    pods: Informer<Pod>,
    claims: Informer<ResourceClaim>,
}

/// A ResourceClaim and its remaining consumers.
#[derive(Debug)]
pub(crate) struct ClaimView {
    claim: Arc<ResourceClaim>,
    /// The `reservedFor` entries to keep: pods that run or will run, and consumers that are not pods.
    consumers: Vec<ResourceClaimConsumerReference>,
    /// Whether the pod that the ResourceClaim was generated for will never run again, or was replaced by a
    /// pod with the same name.
    orphaned: bool,
}

impl PodClaimsController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let pods = informers.get();
        let claims = informers.get();
        pods.index(BY_REFERENCE, references::reference_index_keys);
        claims.index(BY_OWNER, references::owner_index_keys);
        Self { pods, claims, templates: informers.get() }
    }
}

impl ClaimReleaseController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { informers: informers.clone(), pods: informers.get(), claims: informers.get() }
    }

    /// Whether the pod of a `reservedFor` entry runs or will run. A cache miss is confirmed with the API
    /// server, since the cache may be stale.
    async fn is_consumer_active(
        &self,
        namespace: &str,
        consumer: &ResourceClaimConsumerReference,
    ) -> Result<bool> {
        if let Some(pod) = self.pods.get(&Key::new(namespace, &consumer.name))
            && pod.metadata.uid.as_ref() == Some(&consumer.uid)
        {
            return Ok(!references::is_pod_done(&pod));
        }

        let pods: Api<Pod> = Api::namespaced(self.informers.client(), namespace);
        let Some(pod) = pods.get_opt(&consumer.name).await? else { return Ok(false) };
        Ok(pod.metadata.uid.as_ref() == Some(&consumer.uid) && !references::is_pod_done(&pod))
    }

    /// Whether a ResourceClaim's owning pod is done, or was replaced by a pod with the same name. The claims
    /// of a deleted pod are left to the garbage collector.
    fn is_orphaned(&self, claim: &ResourceClaim) -> bool {
        let Some(owner) = references::owning_pod(claim) else { return false };
        let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
        let pod = self.pods.get(&Key::new(namespace, &owner.name));
        pod.is_some_and(|pod| pod.metadata.uid.as_ref() != Some(&owner.uid) || references::is_pod_done(&pod))
    }
}

/// Returns the pods affected by a ResourceClaim change: its owner and the pods that reference it.
fn affected_pods(pods: &Informer<Pod>, change: &Change<ResourceClaim>) -> Vec<Key> {
    let mut keys = Vec::new();
    for claim in change.versions() {
        let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
        if let Some(owner) = references::owning_pod(claim) {
            keys.push(Key::new(namespace, &owner.name));
        }

        let named = pods.by_index(BY_REFERENCE, &references::claim_index_key(&Key::of(claim.as_ref())));
        keys.extend(named.iter().map(|pod| Key::of(pod.as_ref())));
    }
    keys
}

impl Reconcile for PodClaimsController {
    type View = PodView;

    fn name(&self) -> &'static str {
        "resource_claim"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.watch::<Pod>(|change| match &change.new {
            Some(pod) if references::pod_claim_entries(pod).next().is_some() => vec![Key::of(pod.as_ref())],
            _ => Vec::new(),
        });

        let pods = self.pods.clone();
        wiring.watch::<ResourceClaim>(move |change| affected_pods(&pods, change));

        // Pods may be waiting for a template that did not exist.
        let pods = self.pods.clone();
        wiring.watch::<ResourceClaimTemplate>(move |change| {
            let Some(template) = change.latest() else { return Vec::new() };
            let waiting =
                pods.by_index(BY_REFERENCE, &references::template_index_key(&Key::of(template.as_ref())));
            waiting.iter().map(|pod| Key::of(pod.as_ref())).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<PodView>> {
        let Some(pod) = self.pods.get(key).filter(|pod| pods::is_active(pod)) else { return Ok(None) };

        let mut claims = HashMap::new();
        let mut templates = HashMap::new();
        for entry in references::pod_claim_entries(&pod) {
            if let Some(resolved) = references::resolve_claim(&pod, entry)
                && let Some(claim) = self.claims.get(&Key::new(&key.namespace, resolved.name))
            {
                claims.insert(resolved.name.to_owned(), claim);
            }
            if let Some(name) = &entry.resource_claim_template_name
                && let Some(template) = self.templates.get(&Key::new(&key.namespace, name))
            {
                templates.insert(name.clone(), template);
            }
        }

        // A claim that was just created is not in the pod's status yet.
        for claim in self.claims.by_index(BY_OWNER, pod.metadata.uid.as_deref().unwrap_or_default()) {
            claims.insert(claim.metadata.name.clone().unwrap_or_default(), claim);
        }
        Ok(Some(PodView { pod, claims, templates }))
    }

    fn plan(&self, view: &PodView, _: Timestamp) -> Plan {
        create::plan(view)
    }

    fn count(&self, view: &PodView, reconciliation: &ReconcileSummary<'_>) -> Vec<MetricSample> {
        if reconciliation.steps.created == 0 {
            return Vec::new();
        }

        let status = if reconciliation.outcome.is_ok() { "success" } else { "failure" };
        let is_admin = view
            .templates
            .values()
            .filter_map(|template| template.spec.given()?.spec.given())
            .any(references::has_admin_access);
        let labels = [("status", status), ("admin_access", if is_admin { "true" } else { "false" })];
        vec![MetricSample::of(
            "resourceclaim_controller_creates",
            labels,
            reconciliation.steps.created as f64,
        )]
    }
}

impl Reconcile for ClaimReleaseController {
    type View = ClaimView;

    fn name(&self) -> &'static str {
        "resource_claim"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<ResourceClaim>();
        wiring.watch::<Pod>(|change| match (&change.old, &change.new) {
            (_, Some(pod)) if references::is_pod_done(pod) => references::claim_keys(pod),
            (Some(pod), None) => references::claim_keys(pod),
            // The pod was deleted and recreated under the same name during a watch gap.
            (Some(old), Some(new)) if old.metadata.uid != new.metadata.uid => references::claim_keys(old),
            _ => Vec::new(),
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<ClaimView>> {
        let Some(claim) = self.claims.get(key) else { return Ok(None) };
        let mut consumers = Vec::new();
        for consumer in references::reserved_for(&claim) {
            // Reservations for consumers other than pods must be removed by the component that added them.
            if !references::is_pod_consumer(consumer)
                || self.is_consumer_active(&key.namespace, consumer).await?
            {
                consumers.push(consumer.clone());
            }
        }
        let orphaned = self.is_orphaned(&claim);
        Ok(Some(ClaimView { claim, consumers, orphaned }))
    }

    fn plan(&self, view: &ClaimView, _: Timestamp) -> Plan {
        release::plan(view)
    }
}
