//! Warns about pods that cannot share a CSI volume on one node once it is mounted with an SELinux label.
//!
//! The work queue is keyed by volume, with the driver as the namespace and the volume handle as the name,
//! because several PVs can refer to one volume.

mod conflicts;

use crate::error::Result;
use crate::metrics::MetricSample;
use crate::objects::storage::{claim_of, key_of};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use conflicts::{Finding, VolumeUser};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::CSIDriver;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const BY_CLAIM: &str = "claims of running pods";
const BY_HANDLE: &str = "CSI volume handle";

/// The controller `selinux-warning-controller`, which is off by default.
#[derive(Debug)]
pub(crate) struct SeLinuxWarningController {
    pods: Informer<Pod>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    drivers: Informer<CSIDriver>,
    /// The current findings of each volume that has any. Only new findings produce events.
    findings: Mutex<BTreeMap<Key, BTreeSet<Finding>>>,
}

impl SeLinuxWarningController {
    /// Creates the controller from informers that keep whole pods.
    pub(crate) fn new(informers: &Informers) -> Self {
        let pods = informers.get::<Pod>();
        let volumes = informers.get::<PersistentVolume>();
        pods.index(BY_CLAIM, |pod| claims_of(pod).iter().map(|(_, claim)| claim.to_string()).collect());
        volumes.index(BY_HANDLE, |volume| volume_key(volume).iter().map(Key::to_string).collect());
        Self { pods, volumes, claims: informers.get(), drivers: informers.get(), findings: Mutex::default() }
    }

    fn users(&self, key: &Key) -> Vec<VolumeUser> {
        let driver = self.drivers.get(&Key::cluster(&key.namespace));
        let is_supported = driver.is_some_and(|driver| driver.spec.se_linux_mount == Some(true));
        let volumes = self.volumes.by_index(BY_HANDLE, &key.to_string());
        let mut users = Vec::new();
        for claim in volumes.iter().filter_map(|volume| claim_of(volume).map(key_of)) {
            // A released PV still names its former claim, whose name may be in use again.
            if volume_of_claim(&self.claims, &self.volumes, &claim).as_ref() != Some(key) {
                continue;
            }
            for pod in self.pods.by_index(BY_CLAIM, &claim.to_string()) {
                for (name, used) in claims_of(&pod) {
                    if used == claim
                        && let Some(user) = VolumeUser::new(&pod, name, is_supported)
                    {
                        users.push(user);
                    }
                }
            }
        }
        users
    }
}

/// Returns the name and the PVC of each persistent volume of a pod that has not finished.
fn claims_of(pod: &Pod) -> Vec<(&str, Key)> {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    if matches!(phase, Some("Succeeded" | "Failed")) {
        return Vec::new();
    }

    let key = Key::of(pod);
    let mut claims = Vec::new();
    for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
        let claim_name = match &volume.persistent_volume_claim {
            Some(claim) => claim.claim_name.clone(),
            None if volume.ephemeral.is_some() => format!("{}-{}", key.name, volume.name),
            None => continue,
        };
        claims.push((volume.name.as_str(), Key::new(&key.namespace, claim_name)));
    }
    claims
}

fn volume_key(volume: &PersistentVolume) -> Option<Key> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    Some(Key::new(&source.driver, &source.volume_handle))
}

fn volume_of_claim(
    claims: &Informer<PersistentVolumeClaim>,
    volumes: &Informer<PersistentVolume>,
    claim: &Key,
) -> Option<Key> {
    bound_volume(volumes, claims.get(claim)?.as_ref())
}

fn bound_volume(volumes: &Informer<PersistentVolume>, claim: &PersistentVolumeClaim) -> Option<Key> {
    volume_key(volumes.get(&Key::cluster(claim.spec.as_ref()?.volume_name.as_ref()?))?.as_ref())
}

impl Reconcile for SeLinuxWarningController {
    /// The findings that are new, each with the pod to warn.
    type View = Vec<(Arc<Pod>, Finding)>;

    fn name(&self) -> &'static str {
        "selinux_warning"
    }

    fn wire(&self, wiring: &Wiring) {
        let claims = self.claims.clone();
        let volumes = self.volumes.clone();
        wiring.watch::<Pod>(move |change| {
            let used = change.versions().flat_map(|pod| claims_of(pod));
            used.filter_map(|(_, claim)| volume_of_claim(&claims, &volumes, &claim)).collect()
        });
        let volumes = self.volumes.clone();
        wiring.watch::<PersistentVolumeClaim>(move |change| {
            change.versions().filter_map(|claim| bound_volume(&volumes, claim)).collect()
        });
        wiring.watch::<PersistentVolume>(|change| {
            change.versions().filter_map(|volume| volume_key(volume)).collect()
        });
        let volumes = self.volumes.clone();
        wiring.watch::<CSIDriver>(move |change| {
            let driver = change.latest().and_then(|driver| driver.metadata.name.as_ref());
            let keys = volumes.list().into_iter().filter_map(|volume| volume_key(&volume));
            keys.filter(|key| Some(&key.namespace) == driver).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        let found = conflicts::find(&self.users(key));
        let mut findings = self.findings.lock();
        let known = findings.remove(key).unwrap_or_default();
        let new = found
            .difference(&known)
            .filter_map(|finding| Some((self.pods.get(finding.pod())?, finding.clone())));
        let new = new.collect();
        if !found.is_empty() {
            findings.insert(key.clone(), found);
        }
        Ok(Some(new))
    }

    fn plan(&self, view: &Self::View, _: Timestamp) -> Plan {
        Plan::of(view.iter().map(|(pod, finding)| finding.event(pod).into()).collect())
    }

    fn measure(&self) -> Vec<MetricSample> {
        let findings = self.findings.lock();
        // Two pods can have the same conflict on several volumes.
        let distinct: BTreeSet<&Finding> = findings.values().flatten().collect();
        distinct.into_iter().filter_map(Finding::sample).collect()
    }
}
