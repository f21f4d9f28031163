//! What the API server says.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodCondition, PodStatus};
use tokio::sync::watch;

use super::Worker;
use crate::{
    pod::{
        conditions::RESIZING,
        mirror::{is_mirror, is_static, with_status_of},
        observed::is_alive,
        phase::{is_final, phase, says_over},
        restart_all,
        spec::containers,
    },
    volumes::shows_pod,
    worker::{Latest, News, lifecycle::adopt},
};

impl Worker {
    pub(super) fn hear_latest(&mut self, latest: &mut watch::Receiver<News>) {
        let news = latest.borrow_and_update().clone();
        self.hear(news);
    }

    /// Takes what the API server says.
    pub(super) fn hear(&mut self, news: News) {
        match news.latest {
            Latest::Gone(at) => {
                self.vanished.get_or_insert(at);
            }
            Latest::Pod(pod) => self.accept(pod.get()),
        }
        self.hear_refusal(news.refusal);
        // It may have ended by itself meanwhile.
        let is_over = is_final(phase(&self.input(self.context.clock.now())));
        if let Some(ending) = news.ending.filter(|_| !is_over) {
            self.end(ending);
        }
    }

    /// Takes the answer to a report. What the pod may use is only in what the kubelet tells, and so is another specification.
    pub(super) fn accept_answer(&mut self, answer: Pod) {
        match answer.metadata.generation == self.pod.metadata.generation {
            true => self.accept(Arc::new(Pod { spec: self.pod.spec.clone(), ..answer })),
            false => {
                Arc::make_mut(&mut self.pod).metadata.resource_version = answer.metadata.resource_version;
                self.known = Arc::new(Pod { status: answer.status, ..Pod::clone(&self.pod) });
            }
        }
    }

    fn accept(&mut self, pod: Arc<Pod>) {
        if Arc::ptr_eq(&pod, &self.known) {
            return;
        }
        // The answer to a report about a static pod is its mirror, of which only the status counts.
        let pod = if is_mirror(&pod) { Arc::new(with_status_of(&self.pod, Some(&pod))) } else { pod };
        // The answer to a status patch may overtake the watch.
        if let (Some(new), Some(old)) = (version(&pod), version(&self.pod))
            && new < old
        {
            return;
        }
        let respec = self.pod.spec != pod.spec;
        let (old, new) = (&self.pod.metadata, &pod.metadata);
        let relabelled = (&old.labels, &old.annotations) != (&new.labels, &new.annotations);
        if old.deletion_timestamp.is_none() && new.deletion_timestamp.is_some() {
            self.untold_since = Some(self.context.clock.now());
        }
        self.outdated |= (respec || relabelled) && shows_pod(&pod);
        let is_adopted = self.is_first_mirror(&pod);
        let own = self.pod.status.clone().filter(|_| !is_adopted);
        let mut status = overlay(pod.status.clone().unwrap_or_default(), own);
        believe_end(&pod, &mut status);
        believe_unready(&self.known, &pod, &mut status);
        (self.pod, self.known) = (Arc::clone(&pod), pod);
        self.set_status(status);
        if is_adopted {
            adopt(&self.pod, &self.containers, &self.observed, &mut self.memory);
        }
        if respec {
            self.memory.is_dropped = false;
            self.containers = Arc::new(containers(&self.pod));
            self.memory.problems.clear();
        }
    }

    /// Whether this is the first that a static pod's worker hears of what an earlier kubelet has told of the containers that run.
    fn is_first_mirror(&self, pod: &Pod) -> bool {
        let running = || self.observed.containers().iter().filter(|c| is_alive(c));
        let mut told = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
        let runs = |id: &str| running().any(|c| id.ends_with(&format!("//{}", c.id)));
        is_static(pod)
            && version(&self.pod).is_none()
            && told.any(|c| c.container_id.as_deref().is_some_and(runs))
    }

    /// A decoded pod takes 10 KB and more, so it is copied only for a status that the API server does not have.
    pub(super) fn set_status(&mut self, status: PodStatus) {
        if self.known.status.as_ref() == Some(&status) {
            self.pod = Arc::clone(&self.known);
        } else if self.pod.status.as_ref() != Some(&status) {
            Arc::make_mut(&mut self.pod).status = Some(status);
        }
    }
}

/// Others may say that a pod is over, as when its node was taken for lost. Then it is, and what runs of it ends. Of a static pod the API server
/// may only know how it ended before the machine was started again.
fn believe_end(known: &Pod, own: &mut PodStatus) {
    let told = known.status.as_ref().filter(|told| says_over(told) && !says_over(own) && !is_static(known));
    if let Some(told) = told {
        own.phase.clone_from(&told.phase);
        own.reason.clone_from(&told.reason);
        own.message.clone_from(&told.message);
    }
}

/// The node lifecycle controller marks the pods of a silent node as not ready. Becoming ready again is a transition, with a time of its own.
fn believe_unready(before: &Pod, now: &Pod, own: &mut PodStatus) {
    let ready =
        |pod: &Pod| pod.status.as_ref()?.conditions.as_ref()?.iter().find(|c| c.type_ == "Ready").cloned();
    let was_ready = ready(before).is_some_and(|ready| ready.status == "True");
    let own = own.conditions.iter_mut().flatten().find(|c| c.type_ == "Ready");
    if let Some((own, told)) = own.zip(ready(now)).filter(|(_, told)| was_ready && told.status != "True") {
        *own = told;
    }
}

/// How new a pod is.
pub(super) fn version(pod: &Pod) -> Option<u64> {
    pod.metadata.resource_version.as_deref()?.parse().ok()
}

/// What others wrote, with what this worker last computed.
fn overlay(theirs: PodStatus, own: Option<PodStatus>) -> PodStatus {
    let Some(mut own) = own else { return theirs };
    let mine = own.conditions.take().unwrap_or_default();
    let others = theirs.conditions.unwrap_or_default();
    let is_mine = |kind: &str| OWNED.contains(&kind) || RESIZING.contains(&kind);
    let mut all: Vec<_> = mine.into_iter().filter(|c| is_mine(&c.type_)).collect();
    let is_missing = |other: &PodCondition| {
        !RESIZING.contains(&other.type_.as_str()) && !all.iter().any(|c| c.type_ == other.type_)
    };
    let missing: Vec<_> = others.into_iter().filter(is_missing).collect();
    all.extend(missing);
    own.conditions = Some(all);
    // A controller's, which may make claims after the pod has come here.
    own.resource_claim_statuses = theirs.resource_claim_statuses;
    own.extended_resource_claim_status = theirs.extended_resource_claim_status;
    own
}

/// Condition types that the node writes.
const OWNED: [&str; 6] = [
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodScheduled",
    restart_all::CONDITION,
];
