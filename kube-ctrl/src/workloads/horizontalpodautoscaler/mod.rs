//! Scales the target of each HorizontalPodAutoscaler (HPA) according to its metrics.
//!
//! Metrics come from the aggregated APIs `metrics.k8s.io`, `custom.metrics.k8s.io` and `external.metrics.k8s.io`, every
//! 15 seconds. Recent recommendations are kept in memory, as upstream does, so a restarted controller does not scale
//! down for five minutes. [`AutoscalingConfig`] sets these periods.
//!
//! With `minReplicas: 0` a target can be scaled to zero and back up, and the `ScaledToZero` condition is true
//! while it is at zero. A target that was scaled to zero manually stays at zero.

mod fetch_error;
mod limits;
mod metrics;
mod plan;
mod proposal;
mod quantity;
mod replicas;
mod selectors;
mod telemetry;
#[cfg(test)]
mod tests;

use crate::config::AutoscalingConfig;

use crate::Clock;
use crate::config::Config;
use crate::error::{Error, Result};
use crate::metrics::MetricSample;
use crate::objects::label_index;
use crate::objects::pods::Pod;
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Wiring};
use crate::workloads::scales::{ScaleClient, ScaleSubresourceError};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec};
use kube::api::ApiResource;
use kube_api_values::selector::LabelSelector;
use kube_ctrl_informer::Field;
use limits::ScalingHistory;
use parking_lot::Mutex;
use proposal::{MetricFailure, ReplicaProposalResult};
use selectors::{TargetSelectors, required_labels, selects};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The `horizontal-pod-autoscaler-controller`, which scales workloads on their metrics.
#[derive(Debug)]
pub(crate) struct HorizontalPodAutoscalerController {
    informers: Arc<Informers>,
    hpas: Informer<HorizontalPodAutoscaler>,
    pods: Informer<Pod>,
    scales: ScaleClient,
    clock: Clock,
    config: AutoscalingConfig,
    /// The history of each existing HPA.
    histories: Mutex<HashMap<Key, ScalingHistory>>,
    selectors: Mutex<TargetSelectors>,
}

/// The observed state of one HorizontalPodAutoscaler.
#[derive(Debug)]
pub(crate) struct AutoscalerReconcileInput {
    hpa: Arc<HorizontalPodAutoscaler>,
    /// The scale target, or the error from reading its `scale` subresource.
    target: Result<ScaleTarget, String>,
    /// The replica count computed from each metric. Empty if no metrics had to be fetched.
    proposals: Vec<ReplicaProposalResult>,
    /// The time taken to compute the replica count for each metric.
    computation_times: Vec<Duration>,
    history: ScalingHistory,
    config: AutoscalingConfig,
}

/// An HPA's scale target, as read from its `scale` subresource.
#[derive(Clone, Debug)]
struct ScaleTarget {
    resource: ApiResource,
    uid: String,
    /// The target's `spec.replicas`.
    spec_replicas: i32,
    status_replicas: i32,
    selector: String,
}

/// Returns an HPA's `minReplicas` and `maxReplicas`.
fn replica_bounds(spec: &HorizontalPodAutoscalerSpec) -> (i32, i32) {
    (spec.min_replicas.unwrap_or(1), spec.max_replicas)
}

/// Whether the target was scaled to zero by something other than the HPA, which disables autoscaling.
fn is_paused(hpa: &HorizontalPodAutoscaler, target: &ScaleTarget) -> bool {
    let Some(status) = &hpa.status else { return target.spec_replicas == 0 };
    let condition_status = |type_: &str| {
        status.conditions.iter().flatten().find(|c| c.type_ == type_).map(|c| c.status == "True")
    };
    // Controllers before Kubernetes 1.36 scale to zero without setting the `ScaledToZero` condition.
    let scaled_by_hpa = condition_status(plan::SCALED_TO_ZERO)
        .unwrap_or(status.desired_replicas == 0 && condition_status("ScalingActive") == Some(true));
    target.spec_replicas == 0 && !scaled_by_hpa
}

impl HorizontalPodAutoscalerController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        label_index::index_labels(&informers.get::<Pod>());
        Self {
            informers: informers.clone(),
            hpas: informers.get(),
            pods: informers.get(),
            scales: ScaleClient::new(informers),
            clock: config.clock,
            config: config.autoscaling,
            histories: Mutex::default(),
            selectors: Mutex::default(),
        }
    }

    async fn scale_target(
        &self,
        namespace: &str,
        spec: &HorizontalPodAutoscalerSpec,
    ) -> Result<ScaleTarget, String> {
        let target_ref = &spec.scale_target_ref;
        let kind = (target_ref.api_version.as_deref().unwrap_or_default(), target_ref.kind.as_str());
        let (kind, scale) = self
            .scales
            .get(namespace, kind, &target_ref.name)
            .await
            .map_err(ScaleSubresourceError::message)?;
        let status = scale.status.unwrap_or_default();
        Ok(ScaleTarget {
            resource: kind.resource,
            uid: scale.metadata.uid.unwrap_or_default(),
            spec_replicas: scale.spec.and_then(|spec| spec.replicas).unwrap_or(0),
            status_replicas: status.replicas,
            selector: status.selector.unwrap_or_default(),
        })
    }

    /// Returns the target's pods. Fails if the selector is missing or invalid, or if another HPA selects the
    /// same pods.
    fn target_pods(&self, key: &Key, target: &ScaleTarget) -> Result<Vec<Arc<Pod>>, MetricFailure> {
        if target.selector.is_empty() {
            let message = "the HPA target's scale is missing a selector";
            let failure =
                MetricFailure::new("InvalidSelector", message.into(), "selector is required".into());
            return Err(MetricFailure { event_reason: "SelectorRequired", ..failure });
        }
        let selector = LabelSelector::parse(&target.selector).map_err(|why| {
            let why =
                format!("couldn't convert selector into a corresponding internal selector object: {why}");
            MetricFailure::new("InvalidSelector", why.clone(), why)
        })?;
        let mut pods =
            label_index::with_labels(&self.pods, &key.namespace, Some(&required_labels(&selector)));
        pods.retain(|pod| selects(&selector, pod.metadata.labels.as_ref()));
        let mut selectors = self.selectors.lock();
        selectors.insert(key, selector);
        let overlapping: BTreeSet<&Key> = pods
            .iter()
            .flat_map(|pod| selectors.selecting(&key.namespace, pod.metadata.labels.as_ref()))
            .collect();
        if overlapping.len() < 2 {
            return Ok(pods);
        }
        let overlapping: Vec<String> = overlapping.iter().map(ToString::to_string).collect();
        let why = format!(
            "pods by selector {} are controlled by multiple HPAs: [{}]",
            target.selector,
            overlapping.join(" ")
        );
        Err(MetricFailure::new("AmbiguousSelector", why.clone(), why))
    }

    /// Computes the desired replica count for each metric, and measures how long each computation takes.
    async fn compute_proposals(
        &self,
        key: &Key,
        spec: &HorizontalPodAutoscalerSpec,
        target: &ScaleTarget,
    ) -> (Vec<ReplicaProposalResult>, Vec<Duration>) {
        let (min_replicas, max_replicas) = replica_bounds(spec);
        // Metrics are irrelevant while the replicas are outside `minReplicas` and `maxReplicas`.
        if target.spec_replicas > max_replicas || target.spec_replicas < min_replicas {
            return (Vec::new(), Vec::new());
        }
        let pods = match self.target_pods(key, target) {
            Ok(pods) => pods,
            Err(failure) => return (vec![Err(failure)], Vec::new()),
        };
        let mut proposals = Vec::new();
        let mut computation_times = Vec::new();
        for metric in spec.metrics.iter().flatten() {
            let started = Instant::now();
            let source = metrics::MetricsClient {
                client: self.informers.client(),
                scales: &self.scales,
                namespace: &key.namespace,
                target,
            };
            let reading = source.read(metric).await;
            let now = self.clock.now();
            proposals.push(proposal::propose(spec, metric, reading, target, &pods, (&self.config, now)));
            computation_times.push(started.elapsed());
        }
        (proposals, computation_times)
    }

    /// Records the current recommendation and the last scale event, and returns the HPA's history.
    fn update_history(
        &self,
        key: &Key,
        target: &ScaleTarget,
        proposals: &[ReplicaProposalResult],
    ) -> ScalingHistory {
        let now = self.clock.now();
        let mut histories = self.histories.lock();
        let history = histories.entry(key.clone()).or_default();
        history.adjust_for_clock_jump(self.clock.step());
        history.prune_and_seed(now, target.spec_replicas);
        history.confirm_scale_event(target.spec_replicas);
        if !proposals.is_empty()
            && let Ok((replicas, _)) = proposal::highest_proposal(proposals, target.spec_replicas)
        {
            history.record_recommendation(now, replicas);
        }
        history.clone()
    }

    /// Counts a rescale against the HPA's scaling policies.
    fn record_rescale(&self, view: &AutoscalerReconcileInput, outcome: &Result<()>, now: Timestamp) {
        let has_policies = view.hpa.spec.given().is_some_and(|spec| spec.behavior.is_some());
        let Some(rescale) = plan::rescale(view).filter(|_| has_policies) else { return };

        let mut histories = self.histories.lock();
        let history = histories.entry(Key::of(view.hpa.as_ref())).or_default();
        match outcome {
            Ok(()) => history.record_scale_event(now, rescale),
            Err(_) => history.record_unconfirmed_scale_event(now, rescale),
        }
    }
}

/// Whether a change should enqueue the HPA. A status-only update waits for the next sync period.
fn is_spec_change(change: &Change<HorizontalPodAutoscaler>) -> bool {
    change.old.as_ref().zip(change.new.as_ref()).is_none_or(|(old, new)| old.spec != new.spec)
}

impl Reconcile for HorizontalPodAutoscalerController {
    type View = AutoscalerReconcileInput;

    /// Returns the source component of the controller's Events.
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.watch::<HorizontalPodAutoscaler>(|change| {
            let hpa = change.latest().filter(|_| is_spec_change(change));
            hpa.map(|hpa| Key::of(hpa.as_ref())).into_iter().collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<AutoscalerReconcileInput>> {
        let Some(hpa) = self.hpas.get(key) else {
            self.histories.lock().remove(key);
            self.selectors.lock().remove(key);
            return Ok(None);
        };
        let Some(spec) = hpa.spec.given() else { return Ok(None) };
        let target = self.scale_target(&key.namespace, spec).await;
        let mut proposals = Vec::new();
        let mut computation_times = Vec::new();
        let mut history = ScalingHistory::default();
        if let Ok(target) = &target {
            if !is_paused(&hpa, target) {
                (proposals, computation_times) = self.compute_proposals(key, spec, target).await;
            }
            history = self.update_history(key, target, &proposals);
        }
        Ok(Some(AutoscalerReconcileInput {
            target,
            proposals,
            computation_times,
            history,
            hpa: hpa.clone(),
            config: self.config,
        }))
    }

    fn plan(&self, view: &AutoscalerReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &AutoscalerReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
        self.record_rescale(view, outcome, now);

        match outcome {
            Ok(()) | Err(Error::Conflict(_)) => Plan::nothing(),
            Err(error) => plan::report_failure(view, error, now),
        }
    }

    fn count(
        &self,
        view: &AutoscalerReconcileInput,
        reconciliation: &ReconcileSummary<'_>,
    ) -> Vec<MetricSample> {
        telemetry::reconcile_metrics(view, reconciliation)
    }
}
