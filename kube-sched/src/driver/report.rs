//! Writes Events, pod conditions and evictions: all API writes other than bindings.

use std::sync::Arc;

use futures::{StreamExt, future, stream};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::resource::v1::ResourceClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Client;
use kube_ctrl_informer::events::{EventLog, EventRecord, Severity};
use kube_ctrl_informer::outage::{self, Outage};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::outbox::{ApiWrite, NominatedNodeUpdate, Outbox, WriteOutcome};
use crate::Clock;
use crate::PodInfo;
use crate::internal::{UntypedApi, extended_claim_owner};
use crate::metrics::{ApiCallType, Metrics};

/// The maximum number of concurrent requests.
const CONCURRENCY: usize = 16;
/// The maximum number of `Preempted` Events in flight. Up to this number, their retries delay no other write.
const MAX_PREEMPTED_EVENTS: usize = 1024;

/// An Event to record. Events are best-effort, unlike conditions and evictions: see [`Outbox`].
#[derive(Debug)]
pub(super) enum SchedulingEvent {
    Scheduled { pod: Arc<PodInfo>, node: Arc<str> },
    FailedScheduling { pod: Arc<PodInfo>, message: String },
}

/// Records Events and sends the API writes queued in the outbox.
#[derive(Debug)]
pub(super) struct Reporter {
    pub(super) client: DebuggableClient,
    pub(super) clock: Clock,
    pub(super) instance: String,
    pub(super) events: EventLog,
    pub(super) max_bindings: usize,
    pub(super) outbox: Arc<Outbox>,
    pub(super) metrics: Metrics,
    /// Ends the retries of Events, so that they do not delay a shutdown.
    pub(super) shutdown: CancellationToken,
    /// Logs the writes that are retried once for all pods.
    pub(super) outage: Mutex<Outage>,
}

/// A `Client` wrapper that implements `Debug`.
#[derive(Clone)]
pub(super) struct DebuggableClient(pub(super) Client);

impl std::fmt::Debug for DebuggableClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Client")
    }
}

impl Reporter {
    /// Runs until the event channel is closed and the outbox is closed and drained, or until `abort` is cancelled.
    pub(super) async fn run(
        self,
        reports: mpsc::Receiver<(SchedulingEvent, Instant)>,
        abort: CancellationToken,
    ) {
        let recorder = Arc::new(self);
        let writing = Arc::clone(&recorder).send_all();
        let recording = recorder.record_all(reports);
        abort.run_until_cancelled(future::join(recording, writing)).await;
    }

    /// Sends the outbox's writes, and records an Event after each eviction.
    fn send_all(self: Arc<Self>) -> future::BoxFuture<'static, ()> {
        let outbox = Arc::clone(&self.outbox);
        let writes = stream::unfold(outbox, |outbox| async move { Some((outbox.next().await?, outbox)) });

        let writer = Arc::clone(&self);
        let attempts = writes.map(move |write: ApiWrite| {
            let writer = Arc::clone(&writer);
            async move {
                let outcome = writer.send_write(&write).await;
                (outcome, write)
            }
        });

        let record = move |attempt: (WriteOutcome, ApiWrite)| {
            let recorder = Arc::clone(&self);
            async move {
                if let (WriteOutcome::Done, ApiWrite::Eviction { victim, by, node }) = &attempt {
                    recorder.record_preempted(victim, by, node).await;
                }
            }
        };
        Box::pin(attempts.buffer_unordered(CONCURRENCY).for_each_concurrent(MAX_PREEMPTED_EVENTS, record))
    }

    /// Records Events until the channel is closed. Bindings take precedence until it is half full; then Events are
    /// written with the same concurrency, so that it does not overflow.
    async fn record_all(self: Arc<Self>, mut reports: mpsc::Receiver<(SchedulingEvent, Instant)>) {
        let mut in_flight = JoinSet::new();
        while let Some((report, at)) = reports.recv().await {
            let reporter = Arc::clone(&self);
            in_flight.spawn(async move { reporter.record(report, at).await });

            while in_flight.len() >= self.event_concurrency(&reports) {
                in_flight.join_next().await;
            }
        }
        while in_flight.join_next().await.is_some() {}
    }

    fn event_concurrency(&self, reports: &mpsc::Receiver<(SchedulingEvent, Instant)>) -> usize {
        let is_half_full = reports.len() > reports.max_capacity() / 2;
        if is_half_full { CONCURRENCY.saturating_add(self.max_bindings) } else { CONCURRENCY }
    }

    async fn record(&self, report: SchedulingEvent, at: Instant) {
        match report {
            SchedulingEvent::Scheduled { pod, node } => {
                let note = format!("Successfully assigned {} to {node}", pod.key);
                self.record_event(&pod, None, (Severity::Normal, "Scheduled", "Binding"), note, at).await;
            }
            SchedulingEvent::FailedScheduling { pod, message } => {
                self.record_event(
                    &pod,
                    None,
                    (Severity::Warning, "FailedScheduling", "Scheduling"),
                    message,
                    at,
                )
                .await;
            }
        }
    }

    async fn send_write(&self, write: &ApiWrite) -> WriteOutcome {
        let result = match write {
            ApiWrite::Condition { pod, reason, message, nomination } => {
                self.update_condition(pod, reason, message, nomination).await
            }
            ApiWrite::Eviction { victim, by, .. } => self.evict(victim, by).await,
            ApiWrite::Deallocation { claim, .. } => self.deallocate(claim).await,
        };
        let attempt = match &result {
            Ok(()) => WriteOutcome::Done,
            Err(error) if is_retryable(error) => WriteOutcome::TransientError,
            Err(_) => WriteOutcome::PermanentError,
        };
        match result {
            Ok(()) => self.outage.lock().recovered(),
            Err(error) if attempt == WriteOutcome::TransientError => {
                outage::record_failure(&mut self.outage.lock(), "update the status of pending pods", &error);
            }
            Err(kube::Error::Api(status)) if status.code == 404 => {
                tracing::debug!(pod = %write.key(), "object deleted before its status update");
            }
            Err(error) => tracing::warn!(%error, pod = %write.key(), "failed to update pod status"),
        }
        self.outbox.finished(write.key(), attempt);
        attempt
    }

    /// Records an Event about a pod, with its type, reason and action.
    async fn record_event(
        &self,
        pod: &PodInfo,
        related: Option<&PodInfo>,
        (severity, reason, action): (Severity, &'static str, &'static str),
        note: String,
        at: Instant,
    ) {
        let component = pod.scheduler_name().to_owned();
        let mut event = EventRecord::new(component, object_reference(pod), severity, reason, note);
        event.related = related.map(object_reference);
        event.at = Some(at);
        event.action = action.into();
        event.instance = self.instance.clone().into();
        self.events.write(&event, &self.shutdown).await;
    }

    /// Sets `PodScheduled` to false, unless the condition and the nominated node are already up to date.
    async fn update_condition(
        &self,
        pod: &PodInfo,
        reason: &str,
        message: &str,
        nomination: &NominatedNodeUpdate,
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
        self.metrics.record_api_call(ApiCallType::StatusPatch, patched.is_ok(), start.elapsed());
        patched
    }

    /// Adds the `DisruptionTarget` condition to a victim and deletes it. A 404 counts as success.
    async fn evict(&self, victim: &PodInfo, preemptor: &PodInfo) -> Result<(), kube::Error> {
        let message =
            format!("{}: preempting to accommodate a higher priority pod", preemptor.scheduler_name());
        let status = json!({"conditions": [{
            "type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler", "message": message,
            "lastProbeTime": null, "lastTransitionTime": Time(self.clock.now()),
        }]});
        let pods = UntypedApi::pods(&self.client.0, victim.namespace());
        let evicted = async {
            self.patch_status(victim, &status).await?;
            pods.delete(victim.name(), &victim.uid).await
        };
        match evicted.await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            response => response,
        }
    }

    async fn record_preempted(&self, victim: &PodInfo, preemptor: &PodInfo, node: &str) {
        let note = format!("Preempted by pod {} on node {node}", preemptor.uid);
        self.record_event(
            victim,
            Some(preemptor),
            (Severity::Normal, "Preempted", "Preempting"),
            note,
            Instant::now(),
        )
        .await;
    }

    /// Clears a ResourceClaim's allocation, unless its resourceVersion has changed. A claim for extended resources
    /// is also removed from its pod's status and deleted, because its requests depend on the node.
    async fn deallocate(&self, claim: &ResourceClaim) -> Result<(), kube::Error> {
        let metadata = &claim.metadata;
        let patch = json!({
            "metadata": {"uid": metadata.uid, "resourceVersion": metadata.resource_version},
            "status": {"allocation": null, "devices": null, "reservedFor": null},
        });
        let [namespace, name, uid] = [&metadata.namespace, &metadata.name, &metadata.uid]
            .map(|part| part.as_deref().unwrap_or_default());
        let claims = UntypedApi::device_claims(&self.client.0, namespace);
        match claims.merge_patch_status(name, patch).await {
            Err(kube::Error::Api(status)) if status.code == 409 => return Ok(()),
            response => drop(response?),
        }
        let Some((pod, pod_uid)) = extended_claim_owner(claim) else { return Ok(()) };
        let patch = json!({"metadata": {"uid": pod_uid}, "status": {"extendedResourceClaimStatus": null}});
        UntypedApi::pods(&self.client.0, namespace).patch_status(pod, patch).await?;
        claims.delete(name, uid).await
    }

    async fn patch_status(&self, pod: &PodInfo, status: &Value) -> Result<(), kube::Error> {
        let patch = json!({"metadata": {"uid": *pod.uid}, "status": status});
        UntypedApi::pods(&self.client.0, pod.namespace()).patch_status(pod.name(), patch).await
    }
}

/// Whether the request should be retried. A 409 is retried because it may be transient; if the pod's UID has
/// changed instead, a watch event soon cancels the write.
fn is_retryable(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => {
            !(400..500).contains(&status.code) || matches!(status.code, 408 | 409 | 429)
        }
        _ => true,
    }
}

fn object_reference(pod: &PodInfo) -> ObjectReference {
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

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use kube::client::Body;

    use super::*;

    fn reporter(client: Client, max_bindings: usize) -> Reporter {
        let crate::Config { clock, metrics, .. } = crate::Config::default();
        Reporter {
            outage: Mutex::default(),
            events: EventLog::in_series(client.clone(), clock),
            client: DebuggableClient(client),
            clock,
            instance: String::new(),
            max_bindings,
            outbox: Arc::default(),
            metrics,
            shutdown: CancellationToken::new(),
        }
    }

    fn pod() -> Arc<PodInfo> {
        let pod = serde_json::from_value(json!({"metadata": {"name": "p"}})).unwrap();
        Arc::new(PodInfo::parse(pod).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn throttled_event_is_retried_until_shutdown() {
        let requests = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&requests);
        let server = tower::service_fn(move |_: http::Request<Body>| {
            let code: u16 = if counter.fetch_add(1, Ordering::Relaxed) == 2 { 201 } else { 429 };
            let response = http::Response::builder().status(code).body(Body::empty()).unwrap();
            future::ready(Ok::<_, Infallible>(response))
        });
        let reporter = reporter(Client::new(server, "default"), 1);
        let event = || SchedulingEvent::Scheduled { pod: pod(), node: "n".into() };

        reporter.record(event(), Instant::now()).await;
        assert_eq!(requests.load(Ordering::Relaxed), 3);

        reporter.shutdown.cancel();
        reporter.record(event(), Instant::now()).await;
        assert_eq!(requests.load(Ordering::Relaxed), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn events_keep_up_with_bindings() {
        let latency = Duration::from_secs(1);
        let server = tower::service_fn(move |_: http::Request<Body>| async move {
            tokio::time::sleep(latency).await;
            Ok::<_, Infallible>(http::Response::new(Body::empty()))
        });
        let max_bindings = 64;
        let reporter = reporter(Client::new(server, "default"), max_bindings);
        let (reports, receiver) = mpsc::channel(8 * max_bindings);
        tokio::spawn(reporter.run(receiver, CancellationToken::new()));

        let pod = pod();
        for _ in 0..20 {
            for _ in 0..max_bindings {
                let event = SchedulingEvent::Scheduled { pod: Arc::clone(&pod), node: "n".into() };
                reports.try_send((event, Instant::now())).unwrap();
            }
            tokio::time::sleep(latency).await;
        }
    }
}
