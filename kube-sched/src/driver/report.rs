//! Events, conditions and evictions: everything that is written besides bindings.

use std::sync::Arc;

use futures::{StreamExt, future, stream};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::resource::v1::ResourceClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Client;
use kube_ctrl_informer::events::{EventLog, Happening, Severity};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::outbox::{Attempt, Duty, Nomination, Outbox};
use crate::Clock;
use crate::metrics::{Call, Metrics};
use crate::pod::PodInfo;
use crate::request::Objects;

/// Requests under way at a time.
const CONCURRENCY: usize = 16;

/// An event to record. Events may be lost, conditions and evictions may not: see [`Outbox`].
#[derive(Debug)]
pub(super) enum Report {
    Scheduled { pod: Arc<PodInfo>, node: Arc<str> },
    Refused { pod: Arc<PodInfo>, message: String },
}

/// Writes reports and does the duties in the outbox.
#[derive(Debug)]
pub(super) struct Reporter {
    pub(super) client: ClientHandle,
    pub(super) clock: Clock,
    pub(super) instance: String,
    pub(super) events: EventLog,
    pub(super) outbox: Arc<Outbox>,
    pub(super) metrics: Metrics,
}

/// A client that can be printed.
#[derive(Clone)]
pub(super) struct ClientHandle(pub(super) Client);

impl std::fmt::Debug for ClientHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Client")
    }
}

impl Reporter {
    /// Writes until the sender of reports is gone and the outbox closed and empty, or `abort` fires.
    pub(super) async fn run(self, reports: mpsc::Receiver<(Report, Instant)>, abort: CancellationToken) {
        let recorder = Arc::new(self);
        let writer = Arc::clone(&recorder);
        let outbox = Arc::clone(&recorder.outbox);
        let duties = stream::unfold(outbox, |outbox| async move { Some((outbox.next().await?, outbox)) });
        let recording = incoming(reports).for_each_concurrent(CONCURRENCY, move |(report, at)| {
            let recorder = Arc::clone(&recorder);
            async move { recorder.record(report, at).await }
        });
        let writing = duties.for_each_concurrent(CONCURRENCY, move |duty| {
            let writer = Arc::clone(&writer);
            async move { writer.fulfil(duty).await }
        });
        abort.run_until_cancelled(future::join(recording, writing)).await;
    }

    async fn record(&self, report: Report, at: Instant) {
        match report {
            Report::Scheduled { pod, node } => {
                let note = format!("Successfully assigned {} to {node}", pod.key);
                self.event(&pod, None, (Severity::Normal, "Scheduled", "Binding"), note, at).await;
            }
            Report::Refused { pod, message } => {
                self.event(&pod, None, (Severity::Warning, "FailedScheduling", "Scheduling"), message, at)
                    .await;
            }
        }
    }

    async fn fulfil(&self, duty: Duty) {
        let result = match &duty {
            Duty::Condition { pod, reason, message, nomination } => {
                self.condition(pod, reason, message, nomination).await
            }
            Duty::Eviction { victim, by, .. } => self.evict(victim, by).await,
            Duty::Deallocation { claim, .. } => self.deallocate(claim).await,
        };
        let attempt = match &result {
            Ok(()) => Attempt::Done,
            Err(error) if may_succeed_later(error) => Attempt::Failed,
            Err(_) => Attempt::Refused,
        };
        if let Err(error) = result {
            tracing::warn!(%error, pod = %duty.key(), ?attempt, "failed to update pod status");
        }
        self.outbox.finished(duty.key(), attempt);
        if let (Attempt::Done, Duty::Eviction { victim, by, node }) = (attempt, &duty) {
            self.preempted(victim, by, node).await;
        }
    }

    /// Tells users of a pod: how bad it is, why, and what was done.
    async fn event(
        &self,
        pod: &PodInfo,
        related: Option<&PodInfo>,
        (severity, reason, action): (Severity, &'static str, &'static str),
        note: String,
        at: Instant,
    ) {
        let component = pod.scheduler_name().to_owned();
        let mut happening = Happening::new(component, reference(pod), severity, reason, note);
        happening.related = related.map(reference);
        happening.at = Some(at);
        happening.action = action.into();
        happening.instance = self.instance.clone().into();
        if let Err(error) = self.events.write(&happening).await {
            tracing::debug!(%error, "failed to write scheduling event");
        }
    }

    /// Sets `PodScheduled` to false, unless it says the same already.
    async fn condition(
        &self,
        pod: &PodInfo,
        reason: &str,
        message: &str,
        nomination: &Nomination,
    ) -> Result<(), kube::Error> {
        let conditions = pod.status.as_ref().and_then(|s| s.conditions.as_deref()).unwrap_or_default();
        let old = conditions
            .iter()
            .find(|condition| condition.type_ == "PodScheduled")
            .filter(|old| old.status == "False");
        let same = old.is_some_and(|old| {
            old.reason.as_deref() == Some(reason) && old.message.as_deref() == Some(message)
        });
        let nominated = nomination.change(pod.nominated_node());
        if same && nominated.is_none() {
            return Ok(());
        }
        let since =
            old.and_then(|old| old.last_transition_time.clone()).unwrap_or_else(|| Time(self.clock.now()));
        let mut status = json!({"conditions": [{
            "type": "PodScheduled", "status": "False", "reason": reason, "message": message,
            "lastProbeTime": null, "lastTransitionTime": since, "observedGeneration": pod.generation,
        }]});
        if let Some(node) = nominated {
            status["nominatedNodeName"] = node.into();
        }
        let start = Instant::now();
        let patched = self.patch_status(pod, &status).await;
        self.metrics.called(Call::StatusPatch, patched.is_ok(), start.elapsed());
        patched
    }

    /// Makes a pod go, unless it is gone already.
    async fn evict(&self, victim: &PodInfo, by: &PodInfo) -> Result<(), kube::Error> {
        let message = format!("{}: preempting to accommodate a higher priority pod", by.scheduler_name());
        let status = json!({"conditions": [{
            "type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler", "message": message,
            "lastProbeTime": null, "lastTransitionTime": Time(self.clock.now()),
        }]});
        let pods = Objects::pods(&self.client.0, victim.namespace());
        let evicted = async {
            self.patch_status(victim, &status).await?;
            pods.delete(victim.name(), &victim.uid).await
        };
        match evicted.await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            answer => answer,
        }
    }

    async fn preempted(&self, victim: &PodInfo, by: &PodInfo, node: &str) {
        let note = format!("Preempted by pod {} on node {node}", by.uid);
        self.event(victim, Some(by), (Severity::Normal, "Preempted", "Preempting"), note, Instant::now())
            .await;
    }

    /// Takes a claim's devices away, unless somebody has changed it since.
    async fn deallocate(&self, claim: &ResourceClaim) -> Result<(), kube::Error> {
        let metadata = &claim.metadata;
        let patch = json!({
            "metadata": {"uid": metadata.uid, "resourceVersion": metadata.resource_version},
            "status": {"allocation": null, "devices": null, "reservedFor": null},
        });
        let claims =
            Objects::device_claims(&self.client.0, metadata.namespace.as_deref().unwrap_or("default"));
        match claims.merge_status(metadata.name.as_deref().unwrap_or_default(), patch).await {
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            answer => answer.map(drop),
        }
    }

    async fn patch_status(&self, pod: &PodInfo, status: &Value) -> Result<(), kube::Error> {
        let patch = json!({"metadata": {"uid": *pod.uid}, "status": status});
        Objects::pods(&self.client.0, pod.namespace()).patch_status(pod.name(), patch).await
    }
}

/// Whether the same request may be accepted later. A conflict may be one about contents; when it is about the pod's
/// identity, the watch soon makes the duty moot.
fn may_succeed_later(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => {
            !(400..500).contains(&status.code) || matches!(status.code, 408 | 409 | 429)
        }
        _ => true,
    }
}

fn incoming<T>(mut reports: mpsc::Receiver<T>) -> impl futures::Stream<Item = T> {
    stream::poll_fn(move |cx| reports.poll_recv(cx))
}

fn reference(pod: &PodInfo) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Pod".to_owned()),
        name: Some(pod.name().to_owned()),
        namespace: Some(pod.namespace().to_owned()),
        resource_version: pod.version.as_deref().map(str::to_owned),
        uid: Some(pod.uid.to_string()),
        ..ObjectReference::default()
    }
}
