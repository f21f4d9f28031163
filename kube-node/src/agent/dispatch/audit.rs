//! Orphan cleanup: removes what this kubelet left behind of deleted pods, and nothing else.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::Pod;
use tokio::time::Instant;

use super::Dispatcher;
use crate::{
    Files, Result,
    agent::{logs, manifest::Statics, mirrors::name_of},
    ledger::{Survey, Uids},
    pod::{
        mirror::{SOURCE, is_static},
        names,
    },
    seam::{ContainerFilter, PodRef, SandboxFilter, SandboxState, SandboxStatus},
    worker::Latest,
};

/// The manifest that had the real grace period is gone.
const PREDECESSOR_GRACE_SECONDS: i64 = 10;

impl Dispatcher {
    /// Gives everything of this kubelet's that no pod owns to workers that clean up.
    pub(in crate::agent) async fn audit(&mut self) -> Result<()> {
        let began = Instant::now();
        let mut survey = self.context.ledger.survey().await?;
        survey.unclaimed = self.unclaimed.clone().unwrap_or_default();
        let mut strays = self.in_runtime(&survey).await?;
        self.take_over(&mut survey, &strays).await;
        for uid in survey.pods.intersection(&survey.owned) {
            strays.entry(uid.clone()).or_insert_with(|| PodRef { uid: uid.clone(), ..PodRef::default() });
        }
        self.sweep(&survey, &strays, began).await;
        for (uid, pod) in strays {
            if !uid.is_empty() && !self.workers.contains_key(&uid) && !self.unreadable.contains(&uid) {
                tracing::info!(uid, "cleaning up an orphaned pod");
                let gone = Latest::Gone(self.context.clock.now());
                self.spawn(&uid, &Arc::new(stray(pod)), gone);
            }
        }
        self.serve_waiting();
        Ok(())
    }

    /// Stops the static pods whose manifests changed while no kubelet ran. Their successors, which may need the same ports and files,
    /// wait for that. An audit would be too late: it needs the API server.
    pub(in crate::agent) async fn stop_predecessors(&mut self, wanted: &Statics) -> Result<()> {
        if wanted.is_empty() {
            return Ok(());
        }
        let mut survey = self.context.ledger.survey().await?;
        survey.unclaimed = self.unclaimed.clone().unwrap_or_default();
        let own = self.in_runtime(&survey).await?;
        for sandbox in self.context.runtime.sandboxes(&SandboxFilter::default()).await? {
            let (uid, mut pod) = (sandbox.pod.uid.clone(), stray(sandbox.pod));
            pod.metadata.annotations = sandbox
                .annotations
                .get_key_value(SOURCE)
                .map(|(key, value)| [(key.clone(), value.clone())].into());
            pod.metadata.deletion_grace_period_seconds = Some(PREDECESSOR_GRACE_SECONDS);
            let is_replaced = wanted
                .get(&name_of(&pod))
                .is_some_and(|successor| successor.metadata.uid != pod.metadata.uid);
            if is_replaced && is_static(&pod) && own.contains_key(&uid) && !self.workers.contains_key(&uid) {
                self.spawn(&uid, &Arc::new(pod), Latest::Gone(self.context.clock.now()));
            }
        }
        Ok(())
    }

    /// This kubelet's pods of which the runtime has something, by uid.
    async fn in_runtime(&self, survey: &Survey) -> Result<BTreeMap<String, PodRef>> {
        let (runtime, config) = (&self.context.runtime, &self.context.config);
        let is_shared = config.files == Files::Write && runtime.isolation("").await?.shared;
        let root = config.root_dir.to_string_lossy();
        let mut found = BTreeMap::new();
        for sandbox in runtime.sandboxes(&SandboxFilter::default()).await? {
            if !is_shared || is_own(&sandbox, &root, survey) {
                found.insert(sandbox.pod.uid.clone(), sandbox.pod);
            }
        }
        for container in runtime.containers(&ContainerFilter::default()).await? {
            let word = |key| container.labels.get(key).cloned().unwrap_or_default();
            let (namespace, name, uid) =
                (word(names::POD_NAMESPACE), word(names::POD_NAME), word(names::POD_UID));
            if !is_shared || survey.owned.contains(&uid) {
                found.entry(uid.clone()).or_insert(PodRef { namespace, name, uid });
            }
        }
        Ok(found)
    }

    /// Notes what is known to be this kubelet's and has no note, and at the first audit what an earlier version has left.
    async fn take_over(&mut self, survey: &mut Survey, in_runtime: &BTreeMap<String, PodRef>) {
        let was_here =
            in_runtime.keys().any(|uid| survey.unclaimed.contains(uid) && survey.pods.contains(uid));
        let inherited = survey.unclaimed.iter().filter(|uid| was_here || self.mirrored.contains(*uid));
        let own = self.workers.keys().chain(&self.unreadable).chain(in_runtime.keys()).chain(inherited);
        let new: Uids = own.filter(|uid| !survey.owned.contains(*uid)).cloned().collect();
        survey.owned.extend(new.clone());
        let ledger = &self.context.ledger;
        let mut noted = ledger.claim(new).await;
        if noted.is_ok() && self.unclaimed.is_some() {
            noted = ledger.settle().await;
        }
        match noted {
            Ok(()) => (self.unclaimed, self.mirrored) = Default::default(),
            // The disk may be full, which removing pods helps against.
            Err(error) => tracing::warn!(%error, "failed to record the node's pods"),
        }
    }

    /// Removes logs, device allocations and notes of pods of which nothing else is left.
    async fn sweep(&self, survey: &Survey, strays: &BTreeMap<String, PodRef>, began: Instant) {
        let exists = |uid: &str| {
            self.workers.contains_key(uid)
                || strays.contains_key(uid)
                || self.unreadable.contains(uid)
                || survey.pods.contains(uid)
        };
        self.context.metrics.relisted(began, exists);
        self.context.devices.retain(exists);
        self.context.claims.retain(exists);
        let mut gone: Uids = survey.owned.iter().filter(|uid| !exists(uid)).cloned().collect();
        logs::remove_orphans(
            survey.logs.iter().filter(|(uid, _)| gone.contains(uid)).map(|(_, path)| path.clone()),
        );
        // A note goes last, once an audit has seen that the logs are gone.
        survey.logs.iter().for_each(|(uid, _)| _ = gone.remove(uid));
        if let Err(error) = self.context.ledger.release(gone).await {
            tracing::debug!(%error, "failed to delete the records of removed pods");
        }
    }
}

/// Whether this kubelet, whose directory is `root`, has made a sandbox of a runtime that others use too.
fn is_own(sandbox: &SandboxStatus, root: &str, survey: &Survey) -> bool {
    let uid = &sandbox.pod.uid;
    if let Some(theirs) = sandbox.annotations.get(names::AGENT_ROOT) {
        return theirs == root || survey.owned.contains(uid);
    }
    // Of a pod that is over, an earlier version has kept only the logs. A stock kubelet names the source of every pod.
    let is_over = sandbox.state == SandboxState::NotReady && !sandbox.annotations.contains_key(SOURCE);
    survey.owned.contains(uid) || (survey.unclaimed.contains(uid) && (is_over || survey.pods.contains(uid)))
}

/// A pod of which only the name is known.
fn stray(PodRef { namespace, name, uid }: PodRef) -> Pod {
    let mut pod = Pod::default();
    pod.metadata.namespace = Some(namespace);
    pod.metadata.name = Some(name);
    pod.metadata.uid = Some(uid);
    // It is over: nothing of it may be refused or reported.
    pod.metadata.deletion_grace_period_seconds = Some(1);
    pod.status = Some(Default::default());
    pod
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_runtime_has_sandboxes_of_others() {
        let uids = |uids: &[&str]| uids.iter().map(|uid| (*uid).to_owned()).collect();
        let survey = Survey {
            owned: uids(&["noted"]),
            pods: uids(&["old"]),
            unclaimed: uids(&["old", "logs"]),
            logs: Vec::new(),
        };
        let (ready, over) = (SandboxState::Ready, SandboxState::NotReady);
        for (uid, annotation, state, expected) in [
            ("noted", None, ready, true),
            ("wiped", Some((names::AGENT_ROOT, "/own")), ready, true),
            ("other", Some((names::AGENT_ROOT, "/other")), ready, false),
            ("other", None, ready, false),
            ("old", None, ready, true),
            ("logs", None, over, true),
            ("logs", None, ready, false),
            ("logs", Some((SOURCE, "api")), over, false),
        ] {
            let annotations =
                annotation.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            let pod = PodRef { uid: uid.to_owned(), ..PodRef::default() };
            let sandbox = SandboxStatus { pod, annotations, state, ..SandboxStatus::default() };
            assert_eq!(is_own(&sandbox, "/own", &survey), expected, "{uid} {annotation:?} {state:?}");
        }
    }
}
