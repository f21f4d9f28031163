//! Binds PersistentVolumeClaims (PVCs) to PersistentVolumes (PVs), requests dynamic provisioning, and reclaims released
//! PVs.
//!
//! Three controllers share the work, for PVCs, for PVs and for the reclaim policy `Recycle`; one name enables all. They
//! neither provision nor delete volumes: that is up to the StorageClass's provisioner, whether this workspace's node
//! side or an external one. Unlike upstream, a PV that is pre-bound to a PVC wins over any other match. Bindings made
//! manually, not by a controller, are kept.

mod bind;
mod claim;
mod find;
mod recycle;
#[cfg(test)]
mod tests;
mod volume;

pub(crate) use recycle::RECYCLER_IMAGE;
pub use recycle::{RecycleView, Recycler, RecyclerTemplates};

use crate::Result;
use crate::pods::{self, Pod};
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, Wiring};
use crate::storage::{self, BIND_COMPLETED, BY_CLAIM, annotation, claim_of, claimed_class};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::Api;
use std::sync::Arc;

/// The index of volumes by what they are for, and of claims by what they wait for.
const BY_PURPOSE: &str = "purpose";

/// Binds PVCs to PVs.
#[derive(Debug)]
pub struct ClaimBinder {
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    classes: Informer<StorageClass>,
    pods: Informer<Pod>,
}

/// A PVC and the objects relevant to binding it.
#[derive(Debug)]
pub struct ClaimView {
    claim: Arc<PersistentVolumeClaim>,
    class: Option<Arc<StorageClass>>,
    /// The class that a claim gets that says nothing about classes.
    default: Option<String>,
    /// The volume that it names, or those that might suit.
    volumes: Vec<Arc<PersistentVolume>>,
    /// Names of the pods that use it and have no node yet.
    waiting: Vec<String>,
}

/// Syncs each PV's phase with its PVC.
#[derive(Debug)]
pub struct VolumeBinder {
    informers: Arc<Informers>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
}

/// A PV and its claim.
#[derive(Debug)]
pub struct VolumeView {
    volume: Arc<PersistentVolume>,
    claim: Claimant,
}

/// Whose a volume is.
#[derive(Clone, Debug)]
enum Claimant {
    /// Nobody's yet.
    None,
    /// Somebody's who is gone.
    Gone,
    Here(Arc<PersistentVolumeClaim>),
}

fn of_class(class: &str) -> String {
    format!("of class {class}")
}

/// Index words of a volume: its claim, or the class of a free one.
fn volume_words(volume: &PersistentVolume) -> Vec<String> {
    let claim = claim_of(volume).map(|claim| storage::key_of(claim).to_string());
    vec![claim.unwrap_or_else(|| of_class(storage::class_of(volume)))]
}

/// Index words of a claim: the volume it names, or the class of one that has none.
fn awaited_words(claim: &PersistentVolumeClaim) -> Vec<String> {
    let named = claim.spec.as_ref().and_then(|spec| spec.volume_name.clone());
    let named = named.filter(|name| !name.is_empty());
    vec![named.unwrap_or_else(|| of_class(claimed_class(claim).unwrap_or_default()))]
}

/// Whether a claim is bound for good. One that only its status calls so was bound by hand, and may be in use.
fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
    annotation(&claim.metadata, BIND_COMPLETED).is_some() || phase == Some("Bound")
}

impl ClaimBinder {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        let (claims, volumes, pods) = (informers.get(), informers.get(), informers.get());
        claims.index(BY_PURPOSE, awaited_words);
        volumes.index(BY_PURPOSE, volume_words);
        pods.index(BY_CLAIM, storage::claim_words);
        Self { claims, volumes, classes: informers.get(), pods }
    }

    fn volumes_for(&self, claim: &PersistentVolumeClaim, key: &Key) -> Vec<Arc<PersistentVolume>> {
        let named = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
        if is_bound(claim) || !named.is_empty() {
            return self.volumes.get(&Key::cluster(named)).into_iter().collect();
        }
        let class = of_class(claimed_class(claim).unwrap_or_default());
        let reserved = self.volumes.by_index(BY_PURPOSE, &key.to_string()).into_iter();
        // A volume that was bound by hand need not say so itself.
        let is_free = |volume: &Arc<PersistentVolume>| {
            let name = volume.metadata.name.as_deref().unwrap_or_default();
            !self.claims.by_index(BY_PURPOSE, name).iter().any(|claim| is_bound(claim))
        };
        reserved.chain(self.volumes.by_index(BY_PURPOSE, &class).into_iter().filter(is_free)).collect()
    }
}

/// The claims that a changed volume may matter to: its own, those that name it, and when it is free those that wait for one.
fn claims_for(claims: &Informer<PersistentVolumeClaim>, change: &Change<PersistentVolume>) -> Vec<Key> {
    let mut keys = Vec::new();
    for volume in change.versions() {
        let mut words = vec![volume.metadata.name.clone().unwrap_or_default()];
        match claim_of(volume) {
            Some(claim) => keys.push(storage::key_of(claim)),
            None => words.push(of_class(storage::class_of(volume))),
        }
        let waiting = words.iter().flat_map(|word| claims.by_index(BY_PURPOSE, word));
        keys.extend(waiting.map(|claim| Key::of(claim.as_ref())));
    }
    keys
}

impl Reconcile for ClaimBinder {
    type View = ClaimView;

    fn name(&self) -> &'static str {
        "persistentvolume-controller"
    }

    /// One, or else two claims could be given the same volume.
    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PersistentVolumeClaim>();
        let claims = self.claims.clone();
        wiring.watch::<PersistentVolume>(move |change| claims_for(&claims, change));
        let claims = self.claims.clone();
        // Also those without a class, which may get this one.
        wiring.watch::<StorageClass>(move |change| {
            let name = change.latest().and_then(|class| class.metadata.name.clone()).unwrap_or_default();
            let waiting = [name.as_str(), ""].map(|name| claims.by_index(BY_PURPOSE, &of_class(name)));
            waiting.iter().flatten().map(|claim| Key::of(claim.as_ref())).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<ClaimView>> {
        let Some(claim) = self.claims.get(key) else { return Ok(None) };
        let class = claimed_class(&claim).filter(|class| !class.is_empty());
        let class = class.and_then(|class| self.classes.get(&Key::cluster(class)));
        let classes = self.classes.list();
        let default = storage::default_class(classes.iter().map(AsRef::as_ref));
        let default = default.and_then(|class| class.metadata.name.clone());
        let volumes = self.volumes_for(&claim, key);
        let users = self.pods.by_index(BY_CLAIM, &key.to_string()).into_iter();
        let waiting = users.filter(|pod| pods::node(pod).is_empty());
        let waiting = waiting.filter_map(|pod| pod.metadata.name.clone()).collect();
        Ok(Some(ClaimView { claim, class, default, volumes, waiting }))
    }

    fn plan(&self, view: &ClaimView, _: Timestamp) -> Plan {
        claim::plan(view)
    }
}

impl VolumeBinder {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        Self { informers: informers.clone(), claims: informers.get(), volumes: informers.get() }
    }

    /// Whose a volume is. The cache may be behind, so the API has the last word that a claim is gone.
    async fn claimant(&self, volume: &PersistentVolume) -> Result<Claimant> {
        let Some(reference) = claim_of(volume) else { return Ok(Claimant::None) };
        let Some(uid) = reference.uid.as_ref().filter(|uid| !uid.is_empty()) else {
            return Ok(Claimant::None);
        };
        let (key, same) = (storage::key_of(reference), |claim: &PersistentVolumeClaim| {
            claim.metadata.uid.as_ref() == Some(uid)
        });
        if let Some(claim) = self.claims.get(&key).filter(|claim| same(claim)) {
            return Ok(Claimant::Here(claim));
        }
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.informers.client(), &key.namespace);
        let found = claims.get_opt(&key.name).await?.filter(same);
        Ok(found.map_or(Claimant::Gone, |claim| Claimant::Here(Arc::new(claim))))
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
            let claim = change.latest().map(|claim| Key::of(claim.as_ref()).to_string());
            let reserved = claim.iter().flat_map(|claim| volumes.by_index(BY_PURPOSE, claim));
            reserved.map(|volume| Key::of(volume.as_ref())).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<VolumeView>> {
        let Some(volume) = self.volumes.get(key) else { return Ok(None) };
        let claim = self.claimant(&volume).await?;
        Ok(Some(VolumeView { volume, claim }))
    }

    fn plan(&self, view: &VolumeView, _: Timestamp) -> Plan {
        volume::plan(view)
    }
}
