//! Cleans up orphaned pods: removes what this kubelet left behind for deleted pods, and nothing else.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use tokio::time::Instant;

use super::PodDispatcher;
use crate::{
    PodFilesMode, Result,
    agent::logs,
    container::ownership::PodDirInventory,
    pod::{
        mirror::{SOURCE_ANNOTATION, static_uid},
        names,
        uid::{PodUid, PodUidSet},
    },
    seam::{ContainerFilter, ContainerStatus, PodRef, SandboxFilter, SandboxState, SandboxStatus},
    worker::ApiPodState,
};

/// The grace period for an orphaned pod, whose spec is unknown.
const ORPHAN_GRACE_SECONDS: i64 = 1;

/// The evidence from which the first orphan cleanup decides which pods of an earlier kubelet version, which kept
/// no ownership records, belong to this kubelet.
pub(super) struct PendingAdoption {
    /// The pods that were on the node at startup without an ownership record.
    unclaimed: PodUidSet,
    /// The static pods whose mirror pods show that they belong to this node.
    mirrored: PodUidSet,
}

impl PendingAdoption {
    pub(super) fn new(unclaimed: PodUidSet) -> Self {
        Self { unclaimed, mirrored: PodUidSet::new() }
    }

    pub(super) fn record_mirror(&mut self, mirror: &Pod) {
        if let Some(uid) = static_uid(mirror) {
            self.mirrored.insert(PodUid::from(uid));
        }
    }

    /// Returns the unclaimed pods that belong to this kubelet.
    fn adopted(&self, inventory: &PodDirInventory, runtime_pods: &BTreeMap<PodUid, PodRef>) -> PodUidSet {
        // A pod in this kubelet's runtime with a directory but no record shows that an earlier version ran here.
        let earlier_version_ran =
            runtime_pods.keys().any(|uid| self.unclaimed.contains(uid) && inventory.pods.contains(uid));
        if earlier_version_ran {
            self.unclaimed.clone()
        } else {
            self.unclaimed.intersection(&self.mirrored).cloned().collect()
        }
    }
}

impl PodDispatcher {
    /// Finds this kubelet's sandboxes, containers and directories that belong to no pod, and spawns workers
    /// to remove them.
    pub(in crate::agent) async fn clean_up_orphans(&mut self) -> Result<()> {
        let started_at = Instant::now();
        let mut inventory = self.inventory().await?;
        let mut present = self.runtime_pods(&inventory).await?;
        self.record_ownership(&mut inventory, &present).await;

        // Of a pod that has only its directory left, nothing but the UID is known.
        for uid in inventory.pods.intersection(&inventory.owned) {
            present
                .entry(uid.clone())
                .or_insert_with(|| PodRef { uid: uid.to_string(), ..PodRef::default() });
        }
        self.remove_leftovers(&inventory, &present, started_at).await;

        for (uid, pod) in present {
            if self.is_orphan(uid.as_str()) {
                tracing::debug!(uid = uid.as_str(), "cleaning up an orphaned pod");
                let deleted = ApiPodState::Deleted(self.context.clock.now());
                self.spawn(uid, &Arc::new(orphan_pod(pod)), deleted);
            }
        }

        // The leftovers may have included devices that a pod waits for.
        self.retry_waiting_pods();
        Ok(())
    }

    /// Lists the pods in the kubelet's directories.
    pub(super) async fn inventory(&self) -> Result<PodDirInventory> {
        let mut inventory = self.context.ownership.inventory().await?;
        if let Some(adoption) = &self.adoption {
            inventory.unclaimed.clone_from(&adoption.unclaimed);
        }
        Ok(inventory)
    }

    /// Returns this kubelet's pods that have a sandbox or container in the runtime.
    pub(super) async fn runtime_pods(&self, inventory: &PodDirInventory) -> Result<BTreeMap<PodUid, PodRef>> {
        let runtime = &self.context.runtime;
        let config = &self.context.config;
        // A shared runtime also lists the pods of other kubelets.
        let is_shared = config.files == PodFilesMode::Write && runtime.capabilities("").await?.shared;
        let root = config.root_dir.to_string_lossy();

        let mut pods = BTreeMap::new();
        for sandbox in runtime.sandboxes(&SandboxFilter::default()).await? {
            if !is_shared || is_own_sandbox(&sandbox, &root, inventory) {
                pods.insert(PodUid::from(sandbox.pod.uid.as_str()), sandbox.pod);
            }
        }
        for container in runtime.containers(&ContainerFilter::default()).await? {
            let pod = pod_of(&container);
            if !is_shared || inventory.owned.contains(pod.uid.as_str()) {
                pods.entry(PodUid::from(pod.uid.as_str())).or_insert(pod);
            }
        }
        Ok(pods)
    }

    /// Returns whether a pod that is present on the node has to be removed. A container without a pod's labels
    /// gives an empty UID.
    fn is_orphan(&self, uid: &str) -> bool {
        !uid.is_empty()
            && !self.pods.has_worker(uid)
            && !self.pods.is_waiting(uid)
            && !self.pods.is_unreadable(uid)
            && !self.pods.is_retained(uid)
    }

    /// Writes the missing files that record which pods belong to this kubelet. The first orphan cleanup also
    /// adopts the pods that an earlier kubelet version left behind.
    async fn record_ownership(
        &mut self,
        inventory: &mut PodDirInventory,
        runtime_pods: &BTreeMap<PodUid, PodRef>,
    ) {
        let unrecorded = self.unrecorded_pods(inventory, runtime_pods);
        inventory.owned.extend(unrecorded.iter().cloned());

        let records = &self.context.ownership;
        let mut result = records.claim(unrecorded).await;
        if result.is_ok() && self.adoption.is_some() {
            result = records.mark_adoption_done().await;
        }
        match result {
            Ok(()) => self.adoption = None,
            // The disk may be full, and removing pods frees space.
            Err(error) => tracing::warn!(%error, "failed to record the node's pods, continuing the cleanup"),
        }
    }

    /// Returns this kubelet's pods that have no ownership record.
    fn unrecorded_pods(
        &self,
        inventory: &PodDirInventory,
        runtime_pods: &BTreeMap<PodUid, PodRef>,
    ) -> PodUidSet {
        let unreadable = self.pods.unreadable();
        let adopted =
            self.adoption.as_ref().map_or_default(|adoption| adoption.adopted(inventory, runtime_pods));
        let with_worker = self.pods.workers().map(|(uid, _)| uid);

        let own = with_worker.chain(&unreadable).chain(runtime_pods.keys()).chain(&adopted);
        own.filter(|uid| !inventory.owned.contains(*uid)).cloned().collect()
    }

    /// Removes the logs, device allocations and ownership records of pods that have nothing else left.
    async fn remove_leftovers(
        &self,
        inventory: &PodDirInventory,
        present: &BTreeMap<PodUid, PodRef>,
        started_at: Instant,
    ) {
        let is_known = |uid: &str| {
            self.pods.has_worker(uid) || present.contains_key(uid) || self.pods.is_unreadable(uid)
        };
        let exists = |uid: &str| is_known(uid) || inventory.pods.contains(uid);

        self.context.metrics.record_relist(started_at, exists);
        self.context.devices.retain(exists);
        self.context.container_manager.resource_manager.retain(exists);
        self.context.claims.retain(exists);
        logs::remove_orphans(inventory.logs_of_gone_pods(is_known));

        // Keep the file that marks a pod as this kubelet's until a later cleanup has seen that the pod's logs
        // are gone.
        let mut gone: PodUidSet =
            inventory.owned.iter().filter(|uid| inventory.is_gone(uid, is_known)).cloned().collect();
        for (uid, _) in &inventory.logs {
            gone.remove(uid);
        }
        if let Err(error) = self.context.ownership.release(gone).await {
            tracing::debug!(%error, "failed to delete the records of removed pods");
        }
    }
}

/// Builds a placeholder for an orphaned pod, of which only the namespace, name and UID are known.
pub(super) fn orphan_pod(identity: PodRef) -> Pod {
    let mut pod = Pod::default();
    pod.metadata.namespace = Some(identity.namespace);
    pod.metadata.name = Some(identity.name);
    pod.metadata.uid = Some(identity.uid);
    // The pod is already deleted, so it must not be rejected by admission or have its status reported.
    pod.metadata.deletion_grace_period_seconds = Some(ORPHAN_GRACE_SECONDS);
    pod.status = Some(PodStatus::default());
    pod
}

/// Returns the pod that a container's labels name.
fn pod_of(container: &ContainerStatus) -> PodRef {
    let label = |key: &str| container.labels.get(key).cloned().unwrap_or_default();
    PodRef {
        namespace: label(names::POD_NAMESPACE),
        name: label(names::POD_NAME),
        uid: label(names::POD_UID),
    }
}

/// Returns whether this kubelet, with the root directory `root`, created a sandbox in a shared runtime.
fn is_own_sandbox(sandbox: &SandboxStatus, root: &str, inventory: &PodDirInventory) -> bool {
    let uid = sandbox.pod.uid.as_str();
    if inventory.owned.contains(uid) {
        return true;
    }
    if let Some(owner_root) = sandbox.annotations.get(names::KUBELET_ROOT_DIR) {
        return owner_root == root;
    }

    // An earlier version of this kubelet kept only the logs of a terminated pod, so recognize that pod by its
    // stopped sandbox. The upstream kubelet's sandboxes differ in that they always have the config source
    // annotation.
    let is_terminated =
        sandbox.state == SandboxState::NotReady && !sandbox.annotations.contains_key(SOURCE_ANNOTATION);
    inventory.unclaimed.contains(uid) && (is_terminated || inventory.pods.contains(uid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sandbox_ownership_is_detected_in_shared_runtime() {
        let uids = |uids: &[&str]| uids.iter().map(|uid| PodUid::from(*uid)).collect();
        let survey = PodDirInventory {
            owned: uids(&["noted"]),
            pods: uids(&["old"]),
            unclaimed: uids(&["old", "logs"]),
            logs: Vec::new(),
        };
        let ready = SandboxState::Ready;
        let over = SandboxState::NotReady;
        for (uid, annotation, state, expected) in [
            ("noted", None, ready, true),
            ("wiped", Some((names::KUBELET_ROOT_DIR, "/own")), ready, true),
            ("other", Some((names::KUBELET_ROOT_DIR, "/other")), ready, false),
            ("other", None, ready, false),
            ("old", None, ready, true),
            ("logs", None, over, true),
            ("logs", None, ready, false),
            ("logs", Some((SOURCE_ANNOTATION, "api")), over, false),
        ] {
            let annotations =
                annotation.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            let pod = PodRef { uid: uid.to_owned(), ..PodRef::default() };
            let sandbox = SandboxStatus { pod, annotations, state, ..SandboxStatus::default() };
            assert_eq!(is_own_sandbox(&sandbox, "/own", &survey), expected, "{uid} {annotation:?} {state:?}");
        }
    }
}
