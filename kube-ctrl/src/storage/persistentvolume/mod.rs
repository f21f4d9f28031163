//! Binds PersistentVolumeClaims (PVCs) to PersistentVolumes (PVs), requests dynamic provisioning, and reclaims released
//! PVs.
//!
//! Three controllers share the work, for PVCs, for PVs and for the reclaim policy `Recycle`; one
//! `--controllers` name enables all three. They neither provision nor delete volumes: that is up to the
//! StorageClass's provisioner, whether built in or external. Unlike upstream, a PV that is pre-bound to a PVC
//! wins over any other match. Bindings made manually, not by a controller, are kept.

mod bind;
mod claim;
mod find;
mod recycle;
#[cfg(test)]
mod tests;
mod volume;

pub(crate) use recycle::Recycler;

use crate::error::Result;
use crate::objects::metadata::annotation;
use crate::objects::pods::{self, Pod};
use crate::objects::storage::{self, BIND_COMPLETED, BY_CLAIM, claim_of, requested_class};
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::Api;
use std::sync::Arc;
use std::time::Duration;

/// The name of the index of PVs by `claimRef` and of PVCs by `volumeName`. PVCs without that field are
/// indexed by StorageClass.
const BY_BINDING: &str = "binding";
/// The name of the index of available PVs by their StorageClass, size and modes.
const BY_OFFER: &str = "offer";
/// The longest delay before pending PVCs are matched against a new PV, in milliseconds. It is upstream's sync period.
const MAX_MATCH_DELAY_MILLIS: usize = 15_000;
/// The time that a new pod has for being scheduled before its PVCs report that they wait for it.
const SCHEDULING_DELAY: Duration = Duration::from_secs(1);

/// Binds PVCs to PVs.
#[derive(Debug)]
pub(crate) struct ClaimBinder {
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    classes: Informer<StorageClass>,
    pods: Informer<Pod>,
}

/// A PVC and the objects relevant to binding it.
#[derive(Debug)]
pub(crate) struct ClaimView {
    claim: Arc<PersistentVolumeClaim>,
    class: Option<Arc<StorageClass>>,
    /// The name of the default StorageClass, for a PVC that sets none.
    default_class: Option<String>,
    /// The PV that the PVC names, or else the candidate PVs.
    volumes: Vec<Arc<PersistentVolume>>,
    /// The names of the unscheduled pods that use the PVC.
    unscheduled_pods: Vec<String>,
}

/// Syncs each PV's phase with its PVC.
#[derive(Debug)]
pub(crate) struct VolumeBinder {
    informers: Arc<Informers>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
}

/// A PV and the state of the PVC that it references.
#[derive(Debug)]
pub(crate) struct VolumeView {
    volume: Arc<PersistentVolume>,
    claim: ClaimRefState,
}

/// The state of the PVC that a PV's `claimRef` points to.
#[derive(Clone, Debug)]
enum ClaimRefState {
    /// The PV has no `claimRef`, or a `claimRef` without a UID.
    Unbound,
    /// The referenced PVC has been deleted.
    Deleted,
    Exists(Arc<PersistentVolumeClaim>),
}

fn class_index_key(class: &str) -> String {
    format!("of class {class}")
}

fn volume_index_keys(volume: &PersistentVolume) -> Vec<String> {
    claim_of(volume).map(|claim| storage::key_of(claim).to_string()).into_iter().collect()
}

/// Returns a PVC's index key: its `volumeName`, or its StorageClass if it names no PV.
fn claim_index_keys(claim: &PersistentVolumeClaim) -> Vec<String> {
    let named = claim.spec.as_ref().and_then(|spec| spec.volume_name.clone());
    let named = named.filter(|name| !name.is_empty());
    vec![named.unwrap_or_else(|| class_index_key(requested_class(claim).unwrap_or_default()))]
}

/// Whether a PVC's binding is complete. A PVC in phase `Bound` without the `bind-completed` annotation was
/// bound manually, and may be in use.
fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
    annotation(&claim.metadata, BIND_COMPLETED).is_some() || phase == Some("Bound")
}

/// Whether a bound PVC names a PV, whatever the PV's `claimRef` says.
fn has_bound_claim(claims: &Informer<PersistentVolumeClaim>, volume: &PersistentVolume) -> bool {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    claims.by_index(BY_BINDING, name).iter().any(|claim| is_bound(claim))
}

/// Whether a PVC must leave a PV without a `claimRef` to one of the `others` that name it, whose data it holds.
fn must_yield(claim: &PersistentVolumeClaim, others: &[Arc<PersistentVolumeClaim>]) -> bool {
    let own = Precedence::of(claim);
    others.iter().any(|other| other.metadata.uid != claim.metadata.uid && Precedence::of(other) > own)
}

/// How strong a PVC's right to the PV that it names is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    Pending,
    Lost,
    Bound,
}

impl Precedence {
    fn of(claim: &PersistentVolumeClaim) -> Self {
        if !is_bound(claim) {
            return Self::Pending;
        }
        let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
        if phase == Some("Lost") { Self::Lost } else { Self::Bound }
    }
}

impl ClaimBinder {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let claims = informers.get();
        let volumes = informers.get();
        let pods = informers.get();
        claims.index(BY_BINDING, claim_index_keys);
        volumes.index(BY_BINDING, volume_index_keys);
        volumes.index(BY_OFFER, find::offer_index_keys);
        pods.index(BY_CLAIM, storage::claim_index_values);
        Self { claims, volumes, classes: informers.get(), pods }
    }

    fn candidate_volumes(&self, claim: &PersistentVolumeClaim, key: &Key) -> Vec<Arc<PersistentVolume>> {
        let named = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
        if is_bound(claim) || !named.is_empty() {
            let Some(volume) = self.volumes.get(&Key::cluster(named)) else { return Vec::new() };
            if claim_of(&volume).is_none() && must_yield(claim, &self.claims.by_index(BY_BINDING, named)) {
                return Vec::new();
            }
            return vec![volume];
        }

        let mut candidates = self.volumes.by_index(BY_BINDING, &key.to_string());
        candidates.extend(self.available_matches(claim));
        candidates
    }

    /// Returns available PVs that match a PVC, one for each combination of size and modes.
    fn available_matches(&self, claim: &PersistentVolumeClaim) -> Vec<Arc<PersistentVolume>> {
        let Some(is_selected) = find::volume_selector(claim) else { return Vec::new() };
        let mut found = self.volumes.first_per_index_key(BY_OFFER, |volume: &PersistentVolume| {
            // If one PV does not fit, no other with its index key does, so the search ends there too.
            if find::mismatch(volume, claim).is_some() {
                return true;
            }
            // A manually bound PV may lack a `claimRef`, so check that no bound PVC names it.
            is_selected(volume) && !has_bound_claim(&self.claims, volume)
        });
        found.retain(|volume| find::mismatch(volume, claim).is_none());
        found
    }

    fn default_class(&self) -> Option<String> {
        storage::default_class(self.classes.list().iter().map(AsRef::as_ref))?.metadata.name.clone()
    }
}

/// Returns the PVCs that a changed PV references, or that name it.
fn affected_claims(claims: &Informer<PersistentVolumeClaim>, change: &Change<PersistentVolume>) -> Vec<Key> {
    let name = change.latest().and_then(|volume| volume.metadata.name.as_deref()).unwrap_or_default();
    let referenced = change.versions().filter_map(|volume| claim_of(volume)).map(storage::key_of);
    referenced.chain(claim_keys(claims, name)).collect()
}

/// Returns the PVCs that name the same PV as a deleted PVC, and may have yielded to it.
fn competing_claims(
    claims: &Informer<PersistentVolumeClaim>,
    change: &Change<PersistentVolumeClaim>,
) -> Vec<Key> {
    let (Some(deleted), None) = (&change.old, &change.new) else { return Vec::new() };
    let Some(volume) = deleted.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()) else {
        return Vec::new();
    };
    claim_keys(claims, volume)
}

/// Returns the keys of the PVCs under one key of the binding index.
fn claim_keys(claims: &Informer<PersistentVolumeClaim>, index_key: &str) -> Vec<Key> {
    claims.by_index(BY_BINDING, index_key).iter().map(|claim| Key::of(claim.as_ref())).collect()
}

/// Returns the pending PVCs of an available PV's class, with a delay of 1 ms for each but the first. Only one of
/// them can get the PV, so while many are pending, the PVs that arrive during the delay share one pass.
fn waiting_claims(
    claims: &Informer<PersistentVolumeClaim>,
    change: &Change<PersistentVolume>,
) -> (Duration, Vec<Key>) {
    let keys = match &change.new {
        Some(volume) if find::is_available(volume) => {
            claim_keys(claims, &class_index_key(storage::class_of(volume)))
        }
        _ => Vec::new(),
    };
    let delay_millis = keys.len().saturating_sub(1).min(MAX_MATCH_DELAY_MILLIS);
    (Duration::from_millis(delay_millis as u64), keys)
}

impl Reconcile for ClaimBinder {
    type View = ClaimView;

    fn name(&self) -> &'static str {
        "persistentvolume-controller"
    }

    /// Uses a single worker, so that two PVCs are never bound to the same PV.
    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PersistentVolumeClaim>();
        wiring.watch_with_delay::<Pod>(|change| {
            let claims = match change.latest() {
                Some(pod) if pods::node_name(pod).is_empty() => {
                    storage::claims_of(pod).map(|claim| claim.key).collect()
                }
                _ => Vec::new(),
            };
            (SCHEDULING_DELAY, claims)
        });

        let claims = self.claims.clone();
        wiring.watch::<PersistentVolumeClaim>(move |change| competing_claims(&claims, change));
        let claims = self.claims.clone();
        wiring.watch::<PersistentVolume>(move |change| affected_claims(&claims, change));
        let claims = self.claims.clone();
        wiring.watch_with_delay::<PersistentVolume>(move |change| waiting_claims(&claims, change));

        let claims = self.claims.clone();
        wiring.watch::<StorageClass>(move |change| {
            let name = change.latest().and_then(|class| class.metadata.name.as_deref()).unwrap_or_default();
            let mut waiting = claim_keys(&claims, &class_index_key(name));
            // Also enqueue PVCs without a class, since this StorageClass may be the default.
            waiting.extend(claim_keys(&claims, &class_index_key("")));
            waiting
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<ClaimView>> {
        let Some(claim) = self.claims.get(key) else { return Ok(None) };
        let class = requested_class(&claim).filter(|class| !class.is_empty());
        let class = class.and_then(|class| self.classes.get(&Key::cluster(class)));
        let default_class = if requested_class(&claim).is_none() { self.default_class() } else { None };
        let volumes = self.candidate_volumes(&claim, key);

        let users = self.pods.by_index(BY_CLAIM, &key.to_string()).into_iter();
        let unscheduled_pods = users.filter(|pod| pods::node_name(pod).is_empty());
        let unscheduled_pods = unscheduled_pods.filter_map(|pod| pod.metadata.name.clone()).collect();
        Ok(Some(ClaimView { claim, class, default_class, volumes, unscheduled_pods }))
    }

    fn plan(&self, view: &ClaimView, _: Timestamp) -> Plan {
        claim::plan(view)
    }
}

impl VolumeBinder {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let claims = informers.get();
        claims.index(BY_BINDING, claim_index_keys);
        Self { informers: informers.clone(), claims, volumes: informers.get() }
    }

    /// Looks up the PVC that a PV references. A cache miss is confirmed with the API server, since the cache
    /// may be stale.
    async fn resolve_claim_ref(&self, volume: &PersistentVolume) -> Result<ClaimRefState> {
        let Some(reference) = claim_of(volume) else { return Ok(ClaimRefState::Unbound) };
        let Some(uid) = reference.uid.as_ref().filter(|uid| !uid.is_empty()) else {
            return Ok(ClaimRefState::Unbound);
        };
        let key = storage::key_of(reference);

        if let Some(claim) = self.claims.get(&key)
            && claim.metadata.uid.as_ref() == Some(uid)
        {
            return Ok(ClaimRefState::Exists(claim));
        }

        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.informers.client(), &key.namespace);
        match claims.get_opt(&key.name).await? {
            Some(claim) if claim.metadata.uid.as_ref() == Some(uid) => {
                Ok(ClaimRefState::Exists(Arc::new(claim)))
            }
            _ => Ok(ClaimRefState::Deleted),
        }
    }
}

impl Reconcile for VolumeBinder {
    type View = VolumeView;

    fn name(&self) -> &'static str {
        "persistentvolume-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PersistentVolume>();
        let volumes = self.volumes.clone();
        wiring.watch::<PersistentVolumeClaim>(move |change| {
            let Some(claim) = change.latest() else { return Vec::new() };
            let reserved = volumes.by_index(BY_BINDING, &Key::of(claim.as_ref()).to_string());
            let mut keys: Vec<Key> = reserved.iter().map(|volume| Key::of(volume.as_ref())).collect();
            if let Some(named) = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()) {
                keys.push(Key::cluster(named));
            }
            keys
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<VolumeView>> {
        let Some(volume) = self.volumes.get(key) else { return Ok(None) };

        // The PVC will restore the `claimRef`. If the PV were `Available` until then, it would lose its
        // protection from deletion.
        if claim_of(&volume).is_none() && has_bound_claim(&self.claims, &volume) {
            return Ok(None);
        }

        let claim = self.resolve_claim_ref(&volume).await?;
        Ok(Some(VolumeView { volume, claim }))
    }

    fn plan(&self, view: &VolumeView, _: Timestamp) -> Plan {
        volume::plan(view)
    }
}
