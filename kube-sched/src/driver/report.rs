//! Writes Events, pod conditions and evictions: all API writes other than bindings.
//!
//! The reporter has two inputs. Events come through a bounded channel, and are dropped when it is full. The writes that
//! must not be lost come from the [`Outbox`], which retries them.

use std::sync::Arc;

use futures::{StreamExt, future, stream};
use http::StatusCode;
use k8s_openapi::api::core::v1::{ObjectReference, PodCondition};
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
use crate::internal::{UntypedApi, extended_claim_owner};
use crate::metrics::{ApiCallType, Metrics};
use crate::{Clock, Config, PodInfo};

/// The maximum number of concurrent requests.
const CONCURRENCY: usize = 16;
/// The maximum number of `Preempted` Events in flight. Up to this number, their retries delay no other write.
const MAX_PREEMPTED_EVENTS: usize = 1024;

/// An Event to record. Events are best-effort, unlike conditions and evictions: see [`Outbox`].
#[derive(Debug)]
pub(super) enum SchedulingEvent {
    Scheduled { pod: Arc<PodInfo>, node: Arc<str> },
    FailedScheduling { pod: Arc<PodInfo>, message: String },
    Preempted { victim: Arc<PodInfo>, preemptor: Arc<PodInfo>, node: Arc<str> },
}

impl SchedulingEvent {
    fn into_record(self) -> EventRecord {
        match self {
            Self::Scheduled { pod, node } => {
                let note = format!("Successfully assigned {} to {node}", pod.key);
                let mut record = pod_event(&pod, Severity::Normal, "Scheduled", note);
                record.action = "Binding".into();
                record
            }
            Self::FailedScheduling { pod, message } => {
                let mut record = pod_event(&pod, Severity::Warning, "FailedScheduling", message);
                record.action = "Scheduling".into();
                record
            }
            Self::Preempted { victim, preemptor, node } => {
                let note = format!("Preempted by pod {} on node {node}", preemptor.uid);
                let mut record = pod_event(&victim, Severity::Normal, "Preempted", note);
                record.action = "Preempting".into();
                record.related = Some(object_reference(&preemptor));
                record
            }
        }
    }
}

/// Records Events and sends the API writes queued in the outbox.
pub(super) struct Reporter {
    client: Client,
    clock: Clock,
    /// The `reportingInstance` of Events.
    instance: String,
    event_log: EventLog,
    max_bindings: usize,
    outbox: Arc<Outbox>,
    metrics: Metrics,
    /// Ends the retries of Events, so that they do not delay a shutdown.
    shutdown: CancellationToken,
    /// Logs an outage of the API server once, instead of once for each write that is retried.
    outage: Mutex<Outage>,
}

impl Reporter {
    pub(super) fn new(
        client: Client,
        config: &Config,
        outbox: Arc<Outbox>,
        shutdown: CancellationToken,
    ) -> Self {
        Self {
            event_log: EventLog::in_series(client.clone(), config.clock),
            client,
            clock: config.clock,
            instance: config.reporting_instance.clone(),
            max_bindings: config.max_bindings,
            outbox,
            metrics: config.metrics.clone(),
            shutdown,
            outage: Mutex::default(),
        }
    }

    /// Runs until the event channel is closed and the outbox is closed and drained, or until `abort` is cancelled.
    pub(super) async fn run(
        self,
        events: mpsc::Receiver<(SchedulingEvent, Instant)>,
        abort: CancellationToken,
    ) {
        let reporter = Arc::new(self);
        let writing = Arc::clone(&reporter).send_all();
        let recording = reporter.record_all(events);
        abort.run_until_cancelled(future::join(recording, writing)).await;
    }

    /// Records Events until the channel is closed.
    async fn record_all(self: Arc<Self>, mut events: mpsc::Receiver<(SchedulingEvent, Instant)>) {
        let mut in_flight = JoinSet::new();
        while let Some((event, at)) = events.recv().await {
            let reporter = Arc::clone(&self);
            in_flight.spawn(async move { reporter.record(event, at).await });

            while in_flight.len() >= self.event_concurrency(&events) {
                in_flight.join_next().await;
            }
        }

        // Dropping the set would abort the last requests.
        while in_flight.join_next().await.is_some() {}
    }

    /// Returns how many Events may be in flight. Bindings take precedence until the channel is half full; then Events
    /// get the same concurrency, so that it does not overflow.
    fn event_concurrency(&self, events: &mpsc::Receiver<(SchedulingEvent, Instant)>) -> usize {
        let is_half_full = events.len() > events.max_capacity() / 2;
        if is_half_full { CONCURRENCY.saturating_add(self.max_bindings) } else { CONCURRENCY }
    }

    /// Records an Event that happened `at` a time.
    async fn record(&self, event: SchedulingEvent, at: Instant) {
        let mut record = event.into_record();
        record.at = Some(at);
        record.instance = self.instance.clone().into();
        self.event_log.write(&record, &self.shutdown).await;
    }

    /// Sends the outbox's writes, and records an Event after each eviction.
    fn send_all(self: Arc<Self>) -> future::BoxFuture<'static, ()> {
        let writes = stream::unfold(Arc::clone(&self.outbox), |outbox| async move {
            let write = outbox.next().await?;
            Some((write, outbox))
        });

        let sender = Arc::clone(&self);
        let events = writes
            .map(move |write| Arc::clone(&sender).send_write(write))
            .buffer_unordered(CONCURRENCY)
            .filter_map(future::ready);

        Box::pin(events.for_each_concurrent(MAX_PREEMPTED_EVENTS, move |event: SchedulingEvent| {
            let reporter = Arc::clone(&self);
            async move { reporter.record(event, Instant::now()).await }
        }))
    }

    /// Makes one attempt at a write, and reports the outcome to the outbox. Returns the Event for a victim that was
    /// evicted.
    async fn send_write(self: Arc<Self>, write: ApiWrite) -> Option<SchedulingEvent> {
        let result = match &write {
            ApiWrite::Condition { pod, reason, message, nomination } => {
                self.update_condition(pod, reason.as_str(), message, nomination).await
            }
            ApiWrite::Eviction { victim, preemptor, .. } => self.evict(victim, preemptor).await,
            ApiWrite::Deallocation { claim, .. } => self.deallocate(claim).await,
        };

        let outcome = self.classify_and_log(write.key(), result);
        self.outbox.finished(write.key(), outcome);

        match write {
            ApiWrite::Eviction { victim, preemptor, node } if outcome == WriteOutcome::Done => {
                Some(SchedulingEvent::Preempted { victim, preemptor, node })
            }
            _ => None,
        }
    }

    fn classify_and_log(&self, key: &str, result: Result<(), kube::Error>) -> WriteOutcome {
        match result {
            Ok(()) => {
                self.outage.lock().recovered();
                WriteOutcome::Done
            }
            Err(error) if is_retryable(&error) => {
                outage::record_failure(&mut self.outage.lock(), "update the status of pending pods", &error);
                WriteOutcome::TransientError
            }
            Err(kube::Error::Api(status)) if status.code == StatusCode::NOT_FOUND => {
                tracing::debug!(pod = %key, "object deleted before its status update");
                WriteOutcome::PermanentError
            }
            Err(error) => {
                tracing::warn!(%error, pod = %key, "failed to update pod status; the write is not retried");
                WriteOutcome::PermanentError
            }
        }
    }

    /// Sets `PodScheduled` to false, unless the condition and the nominated node are already up to date.
    async fn update_condition(
        &self,
        pod: &PodInfo,
        reason: &str,
        message: &str,
        nomination: &NominatedNodeUpdate,
    ) -> Result<(), kube::Error> {
        let old = unscheduled_condition(pod);
        let is_same_condition = old.is_some_and(|old| {
            old.reason.as_deref() == Some(reason) && old.message.as_deref() == Some(message)
        });
        let nominated_node = nomination.apply(pod.nominated_node());
        let is_same_nomination = nominated_node == pod.nominated_node();
        if is_same_condition && is_same_nomination {
            return Ok(());
        }

        // A new reason or message is no transition: the condition was false before, too.
        let last_transition_time =
            old.and_then(|old| old.last_transition_time.clone()).unwrap_or_else(|| Time(self.clock.now()));
        let mut status = json!({
            "conditions": [{
                "type": "PodScheduled",
                "status": "False",
                "reason": reason,
                "message": message,
                "lastProbeTime": null,
                "lastTransitionTime": last_transition_time,
                "observedGeneration": pod.generation,
            }],
        });
        if !is_same_nomination {
            // `None` becomes `null`, which clears the field.
            status["nominatedNodeName"] = nominated_node.into();
        }

        let start = Instant::now();
        let result = self.patch_status(pod, &status).await;
        self.metrics.record_api_call(ApiCallType::StatusPatch, result.is_ok(), start.elapsed());
        result
    }

    /// Evicts a preemption victim. One that is already gone counts as evicted.
    async fn evict(&self, victim: &PodInfo, preemptor: &PodInfo) -> Result<(), kube::Error> {
        match self.mark_and_delete(victim, preemptor).await {
            Err(kube::Error::Api(status)) if status.code == StatusCode::NOT_FOUND => Ok(()),
            result => result,
        }
    }

    /// Adds the `DisruptionTarget` condition to a victim and deletes it.
    async fn mark_and_delete(&self, victim: &PodInfo, preemptor: &PodInfo) -> Result<(), kube::Error> {
        let message =
            format!("{}: preempting to accommodate a higher priority pod", preemptor.scheduler_name());
        let status = json!({
            "conditions": [{
                "type": "DisruptionTarget",
                "status": "True",
                "reason": "PreemptionByScheduler",
                "message": message,
                "lastProbeTime": null,
                "lastTransitionTime": Time(self.clock.now()),
            }],
        });

        self.patch_status(victim, &status).await?;
        UntypedApi::pods(&self.client, victim.namespace()).delete(victim.name(), &victim.uid).await
    }

    /// Clears a ResourceClaim's allocation, unless its resourceVersion has changed. A claim for extended resources
    /// is also removed from its pod's status and deleted, because its requests depend on the node.
    async fn deallocate(&self, claim: &ResourceClaim) -> Result<(), kube::Error> {
        let metadata = &claim.metadata;
        let namespace = metadata.namespace.as_deref().unwrap_or_default();
        let name = metadata.name.as_deref().unwrap_or_default();
        let claims = UntypedApi::device_claims(&self.client, namespace);

        let patch = json!({
            "metadata": {"uid": metadata.uid, "resourceVersion": metadata.resource_version},
            "status": {"allocation": null, "devices": null, "reservedFor": null},
        });
        match claims.merge_patch_status(name, patch).await {
            Ok(_) => {}
            // The claim has changed since the decision, so a retry of this patch could never succeed.
            Err(kube::Error::Api(status)) if status.code == StatusCode::CONFLICT => return Ok(()),
            Err(error) => return Err(error),
        }

        let Some((pod, pod_uid)) = extended_claim_owner(claim) else { return Ok(()) };
        let patch = json!({"metadata": {"uid": pod_uid}, "status": {"extendedResourceClaimStatus": null}});
        UntypedApi::pods(&self.client, namespace).patch_status(pod, patch).await?;
        claims.delete(name, metadata.uid.as_deref().unwrap_or_default()).await
    }

    /// Patches a pod's status. The UID in the patch protects a newer pod of the same name.
    async fn patch_status(&self, pod: &PodInfo, status: &Value) -> Result<(), kube::Error> {
        let patch = json!({"metadata": {"uid": *pod.uid}, "status": status});
        UntypedApi::pods(&self.client, pod.namespace()).patch_status(pod.name(), patch).await
    }
}

/// Returns the pod's `PodScheduled` condition, if it is false.
fn unscheduled_condition(pod: &PodInfo) -> Option<&PodCondition> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let condition = conditions.iter().find(|condition| condition.type_ == "PodScheduled");
    condition.filter(|condition| condition.status == "False")
}

/// Whether the request should be retried. A 409 is retried because it may be transient; if the pod's UID has
/// changed instead, a watch event soon cancels the write.
fn is_retryable(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return true };
    let Ok(code) = StatusCode::from_u16(status.code) else { return true };
    !code.is_client_error()
        || matches!(code, StatusCode::REQUEST_TIMEOUT | StatusCode::CONFLICT | StatusCode::TOO_MANY_REQUESTS)
}

/// Creates an Event about a pod, with the pod's scheduler as the reporting component.
fn pod_event(pod: &PodInfo, severity: Severity, reason: &'static str, note: String) -> EventRecord {
    EventRecord::new(pod.scheduler_name().to_owned(), object_reference(pod), severity, reason, note)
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
        let config = Config { max_bindings, ..Config::default() };
        Reporter::new(client, &config, Arc::default(), CancellationToken::new())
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
