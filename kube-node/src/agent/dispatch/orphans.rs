//! Cleans up orphaned pods: removes what this kubelet left behind for deleted pods, and nothing else.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::Pod;
use tokio::time::Instant;

use super::PodDispatcher;
use crate::{
    PodFilesMode, Result,
    agent::{logs, manifest::DesiredStaticPods, mirrors::name_of},
    container::ownership::{PodDirInventory, PodUidSet},
    pod::{
        mirror::{FILE_SOURCE, SOURCE_ANNOTATION, is_static},
        names,
    },
    seam::{ContainerFilter, PodRef, SandboxFilter, SandboxState, SandboxStatus},
    worker::ApiPodState,
};

/// The grace period for a replaced static pod, whose original manifest is no longer available.
const REPLACED_STATIC_POD_GRACE_SECONDS: i64 = 10;

impl PodDispatcher {
    /// Finds this kubelet's sandboxes, containers and directories that belong to no pod, and spawns workers
    /// to remove them.
    pub(in crate::agent) async fn clean_up_orphans(&mut self) -> Result<()> {
        let started_at = Instant::now();
        let mut survey = self.context.ownership.inventory().await?;
        survey.unclaimed = self.unclaimed.clone().unwrap_or_default();
        let mut orphans = self.runtime_pods(&survey).await?;
        self.record_ownership(&mut survey, &orphans).await;
        for uid in survey.pods.intersection(&survey.owned) {
            orphans.entry(uid.clone()).or_insert_with(|| PodRef { uid: uid.clone(), ..PodRef::default() });
        }
        self.remove_leftovers(&survey, &orphans, started_at).await;
        for (uid, pod) in orphans {
            let is_kept =
                self.unreadable.contains(&uid) || self.retained.iter().any(|uids| uids.contains(&uid));
            if !uid.is_empty() && !self.workers.contains_key(&uid) && !is_kept {
                tracing::debug!(uid, "cleaning up an orphaned pod");
                let gone = ApiPodState::Deleted(self.context.clock.now());
                self.spawn(&uid, &Arc::new(orphan_pod(pod)), gone);
            }
        }
        self.retry_waiting_pods();
        Ok(())
    }

    /// Applies the manifests, also to the static pods that were running before the kubelet started.
    pub(in crate::agent) async fn update_static_pods(&mut self, desired: DesiredStaticPods) {
        if self.retained.as_ref().is_none_or(|uids| !uids.is_empty()) {
            match self.stop_replaced_static_pods(&desired).await {
                Ok(retained) => self.retained = Some(retained),
                Err(error) => tracing::warn!(%error, "failed to look for earlier versions of static pods"),
            }
        }
        if desired.is_complete {
            self.retained = Some(PodUidSet::new());
        }

        self.set_static_pods(desired.pods);
        self.mirrors.set_retained(self.retained.clone().unwrap_or_default());
    }

    /// Stops static pods whose manifests changed while the kubelet was down. Their replacements wait for
    /// that, because they may need the same ports and files. Orphan cleanup would come too late, since it
    /// needs the API server. Returns the pods that an unreadable manifest may define.
    async fn stop_replaced_static_pods(&mut self, desired: &DesiredStaticPods) -> Result<PodUidSet> {
        let mut retained = PodUidSet::new();
        if desired.pods.is_empty() && desired.is_complete {
            return Ok(retained);
        }
        let mut survey = self.context.ownership.inventory().await?;
        survey.unclaimed = self.unclaimed.clone().unwrap_or_default();
        let own = self.runtime_pods(&survey).await?;
        for sandbox in self.context.runtime.sandboxes(&SandboxFilter::default()).await? {
            let uid = sandbox.pod.uid.clone();
            let mut pod = orphan_pod(sandbox.pod);
            pod.metadata.annotations = sandbox
                .annotations
                .get_key_value(SOURCE_ANNOTATION)
                .map(|(key, value)| [(key.clone(), value.clone())].into());
            pod.metadata.deletion_grace_period_seconds = Some(REPLACED_STATIC_POD_GRACE_SECONDS);
            if !is_static(&pod) || !own.contains_key(&uid) || self.workers.contains_key(&uid) {
                continue;
            }

            let is_from_file =
                sandbox.annotations.get(SOURCE_ANNOTATION).is_some_and(|source| source == FILE_SOURCE);
            match desired.pods.get(&name_of(&pod)) {
                Some(successor) if successor.metadata.uid != pod.metadata.uid => {
                    self.spawn(&uid, &Arc::new(pod), ApiPodState::Deleted(self.context.clock.now()));
                }
                None if !desired.is_complete && is_from_file && sandbox.state == SandboxState::Ready => {
                    tracing::warn!(
                        pod = pod.metadata.name,
                        "keeping a static pod until all manifests are readable"
                    );
                    retained.insert(uid);
                }
                _ => {}
            }
        }
        Ok(retained)
    }

    /// Returns this kubelet's pods that have a sandbox or container in the runtime, by UID.
    async fn runtime_pods(&self, survey: &PodDirInventory) -> Result<BTreeMap<String, PodRef>> {
        let runtime = &self.context.runtime;
        let config = &self.context.config;
        let is_shared = config.files == PodFilesMode::Write && runtime.capabilities("").await?.shared;
        let root = config.root_dir.to_string_lossy();
        let mut found = BTreeMap::new();
        for sandbox in runtime.sandboxes(&SandboxFilter::default()).await? {
            if !is_shared || is_own_sandbox(&sandbox, &root, survey) {
                found.insert(sandbox.pod.uid.clone(), sandbox.pod);
            }
        }
        for container in runtime.containers(&ContainerFilter::default()).await? {
            let label = |key| container.labels.get(key).cloned().unwrap_or_default();
            let namespace = label(names::POD_NAMESPACE);
            let name = label(names::POD_NAME);
            let uid = label(names::POD_UID);
            if !is_shared || survey.owned.contains(&uid) {
                found.entry(uid.clone()).or_insert(PodRef { namespace, name, uid });
            }
        }
        Ok(found)
    }

    /// Writes the missing files that record which pods belong to this kubelet. The first orphan cleanup also
    /// adopts the pods that an earlier kubelet version left behind.
    async fn record_ownership(
        &mut self,
        survey: &mut PodDirInventory,
        runtime_pods: &BTreeMap<String, PodRef>,
    ) {
        let was_here =
            runtime_pods.keys().any(|uid| survey.unclaimed.contains(uid) && survey.pods.contains(uid));
        let inherited = survey.unclaimed.iter().filter(|uid| was_here || self.mirrored.contains(*uid));
        let own = self.workers.keys().chain(&self.unreadable).chain(runtime_pods.keys()).chain(inherited);
        let new: PodUidSet = own.filter(|uid| !survey.owned.contains(*uid)).cloned().collect();
        survey.owned.extend(new.clone());
        let ledger = &self.context.ownership;
        let mut recorded = ledger.claim(new).await;
        if recorded.is_ok() && self.unclaimed.is_some() {
            recorded = ledger.mark_adoption_done().await;
        }
        match recorded {
            Ok(()) => (self.unclaimed, self.mirrored) = Default::default(),
            // Continue the cleanup even if a pod's ownership cannot be recorded: the disk may be full, and
            // removing pods frees space.
            Err(error) => tracing::warn!(%error, "failed to record the node's pods"),
        }
    }

    /// Removes the logs, device allocations and ownership records of pods that have nothing else left.
    async fn remove_leftovers(
        &self,
        survey: &PodDirInventory,
        orphans: &BTreeMap<String, PodRef>,
        started_at: Instant,
    ) {
        let is_known = |uid: &str| {
            self.workers.contains_key(uid) || orphans.contains_key(uid) || self.unreadable.contains(uid)
        };
        let exists = |uid: &str| is_known(uid) || survey.pods.contains(uid);
        self.context.metrics.record_relist(started_at, exists);
        self.context.devices.retain(exists);
        self.context.container_manager.resource_manager.retain(exists);
        self.context.claims.retain(exists);
        logs::remove_orphans(survey.logs_of_gone_pods(is_known));

        // Keep the file that marks a pod as this kubelet's until a later cleanup has seen that the pod's logs
        // are gone.
        let mut gone: PodUidSet =
            survey.owned.iter().filter(|uid| survey.is_gone(uid, is_known)).cloned().collect();
        for (uid, _) in &survey.logs {
            gone.remove(uid);
        }
        if let Err(error) = self.context.ownership.release(gone).await {
            tracing::debug!(%error, "failed to delete the records of removed pods");
        }
    }
}

/// Returns whether this kubelet, with the root directory `root`, created a sandbox in a shared runtime.
fn is_own_sandbox(sandbox: &SandboxStatus, root: &str, survey: &PodDirInventory) -> bool {
    let uid = &sandbox.pod.uid;
    if let Some(owner_root) = sandbox.annotations.get(names::KUBELET_ROOT_DIR) {
        return owner_root == root || survey.owned.contains(uid);
    }
    // An earlier version of this kubelet kept only the logs of a terminated pod, so recognize that pod by its
    // stopped sandbox. The upstream kubelet's sandboxes differ in that they always have the config source
    // annotation.
    let is_terminated =
        sandbox.state == SandboxState::NotReady && !sandbox.annotations.contains_key(SOURCE_ANNOTATION);
    survey.owned.contains(uid)
        || (survey.unclaimed.contains(uid) && (is_terminated || survey.pods.contains(uid)))
}

/// Builds a placeholder for an orphaned pod, of which only the namespace, name and UID are known.
fn orphan_pod(PodRef { namespace, name, uid }: PodRef) -> Pod {
    let mut pod = Pod::default();
    pod.metadata.namespace = Some(namespace);
    pod.metadata.name = Some(name);
    pod.metadata.uid = Some(uid);
    // The pod is already deleted, so it must not be rejected by admission or have its status reported.
    pod.metadata.deletion_grace_period_seconds = Some(1);
    pod.status = Some(Default::default());
    pod
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sandbox_ownership_is_detected_in_shared_runtime() {
        let uids = |uids: &[&str]| uids.iter().map(|uid| (*uid).to_owned()).collect();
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
