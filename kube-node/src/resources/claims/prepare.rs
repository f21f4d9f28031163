//! Prepares and unprepares the ResourceClaims of pods.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use jiff::SignedDuration;
use k8s_openapi::api::{
    core::v1::{Container, Pod, ResourceStatus},
    resource::v1::ResourceClaim,
};
use kube::{Api, Client};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, watch};

use super::{
    cache::{ClaimInfoCache, ClaimInfoMap, ClaimKey},
    checkpoint::{ClaimInfo, EmptySetValue},
    driver::DevicesByClaim,
    drivers::DraDriverRegistry,
    health,
    reference::{self, ClaimReference, DriverDevice, claim_references},
    slices,
};
use crate::{
    Error, Result,
    host::{locks::KeyedLocks, plugins::PluginHandler},
    pod::{
        spec::{pod_ref, spec_of},
        uid::PodUid,
    },
};

/// The maximum backoff after a failure, in seconds. The backoff starts at 2 s and doubles.
const MAX_BACKOFF_SECONDS: i64 = 60;

/// Manages the ResourceClaims of the node's pods, like upstream's DRA manager.
pub(crate) struct DraManager {
    client: Client,
    /// The prepared claims. `None` on a simulated node.
    cache: Option<ClaimInfoCache>,
    drivers: Arc<DraDriverRegistry>,
    /// Per-claim locks, held while drivers are called for a claim.
    claim_locks: KeyedLocks<ClaimKey>,
    /// The number of consecutive prepare failures, by pod UID.
    failures: Mutex<BTreeMap<PodUid, u32>>,
}

impl DraManager {
    /// Loads the checkpoint from the kubelet's `root` directory. Without a directory, no claim is ever
    /// prepared. Fails with `Invalid` if the checkpoint is corrupt.
    pub(crate) fn open(client: Client, root: Option<&Path>) -> Result<Self> {
        let cache = root.map(ClaimInfoCache::open).transpose()?;
        Ok(Self {
            client,
            cache,
            drivers: Arc::default(),
            claim_locks: KeyedLocks::default(),
            failures: Mutex::default(),
        })
    }

    /// Returns the plugin registration handler for DRA drivers.
    pub(crate) fn plugin_handler(&self) -> Arc<dyn PluginHandler> {
        Arc::<DraDriverRegistry>::clone(&self.drivers)
    }

    /// Deletes the ResourceSlices of drivers that are gone. Never returns.
    pub(crate) async fn run_slice_cleanup(&self, node: &str) {
        slices::run_cleanup(&self.client, node, &self.drivers).await;
    }

    /// Prepares a pod's ResourceClaims, skipping those that are already prepared.
    pub(crate) async fn prepare(&self, pod: &Pod) -> Result<()> {
        let Some(cache) = &self.cache else { return Ok(()) };
        let prepared = match claim_references(pod) {
            Ok(claims) if claims.is_empty() => return Ok(()),
            Ok(claims) => self.prepare_all(cache, pod, &claims).await,
            Err(error) => Err(error),
        };
        let uid = PodUid::of(pod);
        let mut failures = self.failures.lock();
        match &prepared {
            Ok(()) => {
                failures.remove(&uid);
            }
            Err(_) => *failures.entry(uid).or_default() += 1,
        }
        prepared
    }

    /// Returns a pod's backoff after a failed prepare, or `None` if it has not failed.
    pub(crate) fn backoff(&self, pod_uid: &str) -> Option<SignedDuration> {
        let failures = self.failures.lock().get(pod_uid).copied()?;
        Some(SignedDuration::from_secs(2_i64.saturating_pow(failures).min(MAX_BACKOFF_SECONDS)))
    }

    async fn prepare_all(&self, cache: &ClaimInfoCache, pod: &Pod, claims: &[ClaimReference]) -> Result<()> {
        let _guards = self.lock_claims(claims.iter().map(|claim| claim.key.clone())).await;
        // Validate all claims before checkpointing any, so that a pod that fails here can be deleted without
        // a driver that may never register.
        let mut desired = BTreeMap::new();
        for claim in claims {
            desired.insert(claim.key.clone(), self.fetch_and_validate(pod, claim).await?);
        }

        // The claims are checkpointed before a driver is called, so that they are unprepared even after a crash.
        let unprepared = add_pod_to_claims(cache, &pod_ref(pod).uid, desired).await?;
        let mut responses = BTreeMap::new();
        for (driver, claims) in group_by_driver(&unprepared) {
            let response = self.drivers.get(driver)?.prepare(&claims).await?;
            responses.insert(driver, response);
        }

        cache
            .update(|entries| {
                for claim in &unprepared {
                    if let Some(entry) = entries.get_mut(&claim.key()) {
                        mark_prepared(entry, &responses);
                    }
                }
                Ok(())
            })
            .await
    }

    /// Fetches a ResourceClaim, and checks that the pod may use it and that its drivers are registered.
    async fn fetch_and_validate(&self, pod: &Pod, claim: &ClaimReference) -> Result<ClaimInfo> {
        let ClaimKey { namespace, name } = &claim.key;
        let api: Api<ResourceClaim> = Api::namespaced(self.client.clone(), namespace);
        let object = api.get(name).await.map_err(|error| {
            let reason = match error {
                kube::Error::Api(status) => status.message,
                error => error.to_string(),
            };
            Error::Failed(format!("fetch ResourceClaim {name}: {reason}"))
        })?;

        let entry = reference::validate_claim(pod, claim, &object)?;
        for driver in entry.drivers.keys() {
            self.drivers.get(driver)?;
        }
        Ok(entry)
    }

    /// Locks these claims. The locks are taken in sorted order to avoid deadlocks.
    async fn lock_claims(&self, claims: impl Iterator<Item = ClaimKey>) -> Vec<OwnedMutexGuard<()>> {
        let mut locks = Vec::new();
        for key in claims.collect::<BTreeSet<ClaimKey>>() {
            locks.push(self.claim_locks.lock(&key).await);
        }
        locks
    }

    /// Unprepares a pod's claims unless another pod still uses them. All of the pod's containers must have exited.
    pub(crate) async fn unprepare(&self, pod_uid: &str) -> Result<()> {
        self.failures.lock().remove(pod_uid);
        let Some(cache) = &self.cache else { return Ok(()) };
        let used: Vec<ClaimKey> =
            cache.read(|entries| claims_of_pod(entries, pod_uid).map(ClaimInfo::key).collect());
        if used.is_empty() {
            return Ok(());
        }

        // The other users are counted under the locks, since another pod may start to use a claim until then.
        let _guards = self.lock_claims(used.into_iter()).await;
        let unshared: Vec<ClaimInfo> = cache.read(|entries| {
            claims_of_pod(entries, pod_uid).filter(|entry| entry.pods.len() == 1).cloned().collect()
        });
        for (driver, claims) in group_by_driver(&unshared) {
            self.drivers.get(driver)?.unprepare(&claims).await?;
        }

        remove_pod_from_claims(cache, pod_uid).await
    }

    /// Unprepares, in the background, the claims of pods that no longer exist.
    pub(crate) fn retain(self: &Arc<Self>, exists: impl Fn(&str) -> bool) {
        self.failures.lock().retain(|uid, _| exists(uid.as_str()));
        let Some(cache) = &self.cache else { return };

        let pod_uids: BTreeSet<String> =
            cache.read(|entries| entries.values().flat_map(|entry| entry.pods.keys().cloned()).collect());
        for uid in pod_uids {
            if exists(&uid) {
                continue;
            }
            let this = Arc::clone(self);
            tokio::spawn(async move {
                if let Err(error) = this.unprepare(&uid).await {
                    tracing::warn!(
                        pod = uid,
                        %error,
                        "failed to unprepare the ResourceClaims of a deleted pod; they stay prepared"
                    );
                }
            });
        }
    }

    /// Calls `view` with the namespace, name and devices of each prepared ResourceClaim that a container
    /// uses, and collects the results.
    pub(crate) fn map_container_claims<T>(
        &self,
        pod: &Pod,
        container: &Container,
        view: impl Fn(&str, &str, Vec<DriverDevice<'_>>) -> T,
    ) -> Vec<T> {
        let Some(cache) = &self.cache else { return Vec::new() };
        cache.read(|entries| {
            let claims = reference::container_claims(pod, container, entries).unwrap_or_default();
            claims.into_iter().map(|(entry, devices)| view(&entry.namespace, &entry.name, devices)).collect()
        })
    }

    /// Subscribes to changes of device health.
    pub(crate) fn health_changes(&self) -> watch::Receiver<()> {
        self.drivers.health_changed.subscribe()
    }

    /// Adds the health of the devices in a pod's prepared claims to `containers`, which is by container name.
    pub(crate) fn add_health(&self, pod: &Pod, containers: &mut Vec<(String, Vec<ResourceStatus>)>) {
        let claims = claim_references(pod).unwrap_or_default();
        for container in &spec_of(pod).containers {
            for used in reference::used_claims(container) {
                let claim = claims.iter().find(|claim| claim.claim.as_ref() == Some(&used.name));
                let Some(claim) = claim else { continue };
                let Some(status) = self.claim_health(claim, used.request.as_deref()) else { continue };

                match containers.iter_mut().find(|(name, _)| *name == container.name) {
                    Some((_, statuses)) => statuses.push(status),
                    None => containers.push((container.name.clone(), vec![status])),
                }
            }
        }
    }

    /// Returns the health of the devices of a claim, or of one of its requests, if there are any.
    fn claim_health(&self, claim: &ClaimReference, request: Option<&str>) -> Option<ResourceStatus> {
        let claim_name = claim.claim.as_ref()?;
        let entry = self.cache.as_ref()?.read(|entries| entries.get(&claim.key).cloned())?;

        // A claim can hold several shares of one device, which must be listed once.
        let mut health_by_id = BTreeMap::new();
        for (driver_name, device) in reference::devices_of_request(&entry, request) {
            // The devices of a driver that is not registered have an unknown health.
            let driver = self.drivers.get(driver_name).ok();
            let watcher = driver.as_ref().map(|driver| &driver.health);
            let health = health::resource_health(watcher, driver_name, device);
            health_by_id.insert(health.resource_id.clone(), health);
        }
        if health_by_id.is_empty() {
            return None;
        }

        let name = match request {
            Some(request) if !request.is_empty() => format!("claim:{claim_name}/{request}"),
            _ => format!("claim:{claim_name}"),
        };
        Some(ResourceStatus { name, resources: Some(health_by_id.into_values().collect()) })
    }

    /// Returns a container's CDI device names. Fails with `NotFound` if one of its claims was never prepared.
    pub(crate) fn cdi_devices(&self, pod: &Pod, container: &Container) -> Result<Vec<String>> {
        let Some(cache) = &self.cache else { return Ok(Vec::new()) };
        cache.read(|entries| {
            let claims = reference::container_claims(pod, container, entries)?;
            let devices = claims.into_iter().flat_map(|(_, devices)| devices);
            Ok(devices.flat_map(|(_, device)| device.cdi_devices.iter().cloned()).collect())
        })
    }
}

/// Records that a pod uses these claims, and returns those that are not prepared yet.
async fn add_pod_to_claims(
    cache: &ClaimInfoCache,
    pod_uid: &str,
    desired: BTreeMap<ClaimKey, ClaimInfo>,
) -> Result<Vec<ClaimInfo>> {
    cache.update(|entries| {
        let mut unprepared = Vec::new();
        for (key, entry) in desired {
            let uid = entry.uid.clone();
            let cached = entries.entry(key).or_insert(entry);
            if cached.uid != uid {
                return Err(Error::Conflict(format!(
                    "old ResourceClaim with same name {} and different UID {} still exists (previous pod force-deleted?!)",
                    cached.name, cached.uid
                )));
            }
            cached.pods.insert(pod_uid.to_owned(), EmptySetValue {});
            if !cached.is_prepared {
                unprepared.push(cached.clone());
            }
        }
        Ok(unprepared)
    })
    .await
}

/// Records that a pod no longer uses its claims, and forgets those that it was the last to use.
async fn remove_pod_from_claims(cache: &ClaimInfoCache, pod_uid: &str) -> Result<()> {
    cache
        .update(|entries| {
            entries.retain(|_, entry| {
                let was_user = entry.pods.remove(pod_uid).is_some();
                !was_user || !entry.pods.is_empty()
            });
            Ok(())
        })
        .await
}

fn claims_of_pod<'a>(entries: &'a ClaimInfoMap, pod_uid: &str) -> impl Iterator<Item = &'a ClaimInfo> {
    entries.values().filter(move |entry| entry.pods.contains_key(pod_uid))
}

/// Stores the devices that each of a claim's drivers has prepared. `responses` is by driver name.
fn mark_prepared(entry: &mut ClaimInfo, responses: &BTreeMap<&str, DevicesByClaim>) {
    for (name, driver) in &mut entry.drivers {
        let devices = responses.get(name.as_str()).and_then(|response| response.get(&entry.uid));
        driver.devices = devices.cloned().unwrap_or_default();
    }
    entry.is_prepared = true;
}

/// Groups claims by the drivers that must prepare or unprepare them.
fn group_by_driver(claims: &[ClaimInfo]) -> BTreeMap<&str, Vec<ClaimInfo>> {
    let mut drivers = BTreeMap::<&str, Vec<ClaimInfo>>::new();
    for claim in claims {
        for driver in claim.drivers.keys() {
            drivers.entry(driver).or_default().push(claim.clone());
        }
    }
    drivers
}
